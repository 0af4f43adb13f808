//! Generations of a federation. Each restore from a backup begins one, and so does each takeover.
//!
//! A restored log continues the membership history of the backup, and the survivors may have a longer one. So nobody
//! follows it by itself: a member belongs to a generation once it has joined it. In a restore, the first
//! member joins with a token that it issued to itself, which happens nowhere else.

use isthmus_wire::{federation::MemberRecord, signing::FederationKey};
use prost::Message;

use super::{
    Blob, Change, Command, CommandResponse, MembershipChange, State, history,
    plan::{Agreement, digest},
};

/// The number of Raft ids that a new generation leaves out, because survivors may have them.
pub(super) const SKIPPED_RAFT_IDS: u64 = 1000;
/// The beginning of the id of a generation that a takeover has begun.
const TAKEOVER: &str = "takeover-";

/// A generation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Generation {
    /// The id of the token or the takeover with which it began. It is empty for the first one.
    pub id: String,
    /// The Raft id of its first member. Members with a lower one have not joined it.
    pub first_raft_id: u64,
}

impl Generation {
    /// Returns true if a takeover has begun the generation with this id.
    pub(crate) fn is_takeover(id: &str) -> bool {
        id.starts_with(TAKEOVER)
    }

    /// Returns the last generation in a membership history.
    #[must_use]
    pub fn of(history: &[Command]) -> Self {
        find_last(history).map(|(_, generation)| generation).unwrap_or_default()
    }
}

/// Returns the last generation after the first one, and the number of entries before it.
pub(super) fn find_last(history: &[Command]) -> Option<(usize, Generation)> {
    history.iter().enumerate().rev().find_map(|(at, command)| {
        if let Some((_, agreements)) = command.takeover() {
            let first_raft_id = agreements.iter().filter_map(Agreement::record).map(|record| record.raft_id).min()?;
            let number = u64::from_be_bytes(*digest(command).0.first_chunk()?);
            return Some((at, Generation { id: format!("{TAKEOVER}{number:016x}"), first_raft_id }));
        }
        let Command::Join { token, record } = command else { return None };
        let record = MemberRecord::decode(record.0.as_slice()).ok()?;
        let generation = Generation { id: token.clone(), first_raft_id: record.raft_id };
        // The token comes right before the join.
        (record.issuer == record.cluster).then_some((at.saturating_sub(1), generation))
    })
}

impl State {
    /// Begins a generation with the cluster of `record`, which has to be an operator. `token` is a random id.
    ///
    /// # Errors
    /// Returns the reason if the cluster is not an operator, or has another key.
    pub fn begin_generation(&mut self, record: MemberRecord, token: String, key: &FederationKey) -> Result<(), String> {
        let mesh = self.mesh.clone();
        let cluster = record.cluster.clone();
        // Nobody can redeem the token, because no secret has an empty hash.
        let hash = Blob(vec![]);
        let expires = 0;
        let issue = MembershipChange::IssueToken { id: token.clone(), cluster: cluster.clone(), hash, expires };
        let raft_id = self.next_raft_id() + SKIPPED_RAFT_IDS;
        let mut record = MemberRecord { raft_id, issuer: cluster.clone(), ..record };
        key.countersign_record(&mut record);
        let join = Command::Join { token, record: Blob(record.encode_to_vec()) };
        for command in [issue.sign(&mesh, &cluster, key), join] {
            if let (CommandResponse::Refused(reason), _) = self.apply(command) {
                return Err(reason);
            }
        }
        Ok(())
    }

    /// Returns the clusters, with their federation keys, that were ejected according to the history of another generation
    /// and not according to this one. That history has to continue the one that was restored; everything in it is
    /// verified.
    #[must_use]
    pub fn missing_ejections(&self, history: &[Command]) -> Vec<(String, Blob)> {
        let Some((at, _)) = find_last(&self.membership_history) else { return vec![] };
        let restored = self.membership_history.get(..at);
        let length = restored.map_or(0, history::length);
        let restored = restored.filter(|restored| history::common_length(restored, history) == length);
        let Some(Ok(mut other)) = restored.map(Self::from_history) else { return vec![] };
        // A retired key or the key of a lost operator may be in other hands, and must not eject anybody afterwards.
        for member in other.members.values_mut() {
            member.ejected |= self.is_ejected(&Blob(member.federation_key.clone()));
            member.operator &= !self.is_retired(&member.federation_key);
        }
        let changes = history::after(history, length).flat_map(|command| other.apply(command.clone()).1);
        let mut ejected: Vec<_> = changes
            .filter_map(|change| match change {
                Change::Member(record) if record.ejected => {
                    Some((record.cluster.clone(), Blob(record.installation_key().to_vec())))
                }
                _ => None,
            })
            .collect();
        ejected.retain(|(_, key)| !self.ejected_keys.contains(key));
        ejected.dedup();
        ejected
    }
}
