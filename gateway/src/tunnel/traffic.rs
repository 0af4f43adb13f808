//! Counts the bytes that the streams of a tunnel carry, and wakes the monitoring of paths when they begin to.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Wakes the task that updates the paths. That task sleeps long while no tunnel has traffic.
#[derive(Debug, Default)]
pub struct Alarm {
    wakes_on_traffic: AtomicBool,
    rung: Notify,
}

impl Alarm {
    /// Wakes the task.
    pub fn ring(&self) {
        self.rung.notify_one();
    }

    /// Ends after [`Alarm::ring`], and also with the next byte of any stream if `wakes_on_traffic` is true.
    pub async fn wait(&self, wakes_on_traffic: bool) {
        self.wakes_on_traffic.store(wakes_on_traffic, Ordering::Relaxed);
        self.rung.notified().await;
    }

    fn on_traffic(&self) {
        // The load keeps two busy threads from writing to the same cache line.
        if self.wakes_on_traffic.load(Ordering::Relaxed) && self.wakes_on_traffic.swap(false, Ordering::Relaxed) {
            self.ring();
        }
    }
}

/// Bytes of streams, by direction on the tunnel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ByteCounts {
    /// Bytes into the tunnel.
    pub sent: u64,
    /// Bytes out of the tunnel.
    pub received: u64,
}

/// The bytes that a tunnel has carried.
#[derive(Debug)]
pub struct Traffic {
    sent: AtomicU64,
    received: AtomicU64,
    /// The parts of `sent` and `received` that its lanes have carried.
    sent_on_lanes: AtomicU64,
    received_on_lanes: AtomicU64,
    recorded: Mutex<ByteCounts>,
    /// The overhead that has been taken.
    overhead: AtomicU64,
    alarm: Arc<Alarm>,
}

impl Traffic {
    pub(super) fn new(alarm: Arc<Alarm>) -> Self {
        Self {
            sent: AtomicU64::new(0),
            received: AtomicU64::new(0),
            sent_on_lanes: AtomicU64::new(0),
            received_on_lanes: AtomicU64::new(0),
            recorded: Mutex::default(),
            overhead: AtomicU64::new(0),
            alarm,
        }
    }

    /// Counts bytes into the tunnel.
    pub fn add_sent(&self, bytes: usize) {
        self.sent.fetch_add(bytes as u64, Ordering::Relaxed);
        self.alarm.on_traffic();
    }

    /// Counts bytes out of the tunnel.
    pub fn add_received(&self, bytes: usize) {
        self.received.fetch_add(bytes as u64, Ordering::Relaxed);
        self.alarm.on_traffic();
    }

    /// Counts bytes into a lane of the tunnel.
    pub(crate) fn add_sent_on_lane(&self, bytes: usize) {
        self.add_sent(bytes);
        self.sent_on_lanes.fetch_add(bytes as u64, Ordering::Release);
    }

    /// Counts bytes out of a lane of the tunnel.
    pub(crate) fn add_received_on_lane(&self, bytes: usize) {
        self.add_received(bytes);
        self.received_on_lanes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Returns the bytes that its lanes have carried in both directions.
    pub(crate) fn on_lanes(&self) -> u64 {
        self.sent_on_lanes.load(Ordering::Relaxed) + self.received_on_lanes.load(Ordering::Relaxed)
    }

    /// Returns the bytes that have arrived on the tunnel's own connection.
    pub(crate) fn received_without_lanes(&self) -> u64 {
        self.total().received.saturating_sub(self.received_on_lanes.load(Ordering::Relaxed))
    }

    /// Returns all bytes so far.
    #[must_use]
    pub fn total(&self) -> ByteCounts {
        ByteCounts { sent: self.sent.load(Ordering::Relaxed), received: self.received.load(Ordering::Relaxed) }
    }

    /// Returns the bytes since the last call that belong to no stream. `on_wire` is all that the connection has sent.
    pub(crate) fn take_overhead(&self, on_wire: u64) -> u64 {
        let on_wire = on_wire + self.sent_on_lanes.load(Ordering::Acquire);
        // Bytes of streams count before they leave, so the difference falls while a queue grows.
        let overhead = on_wire.saturating_sub(self.total().sent);
        overhead.saturating_sub(self.overhead.fetch_max(overhead, Ordering::Relaxed))
    }

    /// Returns the bytes since the last call.
    pub fn take_unrecorded(&self) -> ByteCounts {
        let mut recorded = self.recorded.lock();
        let total = self.total();
        let before = std::mem::replace(&mut *recorded, total);
        ByteCounts { sent: total.sent - before.sent, received: total.received - before.received }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_lane_does_not_count_for_the_connection_of_its_tunnel() {
        let traffic = Traffic::new(Arc::default());
        traffic.add_received(10);
        traffic.add_received_on_lane(1_000);
        assert_eq!(traffic.total().received, 1_010);
        assert_eq!(traffic.received_without_lanes(), 10);
    }
}
