//! How a stream changes its leg. The client states its position, the server decides, and both adopt the leg.

use super::{
    Stream,
    leg::Leg,
    record::{Record, Violation},
};

/// How a new leg continues a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Move {
    /// Each side reads the old leg to its end. No byte is sent twice, so it also works after bytes were forgotten.
    Handover,
    /// Each side drops its old legs, and sends again what the other side lacks.
    Repair,
}

/// Where the client stands when it asks for a leg. It goes on using its old leg meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The number of bytes that have arrived.
    pub received: u64,
    /// The offset of the oldest byte that it can send again.
    pub oldest: u64,
    /// The number of its leg, if it asks for a handover.
    pub hands_over: Option<u64>,
}

impl<T> Stream<T> {
    /// Stops using the legs. They stay open, because a server takes the end of a leg for the end of its client.
    pub fn mark_broken(&mut self) {
        self.is_broken = true;
    }

    /// Drops the legs. A server tells its client by this that the stream needs a repair.
    pub fn drop_legs(&mut self) {
        self.mark_broken();
        self.current = None;
        self.previous = None;
    }

    /// Returns true if nothing more arrives without a new leg.
    pub fn needs_leg(&self) -> bool {
        self.is_broken || self.current.as_ref().is_none_or(|leg| leg.has_peer_moved)
    }

    /// Returns true if neither end depends on an earlier leg.
    pub fn is_settled(&self) -> bool {
        self.previous.is_none() && self.is_peer_settled
    }

    /// Returns the position of a client. It asks for a repair if the wanted handover is not possible.
    pub fn position(&self, wanted: Move) -> Position {
        let hands_over = self.only_leg().filter(|_| wanted == Move::Handover && self.is_settled());
        Position { received: self.received, oldest: self.buffer.oldest, hands_over }
    }

    /// Returns how a server can take a new leg. `None`: one side has forgotten bytes that the other side lacks.
    pub fn decide(&self, client: Position) -> Option<Move> {
        // The two legs differ if the response to an earlier request has not reached the client.
        if client.hands_over.is_some() && client.hands_over == self.only_leg() {
            return Some(Move::Handover);
        }
        (client.oldest <= self.received && self.buffer.covers(client.received)).then_some(Move::Repair)
    }

    /// Goes on on a new leg, whose number must be higher than all before. `received` is what the peer has stated.
    ///
    /// # Errors
    /// [`Violation`], also if a client has forgotten the bytes for a repair while it waited for the response.
    pub fn adopt(&mut self, io: T, number: u64, kind: Move, received: u64) -> Result<(), Violation> {
        match kind {
            Move::Handover if self.previous.is_none() => {
                self.queue(Record::Moved);
                self.previous = self.current.take().map(Box::new);
            }
            Move::Repair if self.buffer.covers(received) => {
                self.buffer.rewind(received);
                self.previous = None;
                self.is_broken = false;
                // The last acknowledgement and a ping may be lost with their leg.
                self.awaits_pong = false;
                self.reported = 0;
                self.ack_at = 0;
                // So may a request for an acknowledgement, for which a sender with a full window waits.
                self.owes_ack_request = self.has_window();
            }
            Move::Handover => return Err(Violation("a handover begins before the last one has ended")),
            Move::Repair => return Err(Violation("the bytes for the repair are no longer kept")),
        }
        self.is_peer_settled = kind == Move::Repair;
        self.current = Some(Leg::new(io, number, self.buffer.next));
        // The old leg may have been lost before it had delivered this record.
        self.announce_outage_timeout();
        Ok(())
    }

    fn only_leg(&self) -> Option<u64> {
        self.current.as_ref().filter(|_| self.previous.is_none() && !self.needs_leg()).map(|leg| leg.number)
    }
}
