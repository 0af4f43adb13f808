//! The signed command that prunes the membership history, and the changes that it may remove.

use isthmus_wire::{federation::SignedMembershipChange, signing::FederationKey};
use prost::Message;
use serde::{Deserialize, Serialize};

use super::{Blob, Command, MembershipChange};

/// Removes the tokens that have expired unused. Only an operator may sign it. Releases before 0.6.0 cannot apply it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Pruning {
    /// In Unix seconds. The time is part of the command, so the result depends on no member's clock.
    pub(super) expired_before: u64,
    /// The Raft id for the next member. The author has checked the releases of the members before that one.
    pub(super) next_raft_id: u64,
}

impl Pruning {
    /// Describes a pruning of a state that has this [`next_raft_id`](super::State::next_raft_id).
    #[must_use]
    pub fn new(expired_before: u64, next_raft_id: u64) -> Self {
        Self { expired_before, next_raft_id }
    }

    /// Signs it with the key of `cluster`, and returns the command for the log.
    #[must_use]
    pub fn sign(&self, mesh: &str, cluster: &str, key: &FederationKey) -> Command {
        let signed = super::membership::sign_content(self, mesh, cluster, key);
        Command::ChangeMembership { change: Blob(signed.encode_to_vec()) }
    }
}

impl Command {
    fn envelope(&self) -> Option<SignedMembershipChange> {
        let Self::ChangeMembership { change } = self else { return None };
        SignedMembershipChange::decode(change.0.as_slice()).ok()
    }

    /// Returns the envelope and the content of a pruning, without verifying them.
    pub(crate) fn pruning(&self) -> Option<(SignedMembershipChange, Pruning)> {
        let signed = self.envelope()?;
        let content = serde_json::from_slice(&signed.content).ok()?;
        Some((signed, content))
    }

    /// Returns the id of the token that this command issues, if the token has expired before that time.
    ///
    /// Two kinds of entries never count, because they overrule other tokens: those without a secret, such as revocations, and
    /// the limits of a join secret.
    pub(super) fn expired_token(&self, expired_before: u64) -> Option<String> {
        let signed = self.envelope().filter(|signed| !signed.sharing.as_ref().is_some_and(|one| one.configured))?;
        let MembershipChange::IssueToken { id, hash, expires, .. } = serde_json::from_slice(&signed.content).ok()?
        else {
            return None;
        };
        (expires < expired_before && !hash.0.is_empty()).then_some(id)
    }

    /// Returns true if a pruning with this time may remove the change: an expired token, or an earlier pruning.
    pub(super) fn is_removable(&self, expired_before: u64) -> bool {
        self.expired_token(expired_before).is_some()
            || self.pruning().is_some_and(|(_, earlier)| earlier.expired_before < expired_before)
    }
}
