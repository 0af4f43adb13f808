//! Keeps the changes of the membership that are ahead of the log ([`Ahead`]): in the store, on the disk, and in the end in
//! the log.

use std::{sync::Arc, time::Duration};

use isthmus_base::disk;
use tokio::time::{Instant, sleep};

use super::{Member, MemberIdentity, intervals::POLL_INTERVAL};
use crate::{
    membership::Ahead,
    state::{Command, State, history},
};

const FILE: &str = "ahead.json";
const FORMAT_VERSION: u32 = 1;
/// A change that the log does not bring within this time of quorum is proposed, so that all members have it or none.
const PROPOSE_AFTER: Duration = Duration::from_secs(10);

/// The content of the file. It counts only for the member with this Raft id.
#[derive(serde::Serialize, serde::Deserialize)]
struct Stored {
    raft_id: u64,
    changes: Ahead,
}

impl Member {
    /// Returns the number of committed changes of the membership that this member knows.
    pub(super) fn committed_changes(&self) -> u64 {
        let membership = self.store.membership();
        self.with_state(|log| history::length(membership.committed_history(log)) as u64).unwrap_or(0)
    }

    /// Returns true once the log has brought all changes that this member learned when it joined.
    pub(super) fn has_applied_own_join(&self) -> bool {
        self.with_state(|log| self.store.membership().has_caught_up(log)).unwrap_or(false)
    }

    /// Returns the encoded changes for a peer that knows the first `known` committed changes.
    pub(super) fn changes_after(&self, known: u64) -> Vec<Vec<u8>> {
        let membership = self.store.membership();
        let known = usize::try_from(known).unwrap_or(usize::MAX);
        let encode = |change: &Command| serde_json::to_vec(change).ok();
        self.with_state(|log| membership.changes_after(log, known).filter_map(encode).collect()).unwrap_or_default()
    }

    /// Applies the changes that a peer of the same generation has sent.
    pub(super) fn learn_changes(&self, encoded: &[Vec<u8>], witness: Option<&str>) {
        let encoded = encoded.iter().take(Ahead::MAX_OFFERED);
        let offered: Vec<Command> = encoded.filter_map(|change| serde_json::from_slice(change).ok()).collect();
        if offered.iter().any(|change| !self.store.membership().changes_ahead().commands().contains(change)) {
            self.merge_ahead(offered, witness);
        }
    }

    /// Gives the membership the history of this member's identity, and the changes of an earlier run.
    pub(super) fn start_membership(&self, identity: &MemberIdentity) -> Result<(), disk::DiskError> {
        let stored: Option<Stored> = disk::load_versioned(self.file(FILE), FORMAT_VERSION)?;
        let changes = stored.filter(|stored| stored.raft_id == identity.raft_id).map(|stored| stored.changes);
        self.store.update_membership(|membership| {
            membership.start(&identity.membership_history, changes.unwrap_or_default());
            vec![]
        });
        Ok(())
    }

    /// Applies the known and the offered changes on top of the committed ones.
    pub(super) fn merge_ahead(&self, mut offered: Vec<Command>, witness: Option<&str>) {
        let Some((_, machine, identity)) = self.raft.get() else { return };
        if witness.is_none() {
            // A cluster with a session needs no stranger to announce its key, so that stranger is a thief or a copy.
            let is_away = |cluster: &str| cluster != self.cluster() && !self.sessions.is_connected(cluster);
            offered.retain(|command| command.key_change().is_none_or(|(signed, _)| is_away(&signed.cluster)));
        }
        let files = self.membership_files.lock();
        let before = self.store.membership();
        match before.merge(machine.with_state(State::without_statements), offered, witness) {
            Ok(merged) => self.store.update_membership(|membership| membership.adopt(merged)),
            Err(error) => return tracing::error!(error, "the membership history in member.json is not valid"),
        }
        let ahead = self.store.membership().changes_ahead().clone();
        if ahead != *before.changes_ahead() {
            tracing::info!(count = ahead.commands().len(), "changes of the membership are known ahead of the log");
            let stored = Stored { raft_id: identity.raft_id, changes: ahead };
            if let Err(error) = disk::store_versioned(self.file(FILE), FORMAT_VERSION, &stored) {
                tracing::error!(%error, "changes of the membership are in force, but a restart would forget them");
            }
        }
        drop(files);
        self.update_trust();
    }
}

/// Drops the changes that the log has decided, and proposes those that the log does not bring.
pub(super) async fn settle_changes_ahead(member: Arc<Member>) {
    let mut merged_at = None;
    let mut waiting_since = Instant::now();
    while member.drain.unless_draining(sleep(POLL_INTERVAL)).await.is_some() {
        let position = member.has_applied_own_join().then(|| member.committed_changes());
        if position != merged_at {
            merged_at = position;
            member.merge_ahead(vec![], None);
        }
        let ahead = member.store.membership().changes_ahead().clone();
        if ahead.commands().is_empty() || !member.status().quorum {
            waiting_since = Instant::now();
        } else if waiting_since.elapsed() >= PROPOSE_AFTER {
            for command in ahead.commands() {
                if let Err(refusal) = member.write(command.clone()).await {
                    tracing::debug!(%refusal, "a change of the membership that a peer has sent is not committed");
                    break;
                }
            }
            waiting_since = Instant::now();
        }
    }
}
