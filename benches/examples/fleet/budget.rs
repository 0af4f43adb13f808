//! The budget by which a member of 0.4.0 writes changes of endpoints to the log. Light peers keep to it when that release
//! is measured.

use std::time::Duration;

/// Changes of endpoints wait this long for each peer, so that all clusters together write one entry in this time.
const COALESCE_PER_PEER: Duration = Duration::from_secs(1);
const MAX_COALESCE: Duration = Duration::from_secs(60);
/// The changes of endpoints that the leader sends in a second, to all members together.
const LEADER_BUDGET: f64 = 1000.0;
/// A busy cluster saves its budget until it can write this many changes, because each entry costs calls to all members.
pub const MIN_CHANGES: usize = 32;
/// Changes beyond this number do not wait for the budget, because the next operation is committed behind them.
const MAX_BACKLOG: usize = 1024;

/// Returns how many of the waiting changes of endpoints a member of 0.4.0 writes to the log, `elapsed` after its last write.
///
/// The peers have these changes already. The leader sends the entries of each member to each other member, so the share
/// of one member in its budget falls with the square of the peers.
pub fn changes_due(waiting: usize, peers: u32, elapsed: Duration) -> usize {
    if elapsed < COALESCE_PER_PEER.saturating_mul(peers).min(MAX_COALESCE) {
        return 0;
    }
    let budget = (elapsed.as_secs_f64() * LEADER_BUDGET / f64::from(peers.max(1)).powi(2)) as usize;
    let excess = waiting.saturating_sub(MAX_BACKLOG);
    if budget < waiting.min(MIN_CHANGES) { excess } else { budget.clamp(excess, waiting) }
}
