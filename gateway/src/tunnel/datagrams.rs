//! The QUIC datagrams of a tunnel: the flow to which each one belongs, and whether more may be sent.
//!
//! quinn sends datagrams before the bytes of any stream. A flood of UDP would therefore starve all streams of a full
//! tunnel, including the control stream. So datagrams pause when they pile up. Flows then use their streams, among which
//! quinn takes turns.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::{
    flow::{budget::Budget, payload_queue::PayloadQueue},
    transport::DATAGRAM_SEND_BUFFER,
};

/// Datagrams are sent again this long after their backlog has gone.
const PAUSE: Duration = Duration::from_secs(1);

type Queues = Arc<Mutex<HashMap<u64, Arc<PayloadQueue>>>>;

/// The state of a tunnel's datagrams.
#[derive(Debug, Default)]
pub struct Datagrams {
    queues: Queues,
    paused_until: Mutex<Option<Instant>>,
}

/// The datagrams that have arrived for one flow. The tunnel forgets the flow when this is dropped.
#[derive(Debug)]
pub struct Inbox {
    /// The payloads.
    pub queue: Arc<PayloadQueue>,
    stream_id: u64,
    queues: Queues,
}

impl Datagrams {
    /// Starts to collect the datagrams that name a stream.
    #[must_use]
    pub fn register(&self, stream_id: u64, budget: &Arc<Budget>) -> Inbox {
        let queue = Arc::new(PayloadQueue::new(budget));
        self.queues.lock().insert(stream_id, Arc::clone(&queue));
        Inbox { queue, stream_id, queues: Arc::clone(&self.queues) }
    }

    /// Returns the queue of a flow, unless the flow has ended.
    #[must_use]
    pub fn queue(&self, stream_id: u64) -> Option<Arc<PayloadQueue>> {
        self.queues.lock().get(&stream_id).cloned()
    }

    /// Returns true if a datagram of `size` bytes may be sent while the send buffer has `space` free bytes.
    pub fn may_send(&self, size: usize, space: usize, now: Instant) -> bool {
        let mut paused_until = self.paused_until.lock();
        let is_paused = paused_until.is_some_and(|until| now < until);
        // A slow link needs longer than the pause to send a full buffer, and the streams get nothing in that time.
        let has_backlog = space < DATAGRAM_SEND_BUFFER / 8 * 7;
        if size > space || (is_paused && has_backlog) {
            *paused_until = Some(now + PAUSE);
            return false;
        }
        !is_paused
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        self.queues.lock().remove(&self.stream_id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn datagrams_pause_from_a_full_buffer_until_a_while_after_it_has_emptied() {
        let datagrams = Datagrams::default();
        let start = Instant::now();
        assert!(datagrams.may_send(1_000, 1_000, start));
        assert!(!datagrams.may_send(1_000, 999, start));
        assert!(!datagrams.may_send(1_000, DATAGRAM_SEND_BUFFER / 2, start + PAUSE / 2));
        assert!(!datagrams.may_send(1_000, DATAGRAM_SEND_BUFFER, start + PAUSE));
        assert!(datagrams.may_send(1_000, DATAGRAM_SEND_BUFFER, start + PAUSE / 2 * 3));
    }

    #[test]
    fn a_flow_is_forgotten_with_its_inbox() {
        let datagrams = Datagrams::default();
        let inbox = datagrams.register(4, &Arc::new(Budget::new(0)));
        assert!(datagrams.queue(4).is_some() && datagrams.queue(6).is_none());
        drop(inbox);
        assert!(datagrams.queue(4).is_none());
    }
}
