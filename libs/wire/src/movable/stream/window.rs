//! Version 2 of the protocol, in which a sender waits for acknowledgements, and so can always send again what a leg has lost.
//!
//! Acknowledgements travel behind the data of the other direction, which nobody may be reading. A sender that waits therefore
//! reads that data ahead, but does not acknowledge it. So the peer's window bounds what is read ahead. Without memory for that
//! data it *skips* it, and has the peer send it again when the reader has caught up.

use std::time::Duration;

use super::{ACK_AFTER, Stream, record::Record};
use crate::OUTAGE_TIMEOUT_SECONDS;

/// A window is acknowledged in so many parts at least, so that the sender does not stop and wait.
const ACKS_PER_WINDOW: u64 = 4;
/// The window for data that the peer has skipped. With a large window, the peer might skip most of that data again and again.
pub(super) const RESEND_WINDOW: u64 = 64 << 10;
/// The longest outage timeout that a gateway can have.
pub(super) const MAX_OUTAGE_SECONDS: u64 = 3_600;

impl<T> Stream<T> {
    /// Lets a server accept the client's offer of version 2. It must not have sent anything yet.
    pub fn agree_to_version_2(&mut self) {
        self.is_version_2 = true;
        self.queue(Record::Version2);
    }

    /// Returns true if the caller must wait for room in its window before it sends. It then never has to forget bytes.
    pub fn has_window(&self) -> bool {
        self.is_version_2 && !self.is_pinned
    }

    /// Returns how much of its window is in use: what it keeps, or what the peer's reader lacks if that is more.
    pub fn outstanding(&self) -> usize {
        self.buffer.memory().max((self.buffer.end - self.read_by_peer) as usize)
    }

    /// Asks the peer for an acknowledgement, if those that it sends by itself are too rare for this window.
    pub fn request_ack_within(&mut self, window: usize) {
        let part = window as u64 / ACKS_PER_WINDOW;
        let unrequested = self.buffer.end - self.ack_requested_at.max(self.read_by_peer);
        let is_full = self.outstanding() >= window;
        let is_due = if is_full { unrequested > 0 } else { part < ACK_AFTER && unrequested >= part };
        if is_due && self.has_window() {
            self.ack_requested_at = self.buffer.end;
            self.owes_ack_request = true;
        }
    }

    /// States how many of the received bytes wait for the reader. They are not acknowledged yet.
    pub fn set_unread(&mut self, bytes: usize) {
        let unread = (bytes as u64).min(self.received);
        // The peer's request may have arrived while these bytes waited, and it does not ask twice.
        if unread == 0 && self.unread > 0 {
            self.ack_at = 0;
            self.is_skipping = false;
        }
        self.unread = unread;
    }

    /// Drops the data that arrives from now on, until nothing is unread. Other records still count.
    pub fn skip_data(&mut self) {
        self.is_skipping = self.has_window() && self.unread > 0;
    }

    /// Returns true while it sends data again that the peer has skipped. That goes on only as acknowledgements are read.
    pub fn is_resending(&self) -> bool {
        self.buffer.next < self.resend_end
    }

    pub(super) fn is_resend_window_full(&self) -> bool {
        self.is_resending() && self.buffer.next >= self.read_by_peer + self.resend_window
    }

    /// Returns the time for which both ends wait for a repair. `None`: the peer speaks version 1, and gives up within seconds.
    pub fn outage_timeout(&self) -> Option<Duration> {
        self.is_version_2.then(|| Duration::from_secs(self.outage_seconds))
    }

    /// Lets a client tell its server the outage timeout of their gateways.
    pub fn set_outage_timeout(&mut self, timeout: Duration) {
        self.outage_seconds = timeout.as_secs().min(MAX_OUTAGE_SECONDS);
        self.announce_outage_timeout();
    }

    pub(super) fn announce_outage_timeout(&mut self) {
        if self.is_version_2 && self.outage_seconds != u64::from(OUTAGE_TIMEOUT_SECONDS) {
            self.queue(Record::OutageTimeout(self.outage_seconds));
        }
    }
}
