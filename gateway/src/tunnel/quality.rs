//! What a tunnel knows of its own quality: its round trip, its losses, and whether its peer answers.

use std::{
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use isthmus_runtime::wall_clock::micros;

use super::Tunnel;

/// A tunnel counts as free of loss again after this time without noticeable loss.
const LOSS_MEMORY: Duration = Duration::from_secs(30);
/// No stream is without an answer.
pub(super) const NOT_SUSPECTED: u64 = u64::MAX;

impl Tunnel {
    /// Records the answer to a probe.
    pub fn on_probe_answer(&self, sequence: u64, now: Instant) {
        let mut probes = self.probes.lock();
        probes.on_answer(sequence, now);
        if let Some(rtt) = probes.median_rtt() {
            self.set_rtt(rtt);
        }
    }

    /// Sets the round trip.
    pub fn set_rtt(&self, rtt: Duration) {
        self.rtt_us.store(micros(rtt), Ordering::Relaxed);
    }

    /// Returns the median round trip of the last probes, or that of the handshake before the first answer.
    #[must_use]
    pub fn rtt(&self) -> Duration {
        Duration::from_micros(self.rtt_us())
    }

    /// Returns [`Tunnel::rtt`] in microseconds.
    #[must_use]
    pub fn rtt_us(&self) -> u64 {
        self.rtt_us.load(Ordering::Relaxed)
    }

    /// Records that packets of this gateway are being lost at a noticeable rate.
    pub fn on_loss(&self, now: Instant) {
        *self.lossy_at.lock() = Some(now);
    }

    /// Returns true if no packets of this gateway were lost lately.
    #[must_use]
    pub fn is_loss_free(&self, now: Instant) -> bool {
        self.lossy_at.lock().is_none_or(|at| now.saturating_duration_since(at) >= LOSS_MEMORY)
    }

    /// Returns true if either end is short of CPU time. Its queues and losses then say nothing about the network.
    pub(crate) fn lacks_cpu(&self) -> bool {
        self.is_worker_busy.load(Ordering::Relaxed) || self.is_peer_worker_busy.load(Ordering::Relaxed)
    }

    /// Returns a number that grows with every sign that the peer gets what is sent.
    #[must_use]
    pub fn answers(&self) -> u64 {
        self.connection.stats().answers
    }

    /// Marks the tunnel suspect, because a stream got no answer and nothing else did either. Other tunnels are preferred
    /// until an answer arrives.
    pub fn mark_suspect(&self) {
        self.answers_when_suspected.store(self.answers(), Ordering::Relaxed);
    }

    /// Returns true if no answer has arrived since [`Tunnel::mark_suspect`].
    #[must_use]
    pub fn is_marked_suspect(&self) -> bool {
        let then = self.answers_when_suspected.load(Ordering::Relaxed);
        then != NOT_SUSPECTED && then == self.answers()
    }
}
