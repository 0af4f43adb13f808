//! Hands control the statements that the federation holds under the local cluster's name.
//!
//! Control deletes what it neither knows nor finds there. So a member that has just started or joined, perhaps with no or
//! older files, first hears what the other members have. An operation is lost if both control and its member
//! lack it, and no member that has it answers in that time.

use std::{sync::atomic::Ordering, time::Duration};

use isthmus_wire::federation::{SignedStatement, Snapshot, WatchEvent, watch_event::Event};
use tokio::time::{Instant, sleep};

use super::Member;
use crate::state::is_summary_key;

/// How long the remaining members are awaited once one member has answered. Some of them may be down for good.
const WAIT_FOR_ALL: Duration = Duration::from_secs(3);
/// How long a single voter waits for any other member. Its join tokens need the current addresses of the cluster.
const WAIT_FOR_ANY: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

impl Member {
    /// Returns a snapshot with the join entry and the statements of the local cluster, once this member has caught up.
    pub(crate) async fn own_statements(&self) -> WatchEvent {
        // All later statements of the cluster pass through this member, so it waits only once.
        if !self.has_own_statements.load(Ordering::Relaxed) {
            self.wait_for_own_statements().await;
            self.has_own_statements.store(true, Ordering::Relaxed);
        }
        let own = self.store.by_version(self.cluster());
        let in_force = own.iter().filter(|(_, statement)| !statement.is_deletion);
        let statements: Vec<_> = in_force.filter_map(|(_, statement)| statement.decode()).collect();
        let own = self.store.member(self.cluster());
        // During a rotation, control has to sign everything again.
        let is_rotating = own.as_ref().is_some_and(|own| own.second_key().is_some());
        let settled_keys = if is_rotating { vec![] } else { self.settled_keys(&statements) };
        let members = own.into_iter().collect();
        WatchEvent {
            event: Some(Event::Snapshot(Snapshot { statements, members, settled_keys, ..Snapshot::default() })),
            ..WatchEvent::default()
        }
    }

    /// Returns the keys of the statements that a restarted control need not publish again.
    fn settled_keys(&self, statements: &[SignedStatement]) -> Vec<String> {
        // A member that has not answered may have a later version, which only a new signature would replace.
        let has_answered = |peer: &str| self.sessions.repairs(peer) && self.has_compared_with(peer);
        if !self.store.clusters().iter().all(|cluster| cluster == self.cluster() || has_answered(cluster)) {
            return vec![];
        }
        let is_settled = |statement: &&SignedStatement| {
            if is_summary_key(&statement.key) {
                // The log need not have the latest summary. If all members have restarted, a later version may be left only
                // in the control planes of other clusters. None is later than one that has passed through this process.
                self.published_summaries.lock().contains(&statement.key)
            } else {
                self.with_state(|state| state.contains(statement)).unwrap_or(false)
            }
        };
        statements.iter().filter(is_settled).map(|statement| statement.key.clone()).collect()
    }

    /// Notes that control has published a new statement under this key.
    pub(super) fn note_published(&self, key: &str) {
        if key == "epoch" {
            // An epoch ends the keys that it does not list.
            self.published_summaries.lock().retain(|key| self.store.statement(self.cluster(), key).is_some());
        } else if is_summary_key(key) {
            self.published_summaries.lock().insert(key.to_owned());
        }
    }

    async fn wait_for_own_statements(&self) {
        let began = Instant::now();
        let mut first_answer = None;
        loop {
            let mut others = self.store.members();
            others.retain(|record| !record.ejected && record.cluster != self.cluster());
            let answered = others.iter().filter(|record| self.has_compared_with(&record.cluster)).count();
            let has_waited = began.elapsed() >= WAIT_FOR_ANY;
            let has_heard_enough = match answered {
                all if all == others.len() => true,
                0 => has_waited && self.status().quorum,
                _ => first_answer.get_or_insert_with(Instant::now).elapsed() >= WAIT_FOR_ALL,
            };
            if has_heard_enough && (has_waited || self.has_log_up_to_join()) {
                return;
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Returns true if the store has what the log says of this cluster, at least up to this member's join. Members before
    /// 0.4.0 pass earlier statements on only through the log.
    fn has_log_up_to_join(&self) -> bool {
        let Some(own) = self.store.member(self.cluster()) else { return false };
        let stored = self.store.highest_version(self.cluster());
        self.with_state(|state| state.next_raft_id() > own.raft_id && state.highest_version(self.cluster()) <= stored)
            .unwrap_or(false)
    }
}
