//! The bounded queue between requests and an output. Entries are appended to one buffer, which the output takes whole, so
//! a request neither allocates nor waits. What does not fit is dropped and counted.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;
use prometheus::{IntCounter, IntCounterVec, Registry};
use tokio::sync::mpsc;

use crate::metrics::catalog;

/// Entries in their order.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) bytes: Vec<u8>,
    pub(crate) entries: u64,
}

#[derive(Default)]
struct State {
    waiting: Mutex<Batch>,
    /// Entries that the output has taken and not finished.
    taken: AtomicU64,
    /// Entries that did not fit since the last batch.
    dropped: AtomicU64,
}

/// Adds entries. The output ends once all clones are dropped and it has taken the rest.
#[derive(Clone)]
pub(crate) struct Sender {
    state: Arc<State>,
    max_bytes: usize,
    wake: mpsc::Sender<()>,
    overflow: IntCounter,
}

/// Takes entries.
pub(crate) struct Receiver {
    state: Arc<State>,
    /// Gets a message when the queue is no longer empty.
    pub(crate) woken: mpsc::Receiver<()>,
    delivered: IntCounter,
    failed: IntCounter,
}

/// Counts what becomes of the entries of all queues.
#[derive(Clone)]
pub(super) struct Counters(IntCounterVec);

impl Counters {
    pub(super) fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        catalog::TELEMETRY_ENTRIES.register(registry).map(Self)
    }

    /// Returns a new queue that counts under the name of its output.
    pub(super) fn queue(&self, output: &str, max_bytes: usize) -> (Sender, Receiver) {
        let [delivered, overflow, failed] =
            ["delivered", "queue_full", "failed"].map(|result| self.0.with_label_values(&[output, result]));
        let (state, (wake, woken)) = (Arc::<State>::default(), mpsc::channel(1));
        (Sender { state: Arc::clone(&state), max_bytes, wake, overflow }, Receiver { state, woken, delivered, failed })
    }
}

impl Sender {
    pub(super) fn push(&self, entry: &[u8]) {
        let mut waiting = self.state.waiting.lock();
        if waiting.bytes.len() + entry.len() > self.max_bytes {
            self.state.dropped.fetch_add(1, Ordering::Relaxed);
            return self.overflow.inc();
        }
        waiting.bytes.extend_from_slice(entry);
        waiting.entries += 1;
        if waiting.entries == 1 {
            drop(waiting);
            self.wake();
        }
    }

    pub(super) fn wake(&self) {
        // If the channel is full, the output wakes anyway.
        let _ = self.wake.try_send(());
    }

    /// Returns true if the output has finished all entries, or has ended.
    pub(super) fn is_flushed(&self) -> bool {
        self.wake.is_closed() || self.state.waiting.lock().entries == 0 && self.state.taken.load(Ordering::Relaxed) == 0
    }
}

impl Receiver {
    pub(crate) fn take(&self) -> Batch {
        let mut waiting = self.state.waiting.lock();
        self.state.taken.store(waiting.entries, Ordering::Relaxed);
        // The next batch is likely about as large.
        let next = Batch { bytes: Vec::with_capacity(waiting.bytes.len().min(256 << 10)), entries: 0 };
        std::mem::replace(&mut waiting, next)
    }

    /// Counts the taken entries, of which some are lost. Returns how many did not fit into the queue meanwhile.
    pub(crate) fn finish(&self, lost: u64) -> u64 {
        let taken = self.state.taken.swap(0, Ordering::Relaxed);
        self.failed.inc_by(lost.min(taken));
        self.delivered.inc_by(taken.saturating_sub(lost));
        self.state.dropped.swap(0, Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_entry_is_delivered_or_counted_as_lost() {
        let (sender, mut receiver) = Counters::new(&Registry::new()).unwrap().queue("spans", 5);
        [b"ab", b"cd", b"ef"].iter().for_each(|entry| sender.push(*entry));
        assert!(receiver.woken.try_recv().is_ok());
        assert_eq!(receiver.take().bytes, b"abcd");
        assert!(!sender.is_flushed());
        assert_eq!(receiver.finish(1), 1);
        assert_eq!([&receiver.delivered, &receiver.failed, &sender.overflow].map(IntCounter::get), [1, 1, 1]);
        assert!(sender.is_flushed());
        sender.push(b"gh");
        drop(sender);
        assert!(receiver.woken.try_recv().is_ok(), "the last entries outlive the sender");
    }
}
