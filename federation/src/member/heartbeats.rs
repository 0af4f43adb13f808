//! Collects the heartbeats of other clusters for a moment. In a large mesh they are then verified in batches, which halves
//! the cost, and control is not woken for each one.

use std::{sync::Arc, time::Duration};

use isthmus_wire::{federation::SignedStatement, signing::MAX_BATCH};
use parking_lot::Mutex;

use crate::store::Delivery;

/// A heartbeat waits this long for each member that has a session with this one.
pub(super) const DELAY_PER_PEER: Duration = Duration::from_millis(1);
/// The longest wait. A cluster counts as silent only after 4 s.
pub(super) const MAX_DELAY: Duration = Duration::from_millis(100);

/// A heartbeat that is not verified yet.
#[derive(Debug)]
pub(super) struct Received {
    /// The member that has delivered it.
    pub(super) from: String,
    pub(super) delivery: Delivery,
    pub(super) statement: SignedStatement,
}

/// The heartbeats that wait for further ones.
#[derive(Debug, Default)]
pub(super) struct WaitingHeartbeats(Arc<Mutex<Vec<Received>>>);

impl WaitingHeartbeats {
    /// Adds a heartbeat. `handle` gets all that wait, `delay` after the first of them or once they fill a batch.
    pub(super) fn add(
        &self,
        heartbeat: Received,
        delay: Duration,
        handle: impl FnOnce(Vec<Received>) + Send + 'static,
    ) {
        let mut waiting = self.0.lock();
        waiting.push(heartbeat);
        if waiting.len() == 1 {
            let shared = Arc::clone(&self.0);
            tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                let batch = std::mem::take(&mut *shared.lock());
                handle(batch);
            });
        } else if waiting.len() >= MAX_BATCH {
            // The session does the work itself, so that a peer cannot send faster than this member verifies.
            let batch = std::mem::take(&mut *waiting);
            drop(waiting);
            handle(batch);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::{sync::mpsc, time::Instant};

    use super::*;

    /// Adds heartbeats with these numbers. The numbers of each batch go to `batches`.
    fn add(waiting: &WaitingHeartbeats, numbers: std::ops::Range<u64>, batches: &mpsc::UnboundedSender<Vec<u64>>) {
        for number in numbers {
            let statement = SignedStatement { number, ..SignedStatement::default() };
            let heartbeat = Received { from: "west".into(), delivery: Delivery::Whole, statement };
            let batches = batches.clone();
            waiting.add(heartbeat, MAX_DELAY, move |batch| {
                batches.send(batch.iter().map(|heartbeat| heartbeat.statement.number).collect()).unwrap();
            });
        }
    }

    #[tokio::test(start_paused = true)]
    async fn later_heartbeats_join_the_first_and_do_not_prolong_its_wait() {
        let waiting = WaitingHeartbeats::default();
        let (sender, mut batches) = mpsc::unbounded_channel();
        let began = Instant::now();
        add(&waiting, 0..1, &sender);
        tokio::time::sleep(MAX_DELAY / 2).await;
        add(&waiting, 1..3, &sender);
        assert_eq!(batches.recv().await.unwrap(), [0, 1, 2]);
        assert_eq!(began.elapsed(), MAX_DELAY);
        add(&waiting, 3..4, &sender);
        assert_eq!(batches.recv().await.unwrap(), [3]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_batch_does_not_wait() {
        let waiting = WaitingHeartbeats::default();
        let (sender, mut batches) = mpsc::unbounded_channel();
        let full = MAX_BATCH as u64;
        add(&waiting, 0..full + 1, &sender);
        assert_eq!(batches.try_recv().unwrap().len(), MAX_BATCH);
        assert_eq!(batches.recv().await.unwrap(), [full]);
    }
}
