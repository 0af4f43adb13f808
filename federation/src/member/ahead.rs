//! Keeps the changes of the membership that are ahead of the log ([`Ahead`]): in the store, on the disk, and in the end in
//! the log.

use std::{sync::Arc, time::Duration};

use isthmus_base::disk;
use tokio::time::{Instant, sleep};

use super::{Member, intervals::POLL_INTERVAL};
use crate::{
    repair::Ahead,
    state::{Command, State},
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
    /// Calls `read` with the committed membership history. A new member knows more of it than its log has.
    pub(super) fn with_history<T>(&self, read: impl FnOnce(&[Command]) -> T) -> T {
        let Some((_, machine, identity)) = self.raft.get() else { return read(&[]) };
        let at_join = identity.membership_history.as_slice();
        machine.with_state(|state| {
            read(std::cmp::max_by_key(state.membership_history(), at_join, |history| history.len()))
        })
    }

    /// Returns the number of committed changes of the membership that this member knows.
    pub(super) fn committed_changes(&self) -> u64 {
        self.with_history(|history| history.len() as u64)
    }

    /// Returns true once the log has brought all changes that this member learned when it joined.
    pub(super) fn has_applied_own_join(&self) -> bool {
        let known = self.committed_changes();
        self.with_state(|state| state.membership_history().len() as u64 >= known).unwrap_or(false)
    }

    /// Returns the encoded changes for a peer that knows the first `known` committed changes.
    pub(super) fn changes_after(&self, known: u64) -> Vec<Vec<u8>> {
        let ahead = self.ahead.lock().clone();
        self.with_history(|history| {
            let committed = history.iter().skip(usize::try_from(known).unwrap_or(usize::MAX));
            let changes = committed.chain(ahead.commands()).take(Ahead::MAX_OFFERED);
            changes.filter_map(|change| serde_json::to_vec(change).ok()).collect()
        })
    }

    /// Applies the changes that a peer of the same generation has sent.
    pub(super) fn learn_changes(&self, encoded: &[Vec<u8>], witness: Option<&str>) {
        let encoded = encoded.iter().take(Ahead::MAX_OFFERED);
        let offered: Vec<Command> = encoded.filter_map(|change| serde_json::from_slice(change).ok()).collect();
        if offered.iter().any(|change| !self.ahead.lock().commands().contains(change)) {
            self.merge_ahead(offered, witness);
        }
    }

    /// Continues with the changes of an earlier run.
    pub(super) fn load_ahead(&self, raft_id: u64) -> Result<(), disk::DiskError> {
        let stored: Option<Stored> = disk::load_versioned(self.file(FILE), FORMAT_VERSION)?;
        if let Some(stored) = stored.filter(|stored| stored.raft_id == raft_id) {
            *self.ahead.lock() = stored.changes;
        }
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
        let mut ahead = self.ahead.lock();
        let has_log = self.has_applied_own_join();
        let committed = if has_log {
            Ok(machine.with_state(State::without_statements))
        } else {
            State::from_history(&identity.membership_history)
        };
        let committed = match committed {
            Ok(committed) => committed,
            Err(error) => return tracing::error!(error, "the membership history in member.json is not valid"),
        };
        let before = ahead.clone();
        let mut records = ahead.merge(&committed, offered, witness);
        if !has_log {
            // The log will bring the join of an ejected cluster before its ejection.
            records.splice(..0, committed.members().filter(|member| member.ejected).cloned());
        }
        self.store.set_members_ahead(&committed, records);
        if *ahead != before {
            tracing::info!(count = ahead.commands().len(), "changes of the membership are known ahead of the log");
            let stored = Stored { raft_id: identity.raft_id, changes: ahead.clone() };
            if let Err(error) = disk::store_versioned(self.file(FILE), FORMAT_VERSION, &stored) {
                tracing::error!(%error, "changes of the membership are in force, but a restart would forget them");
            }
        }
        drop(ahead);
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
        if member.ahead.lock().commands().is_empty() || !member.status().quorum {
            waiting_since = Instant::now();
        } else if waiting_since.elapsed() >= PROPOSE_AFTER {
            let ahead = member.ahead.lock().clone();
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
