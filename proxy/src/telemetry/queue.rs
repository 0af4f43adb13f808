//! The bounded queue between requests and an output. Entries are appended to one buffer, which the output takes whole, so
//! a request neither allocates nor waits. A full buffer is set aside if the queue can borrow another one. What still does
//! not fit is dropped and counted.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;
use prometheus::{IntCounter, IntCounterVec, Registry};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};

use crate::metrics::catalog;

/// Entries in their order.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) bytes: Vec<u8>,
    pub(crate) entries: u64,
    /// A batch that was set aside counts against the spare buffers until it is dropped.
    permit: Option<SemaphorePermit<'static>>,
}

impl Batch {
    /// Returns true if newer entries wait behind it. They do not wake the output again.
    pub(crate) fn has_successor(&self) -> bool {
        self.permit.is_some()
    }
}

#[derive(Default)]
struct Waiting {
    /// The batches that were set aside, oldest first.
    full: VecDeque<Batch>,
    /// The batch that takes new entries. It has at least one entry while there are full batches.
    open: Batch,
}

#[derive(Default)]
struct State {
    waiting: Mutex<Waiting>,
    /// Entries that the output has taken and not finished.
    taken: AtomicU64,
    /// Entries that did not fit since the last batch.
    dropped: AtomicU64,
}

/// Adds entries. The output ends once all clones are dropped and it has taken the rest.
#[derive(Clone)]
pub(crate) struct Sender {
    state: Arc<State>,
    /// Bytes of one buffer.
    max_bytes: usize,
    spare_buffers: Option<&'static Semaphore>,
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
    pub(super) fn queue(
        &self,
        output: &str,
        max_bytes: usize,
        spare_buffers: Option<&'static Semaphore>,
    ) -> (Sender, Receiver) {
        let [delivered, overflow, failed] =
            ["delivered", "queue_full", "failed"].map(|result| self.0.with_label_values(&[output, result]));
        let state = Arc::<State>::default();
        let (wake, woken) = mpsc::channel(1);
        let sender = Sender { state: Arc::clone(&state), max_bytes, spare_buffers, wake, overflow };
        (sender, Receiver { state, woken, delivered, failed })
    }
}

impl Sender {
    pub(super) fn push(&self, entry: &[u8]) {
        let mut waiting = self.state.waiting.lock();
        if waiting.open.bytes.len() + entry.len() > self.max_bytes {
            let spare = self.spare_buffers.filter(|_| entry.len() <= self.max_bytes);
            let Some(permit) = spare.and_then(|spare| spare.try_acquire().ok()) else {
                self.state.dropped.fetch_add(1, Ordering::Relaxed);
                return self.overflow.inc();
            };
            let full = Batch { permit: Some(permit), ..std::mem::take(&mut waiting.open) };
            waiting.full.push_back(full);
        }
        waiting.open.bytes.extend_from_slice(entry);
        waiting.open.entries += 1;
        if waiting.open.entries == 1 {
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
        self.wake.is_closed()
            || self.state.waiting.lock().open.entries == 0 && self.state.taken.load(Ordering::Relaxed) == 0
    }
}

impl Receiver {
    /// Takes the oldest batch.
    pub(crate) fn take(&self) -> Batch {
        let mut waiting = self.state.waiting.lock();
        let full = waiting.full.pop_front();
        let batch = full.unwrap_or_else(|| {
            // The next batch is likely about as large.
            let bytes = Vec::with_capacity(waiting.open.bytes.len().min(256 << 10));
            std::mem::replace(&mut waiting.open, Batch { bytes, ..Batch::default() })
        });
        self.state.taken.store(batch.entries, Ordering::Relaxed);
        batch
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
        let (sender, mut receiver) = Counters::new(&Registry::new()).unwrap().queue("spans", 5, None);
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

    #[test]
    fn queues_share_the_spare_buffers_and_each_keeps_its_own() {
        static SPARE: Semaphore = Semaphore::const_new(2);
        let counters = Counters::new(&Registry::new()).unwrap();
        let (busy, of_busy) = counters.queue("spans", 2, Some(&SPARE));
        let (quiet, of_quiet) = counters.queue("log_otlp", 2, Some(&SPARE));
        ["too long", "ab", "cd", "ef", "gh"].iter().for_each(|entry| busy.push(entry.as_bytes()));
        quiet.push(b"ij");
        assert_eq!(of_quiet.take().bytes, b"ij");
        for (bytes, has_successor) in [(b"ab", true), (b"cd", true), (b"ef", false)] {
            assert!(!busy.is_flushed());
            let batch = of_busy.take();
            assert_eq!(batch.bytes, bytes);
            assert_eq!(batch.has_successor(), has_successor);
            of_busy.finish(0);
        }
        assert_eq!(busy.overflow.get(), 2);
        assert_eq!(SPARE.available_permits(), 2);
    }
}
