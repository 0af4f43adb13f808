//! Makes a loop over payloads yield now and then. Such a loop never waits while payloads arrive, so it would keep its
//! worker from all other tasks, including the tasks that empty its queues.

/// The bytes after which a loop yields.
const TURN_BYTES: usize = 32 * 1024;
/// The work for any payload, as a number of bytes.
const PAYLOAD_COST: usize = 1024;

/// The work that a loop has done since it last yielded.
#[derive(Default)]
pub(super) struct Turn(usize);

impl Turn {
    /// Counts a payload of `size` bytes, and yields if the turn is over.
    pub(super) async fn spend(&mut self, size: usize) {
        self.0 += size + PAYLOAD_COST;
        if self.0 >= TURN_BYTES {
            self.0 = 0;
            tokio::task::yield_now().await;
        }
    }
}
