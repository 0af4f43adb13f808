//! One end of a movable stream, as a state machine without I/O and without a clock.
//!
//! In version 2, a sender waits for room in its window. Release 0.4.0 speaks version 1, in which a sender forgets its oldest
//! bytes instead, and a repair that needs them is refused.

mod leg;
mod moves;
mod receive;
mod record;
mod send_buffer;
#[cfg(test)]
mod simulation;
mod window;

use std::ops::Range;

use self::{leg::Leg, record::Record, send_buffer::SendBuffer};
pub use self::{
    moves::{Move, Position},
    record::{FIRST_BYTE, Violation},
};
use crate::OUTAGE_TIMEOUT_SECONDS;

/// So many received bytes are acknowledged without waiting for outgoing data.
const ACK_AFTER: u64 = 256 << 10;

/// One end of a stream. `T` is the connection of a leg, which the stream drops when it is done with that leg.
pub struct Stream<T> {
    /// The leg that is written. `None`: the legs were dropped.
    current: Option<Leg<T>>,
    /// During a handover, the leg that is read to its end first.
    previous: Option<Box<Leg<T>>>,
    /// True if the legs are of no use until a repair.
    is_broken: bool,
    is_peer_settled: bool,
    is_pinned: bool,
    is_version_2: bool,
    outage_seconds: u64,
    has_news: bool,
    awaits_pong: bool,
    owes_pong: bool,

    buffer: SendBuffer,
    /// What the peer's acknowledgements have said. A repair tells what has arrived, which may be more.
    read_by_peer: u64,
    /// The end of the data for which an acknowledgement was last requested.
    ack_requested_at: u64,
    owes_ack_request: bool,
    /// The end of the data that is sent again because the peer has skipped it.
    resend_end: u64,
    resend_window: u64,
    /// True until the leg has said that its data goes on at an earlier offset.
    has_rewound: bool,
    has_ended: bool,
    is_end_acknowledged: bool,

    received: u64,
    /// The received bytes that wait for the reader.
    unread: u64,
    is_skipping: bool,
    /// True if data was skipped, and has not been asked for again.
    has_gap: bool,
    /// What the last acknowledgement has said.
    reported: u64,
    received_at_tick: u64,
    /// When so many bytes are received, an acknowledgement is sent alone.
    ack_at: u64,
    has_peer_ended: bool,
    /// True once the acknowledgement of the peer's end has waited for a tick.
    is_end_ack_due: bool,
    has_peer_closed: bool,
}

impl<T> Stream<T> {
    /// Begins a stream on its first leg, which has the number 0.
    pub fn new(io: T) -> Self {
        Self {
            current: Some(Leg::new(io, 0, 0)),
            previous: None,
            is_broken: false,
            is_peer_settled: true,
            is_pinned: false,
            is_version_2: false,
            outage_seconds: OUTAGE_TIMEOUT_SECONDS.into(),
            has_news: false,
            awaits_pong: false,
            owes_pong: false,
            buffer: SendBuffer::default(),
            read_by_peer: 0,
            ack_requested_at: 0,
            owes_ack_request: false,
            resend_end: 0,
            resend_window: window::RESEND_WINDOW,
            has_rewound: false,
            has_ended: false,
            is_end_acknowledged: false,
            received: 0,
            unread: 0,
            is_skipping: false,
            has_gap: false,
            reported: 0,
            received_at_tick: 0,
            ack_at: ACK_AFTER,
            has_peer_ended: false,
            is_end_ack_due: false,
            has_peer_closed: false,
        }
    }

    /// Returns the connections of its legs, the newest first.
    pub fn legs(&self) -> impl Iterator<Item = &T> {
        self.current.iter().chain(self.previous.as_deref()).map(|leg| &leg.io)
    }

    /// Adds data. The caller first waits for [`Self::is_flushed`], which bounds what cannot be forgotten.
    pub fn send(&mut self, bytes: Vec<u8>) {
        if !bytes.is_empty() {
            self.buffer.push(bytes);
        }
    }

    /// Ends the outgoing data.
    pub fn end(&mut self) {
        self.has_ended = true;
    }

    /// Returns true once the outgoing data has ended.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Tells the peer that the stream will never move. Neither end then keeps or acknowledges bytes.
    pub fn pin(&mut self) {
        self.is_pinned = true;
        self.queue(Record::Pinned);
    }

    /// Returns true if either end has pinned the stream.
    pub fn is_pinned(&self) -> bool {
        self.is_pinned
    }

    /// Asks the peer for a sign of life. Question and answer wait behind the data that is on its way.
    pub fn ping(&mut self) {
        if !std::mem::replace(&mut self.awaits_pong, true) {
            self.queue(Record::Ping);
        }
    }

    /// Returns true until the peer has answered the last ping and finished the last handover.
    pub fn awaits_peer(&self) -> bool {
        self.awaits_pong || !self.is_settled()
    }

    /// Returns the number of bytes that are known to have arrived, in both directions.
    pub fn delivered(&self) -> u64 {
        self.buffer.acknowledged.saturating_add(self.received)
    }

    /// Tells the peer that this end leaves, so that the peer does not take the end of the leg for its loss.
    pub fn close(&mut self) {
        if !self.is_over() {
            self.queue(Record::Close);
        }
    }

    /// Gives all that is due to `write`, which returns how many bytes the connection has taken. 0 means that it is full.
    ///
    /// # Errors
    /// The first error of `write`. The caller then reads what is left, and calls [`Self::mark_broken`].
    pub fn transmit<E>(&mut self, mut write: impl FnMut(&mut T, [&[u8]; 3]) -> Result<usize, E>) -> Result<(), E> {
        if self.is_broken || self.has_peer_closed {
            return Ok(());
        }
        if let Some(previous) = &mut self.previous
            && previous.flush(&mut write)?
            && previous.has_peer_moved
        {
            self.previous = None;
            self.queue(Record::Settled);
        }
        loop {
            self.fill_leg();
            let Some(leg) = &mut self.current else { return Ok(()) };
            if leg.is_flushed() || !leg.flush(&mut write)? {
                return Ok(());
            }
        }
    }

    fn queue(&mut self, record: Record) {
        if let Some(leg) = &mut self.current {
            leg.queue(record);
        }
    }

    fn fill_leg(&mut self) {
        let has_data = self.buffer.next < self.buffer.end;
        let acknowledges = if has_data { self.owes_ack() } else { self.is_ack_due() };
        let acknowledges_end = self.has_peer_ended && !self.is_pinned && (has_data || !self.delays_end_ack());
        let is_resending = self.is_resending();
        let may_send = !self.is_resend_window_full();
        let Some(leg) = self.current.as_mut().filter(|leg| leg.has_room()) else { return };
        if acknowledges {
            self.reported = self.received - self.unread;
            self.ack_at = self.reported + ACK_AFTER;
            leg.queue(Record::Ack(self.reported));
        }
        if std::mem::take(&mut self.owes_pong) {
            leg.queue(Record::Pong);
        }
        if acknowledges_end && !std::mem::replace(&mut leg.has_sent_end_ack, true) {
            leg.queue(Record::EndAck);
        }
        if !self.is_skipping && std::mem::take(&mut self.has_gap) {
            leg.queue(Record::Resend(self.received));
        }
        if std::mem::take(&mut self.has_rewound) {
            leg.queue(Record::Start(self.buffer.next));
            leg.has_sent_end = false;
        }
        if may_send && let Some(chunk) = self.buffer.take() {
            leg.queue_data(chunk);
            if is_resending {
                leg.queue(Record::AckRequest);
            }
        }
        if self.buffer.next == self.buffer.end && std::mem::take(&mut self.owes_ack_request) {
            leg.queue(Record::AckRequest);
        }
        let is_at_end = self.has_ended && self.buffer.next == self.buffer.end;
        if is_at_end && !std::mem::replace(&mut leg.has_sent_end, true) {
            leg.queue(Record::End);
        }
        if self.is_pinned {
            self.buffer.forget_beyond(0);
        }
    }

    /// Returns the number of bytes in both directions so far.
    pub fn carried(&self) -> u64 {
        self.buffer.end.saturating_add(self.received)
    }

    /// Returns true if a leg has taken all data, and its end if it has ended.
    pub fn is_flushed(&self) -> bool {
        let is_flushed = |leg: &Leg<T>| leg.is_flushed() && leg.has_sent_end == self.has_ended;
        self.buffer.next == self.buffer.end && self.current.as_ref().is_some_and(is_flushed)
    }

    /// Returns true if the outgoing data has ended, and will not be needed again.
    pub fn is_delivered(&self) -> bool {
        self.is_end_acknowledged || (self.is_pinned && self.has_ended && self.is_flushed())
    }

    /// Returns true if the stream needs no leg any more: both directions are complete, or the peer has left.
    pub fn is_over(&self) -> bool {
        let has_told_peer = |leg: &Leg<T>| self.is_pinned || (leg.has_sent_end_ack && leg.is_flushed());
        self.has_peer_closed
            || (self.has_peer_ended && self.is_delivered() && self.current.as_ref().is_some_and(has_told_peer))
    }

    /// Returns the memory of the bytes that it keeps.
    pub fn memory(&self) -> usize {
        self.buffer.memory()
    }

    /// Returns the offsets of the outgoing bytes that the peer has not acknowledged, whether they are kept or forgotten.
    pub fn unacknowledged(&self) -> Range<u64> {
        self.buffer.acknowledged..self.buffer.end
    }

    /// Forgets the oldest sent bytes, until the rest fits into `memory`.
    pub fn forget_beyond(&mut self, memory: usize) {
        self.buffer.forget_beyond(memory);
    }

    /// Drops the legs and the kept bytes for good.
    pub fn clear(&mut self) {
        self.drop_legs();
        self.buffer = SendBuffer::default();
        self.read_by_peer = 0;
        self.ack_requested_at = 0;
        self.resend_end = 0;
    }
}
