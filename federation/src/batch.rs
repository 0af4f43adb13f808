//! Chooses the published statements that go into the next log entry.

use std::time::Duration;

use isthmus_wire::federation::SignedStatement;
use prost::Message;

use crate::config::MAX_PART_SIZE;

/// The largest number of statements in one log entry.
const MAX_STATEMENTS: usize = 512;
/// Changes of endpoints wait this long for each peer, so that all clusters together write one entry in this time.
const COALESCE_PER_PEER: Duration = Duration::from_secs(1);
const MAX_COALESCE: Duration = Duration::from_secs(60);
/// The changes of endpoints that the leader sends in a second, to all members together.
const LEADER_BUDGET: f64 = 1000.0;
/// A busy cluster saves its budget until it can write this many changes, because each entry costs calls to all members.
pub const MIN_CHANGES: usize = 32;
/// Changes beyond this number do not wait for the budget, because the next operation is committed behind them.
const MAX_BACKLOG: usize = 1024;

/// Returns how many of the waiting changes of endpoints a member writes to the log, `elapsed` after its last write.
///
/// The peers have these changes already. The leader sends the entries of each member to each other member, so the share
/// of one member in its budget falls with the square of the peers.
#[must_use]
pub fn changes_due(waiting: usize, peers: u32, elapsed: Duration) -> usize {
    if elapsed < COALESCE_PER_PEER.saturating_mul(peers).min(MAX_COALESCE) {
        return 0;
    }
    let budget = (elapsed.as_secs_f64() * LEADER_BUDGET / f64::from(peers.max(1)).powi(2)) as usize;
    let excess = waiting.saturating_sub(MAX_BACKLOG);
    if budget < waiting.min(MIN_CHANGES) { excess } else { budget.clamp(excess, waiting) }
}

/// Returns the first of the waiting statements, as many as fit into one log entry that is sent in one call.
#[must_use]
pub fn next<'a>(waiting: impl IntoIterator<Item = &'a SignedStatement>) -> Vec<SignedStatement> {
    let mut size = 0;
    let fits = |(count, statement): &(usize, &SignedStatement)| {
        size += statement.encoded_len();
        *count == 0 || size <= MAX_PART_SIZE
    };
    waiting
        .into_iter()
        .take(MAX_STATEMENTS)
        .enumerate()
        .take_while(fits)
        .map(|(_, statement)| statement.clone())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_bounded_by_number_and_size_and_is_never_empty() {
        let lengths = |size: usize, count: usize| {
            let statement = SignedStatement { content: vec![0; size], ..SignedStatement::default() };
            next(&vec![statement; count]).len()
        };
        assert_eq!(
            [lengths(10, 3), lengths(10, 2000), lengths(MAX_PART_SIZE, 2), lengths(1, 0)],
            [3, MAX_STATEMENTS, 1, 0]
        );
        assert_eq!(lengths(MAX_PART_SIZE / 4, 9), 3, "a statement is a little larger than its content");
    }

    #[test]
    fn a_small_mesh_and_a_quiet_cluster_write_all_their_changes() {
        assert_eq!(changes_due(100, 0, Duration::from_millis(200)), 100);
        assert_eq!([1, 2].map(|seconds| changes_due(300, 2, Duration::from_secs(seconds))), [0, 300]);
        assert_eq!([59, 60].map(|seconds| changes_due(3, 99, Duration::from_secs(seconds))), [0, 3]);
    }

    #[test]
    fn a_busy_cluster_of_a_large_mesh_keeps_to_its_budget_until_its_backlog_is_full() {
        assert_eq!([60, 313, 314].map(|seconds| changes_due(300, 99, Duration::from_secs(seconds))), [0, 0, 32]);
        assert_eq!(changes_due(MAX_BACKLOG + 70, 99, MAX_COALESCE), 70);
    }
}
