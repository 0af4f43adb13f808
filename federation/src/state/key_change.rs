//! The steps in which a cluster replaces its federation key.
//!
//! | after the step | changes the membership | signs statements |
//! | --- | --- | --- |
//! | announce | the old key | either key |
//! | switch | the new key | either key |
//! | retire | the new key | the new key |
//!
//! The cluster signs each step like any change of the membership, and the new key signs it too. The steps of a cluster are
//! numbered, so repeating an old step has no effect. They depend on no other change, so a member can learn them alone.

use isthmus_wire::{
    federation::SignedMembershipChange,
    signing::{self, FederationKey},
};
use prost::Message;
use serde::{Deserialize, Serialize};

use super::{Blob, Command};

/// What a step does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub enum KeyStep {
    /// Lets the new key sign statements. It replaces a key that was announced before.
    Announce,
    /// Makes the announced key the key of the cluster, and voids the tokens that the old key has issued.
    Switch,
    /// Ends the old key, and all statements that it has signed.
    Retire {
        /// The current roots of the cluster. A member that loses the bundle in this step must not return to older roots.
        roots: Vec<Blob>,
    },
}

/// A step of a rotation. Releases before 0.5.0 cannot apply it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KeyChange {
    pub(super) step: KeyStep,
    /// The `key_version` of the cluster after the step.
    pub(crate) key_version: u64,
    /// The new public key.
    pub(crate) key: Blob,
    /// The signature of the new key.
    proof: Blob,
}

impl KeyChange {
    /// The most steps that a member takes from a peer ahead of its log: those of 16 rotations.
    pub(crate) const MAX_AHEAD: usize = 48;

    /// Creates a step that leads `cluster` to the key `new`.
    #[must_use]
    pub fn new(step: KeyStep, cluster: &str, key_version: u64, new: &FederationKey) -> Self {
        let proof = new.sign_key_change(&[cluster.as_bytes(), &key_version.to_be_bytes()]);
        Self { step, key_version, key: Blob(new.public()), proof: Blob(proof) }
    }

    /// Signs the step with the key that `cluster` has before it, and returns the command for the log.
    #[must_use]
    pub fn sign(&self, mesh: &str, cluster: &str, key: &FederationKey) -> Command {
        let signed = super::membership::sign_content(self, mesh, cluster, key);
        Command::ChangeMembership { change: Blob(signed.encode_to_vec()) }
    }

    pub(super) fn is_proven_for(&self, cluster: &str) -> bool {
        let fields = [cluster.as_bytes(), &self.key_version.to_be_bytes()];
        signing::is_key_change_signed(&fields, &self.proof.0, &self.key.0)
    }
}

impl Command {
    /// Returns the envelope and the content of a step of a rotation, without verifying them.
    pub(crate) fn key_change(&self) -> Option<(SignedMembershipChange, KeyChange)> {
        let Self::ChangeMembership { change } = self else { return None };
        let signed = SignedMembershipChange::decode(change.0.as_slice()).ok()?;
        let content = serde_json::from_slice(&signed.content).ok()?;
        Some((signed, content))
    }
}
