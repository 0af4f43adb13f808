//! What earlier releases offered for statements.

use crate::statement::Content;

#[doc(hidden)]
impl Content {
    /// Returns true if the statement goes into the Raft log. Heartbeats do not.
    #[must_use]
    pub fn is_durable(&self) -> bool {
        !matches!(self, Self::Heartbeat(_))
    }
}

/// Returns the epoch for a new writer: one above the highest epoch found on its disk, in its heartbeat and in the
/// federation.
#[must_use]
pub fn next_epoch(epochs: impl IntoIterator<Item = u64>) -> u64 {
    epochs.into_iter().max().unwrap_or(0).saturating_add(1)
}
