//! The datagrams of a client that wait while their flow is opened or its gateway is slow. What does not fit is dropped, as
//! a router would drop it, so that no flow holds up the listener or takes the memory of the others.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// The most bytes that wait for one flow.
const MAX_BYTES: usize = 256 << 10;
/// What a datagram costs beside its payload, so that empty datagrams are limited too.
const OVERHEAD: usize = 128;

struct Queued {
    payload: Bytes,
    _permits: [OwnedSemaphorePermit; 2],
}

pub(super) struct Sender {
    datagrams: mpsc::UnboundedSender<Queued>,
    own: Arc<Semaphore>,
    shared: Arc<Semaphore>,
}

pub(super) struct Receiver(mpsc::UnboundedReceiver<Queued>);

/// Creates a queue whose bytes also count against `shared`.
pub(super) fn new(shared: &Arc<Semaphore>) -> (Sender, Receiver) {
    let (datagrams, received) = mpsc::unbounded_channel();
    let sender = Sender { datagrams, own: Arc::new(Semaphore::new(MAX_BYTES)), shared: Arc::clone(shared) };
    (sender, Receiver(received))
}

impl Sender {
    /// Returns false if the datagram does not fit.
    pub(super) fn push(&self, payload: Bytes) -> bool {
        let cost = u32::try_from(payload.len() + OVERHEAD).unwrap_or(u32::MAX);
        let acquire = |budget: &Arc<Semaphore>| Arc::clone(budget).try_acquire_many_owned(cost).ok();
        let Some(permits) = acquire(&self.own).zip(acquire(&self.shared)) else { return false };
        self.datagrams.send(Queued { payload, _permits: permits.into() }).is_ok()
    }
}

impl Receiver {
    /// Returns the next datagram. `None`: the listener is closed.
    pub(super) async fn next(&mut self) -> Option<Bytes> {
        Some(self.0.recv().await?.payload)
    }

    /// Drops the datagrams that wait, and returns their number.
    pub(super) fn clear(&mut self) -> usize {
        std::iter::from_fn(|| self.0.try_recv().ok()).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_flow_fills_only_its_own_queue_and_gives_the_room_back() {
        let shared = Arc::new(Semaphore::new(2 * MAX_BYTES));
        let fill = |sender: &Sender| (0..10_000).take_while(|_| sender.push(Bytes::new())).count();
        let [(first, mut stalled), (second, _waiting), (third, _crowded)] = [(); 3].map(|()| new(&shared));
        assert_eq!([&first, &second, &third].map(fill), [MAX_BYTES / OVERHEAD, MAX_BYTES / OVERHEAD, 0]);
        assert_eq!(stalled.clear(), MAX_BYTES / OVERHEAD);
        assert_eq!(fill(&third), MAX_BYTES / OVERHEAD);
    }
}
