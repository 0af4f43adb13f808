//! What a stream does with the bytes that arrive, and when it acknowledges them.

use super::{
    Stream,
    leg::Leg,
    record::{Item, Record, Violation},
    window::MAX_OUTAGE_SECONDS,
};

impl<T> Stream<T> {
    /// Returns the connection to read from. `None`: the stream waits for a leg, or the peer has left.
    pub fn source(&mut self) -> Option<&mut T> {
        self.incoming().map(|leg| &mut leg.io)
    }

    /// Returns true if the peer has sent a record on the leg of [`Self::source`]. Until then, a client may have given up
    /// that leg without giving up the stream.
    pub fn is_source_confirmed(&mut self) -> bool {
        self.incoming().is_some_and(|leg| leg.offset.is_some())
    }

    /// Returns the number of the leg of [`Self::source`].
    pub fn source_number(&mut self) -> Option<u64> {
        self.incoming().map(|leg| leg.number)
    }

    fn incoming(&mut self) -> Option<&mut Leg<T>> {
        if self.is_broken || self.has_peer_closed {
            return None;
        }
        unfinished(&mut self.previous, &mut self.current)
    }

    /// Takes bytes that were read from [`Self::source`]. Moves the new data among them to their front, and returns its length.
    ///
    /// # Errors
    /// [`Violation`].
    pub fn receive(&mut self, bytes: &mut [u8]) -> Result<usize, Violation> {
        let leg = unfinished(&mut self.previous, &mut self.current).ok_or(Violation("bytes arrive without a leg"))?;
        let mut at = 0;
        let mut length = 0;
        while !self.has_peer_closed
            && let Some(item) = leg.decoder.next(bytes, &mut at)?
        {
            let offset = match (leg.offset, &item) {
                // After skipped data, a leg may begin beyond what has arrived, and may begin again.
                (_, Item::Record(Record::Start(offset))) if self.is_version_2 => {
                    leg.offset = Some(*offset);
                    continue;
                }
                (Some(offset), _) => offset,
                (None, Item::Record(Record::Start(offset))) if *offset <= self.received => {
                    leg.offset = Some(*offset);
                    continue;
                }
                (None, _) => return Err(Violation("a leg does not continue the stream")),
            };
            match item {
                Item::Payload(range) if self.is_skipping || offset > self.received => {
                    let end = offset + range.len() as u64;
                    self.has_gap |= (offset..end).contains(&self.received);
                    leg.offset = Some(end);
                }
                Item::Payload(range) => {
                    // A repair begins with bytes that may have arrived before.
                    let repeated = (self.received - offset).min(range.len() as u64) as usize;
                    let new = range.len() - repeated;
                    if new > 0 && self.has_peer_ended {
                        return Err(Violation("data follows its end"));
                    }
                    if range.start + repeated != length {
                        bytes.copy_within(range.start + repeated..range.end, length);
                    }
                    leg.offset = Some(offset + range.len() as u64);
                    self.received += new as u64;
                    length += new;
                }
                Item::Record(Record::Data(_)) => {}
                Item::Record(Record::Ack(read)) if read <= self.buffer.end => {
                    self.read_by_peer = self.read_by_peer.max(read);
                    self.buffer.acknowledge(read);
                    self.has_news |= self.buffer.next < self.resend_end;
                }
                Item::Record(Record::AckRequest) => self.ack_at = 0,
                Item::Record(Record::Version2) => self.is_version_2 = true,
                Item::Record(Record::OutageTimeout(seconds)) => self.outage_seconds = seconds.min(MAX_OUTAGE_SECONDS),
                Item::Record(record) => {
                    self.has_news = true;
                    match record {
                        Record::End if offset == self.received => self.has_peer_ended = true,
                        // The end comes again, behind the skipped data.
                        Record::End if offset > self.received => {}
                        Record::Resend(from) if self.is_version_2 && self.buffer.covers(from) => {
                            self.buffer.rewind(from);
                            self.resend_end = self.buffer.end;
                            self.has_rewound = true;
                        }
                        Record::EndAck if self.has_ended => {
                            self.is_end_acknowledged = true;
                            self.read_by_peer = self.buffer.end;
                            self.buffer.acknowledge(self.buffer.end);
                        }
                        Record::Moved if at == bytes.len() => leg.has_peer_moved = true,
                        Record::Settled => self.is_peer_settled = true,
                        Record::Pinned => self.is_pinned = true,
                        Record::Close => self.has_peer_closed = true,
                        Record::Ping => self.owes_pong = true,
                        Record::Pong => self.awaits_pong = false,
                        _ => return Err(Violation("a record contradicts the stream")),
                    }
                }
            }
        }
        Ok(length)
    }

    /// Returns true if more than data and acknowledgements has arrived since the last call.
    pub fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// Returns the number of bytes that have arrived.
    pub fn received(&self) -> u64 {
        self.received
    }

    /// Returns true if all incoming data has arrived.
    pub fn has_peer_ended(&self) -> bool {
        self.has_peer_ended
    }

    /// Returns true if the peer keeps bytes that the reader has taken here.
    pub fn owes_ack(&self) -> bool {
        self.reported < self.received - self.unread && !self.has_peer_ended && !self.is_pinned
    }

    /// Returns true if [`Self::transmit`] would send an acknowledgement even without data.
    pub fn is_ack_due(&self) -> bool {
        self.received - self.unread >= self.ack_at && self.owes_ack()
    }

    /// Returns true if the acknowledgement of the peer's end waits for a tick. Usually it can travel with the own end.
    pub fn delays_end_ack(&self) -> bool {
        self.has_peer_ended && !self.has_ended && !self.is_end_ack_due
    }

    /// Lets time pass. An acknowledgement is due once it has waited for outgoing data from one tick to the next.
    pub fn tick(&mut self) {
        self.is_end_ack_due = self.has_peer_ended;
        if std::mem::replace(&mut self.received_at_tick, self.received) > self.reported {
            self.ack_at = 0;
        }
    }
}

/// Returns the oldest leg that the peer has not left.
fn unfinished<'a, T>(previous: &'a mut Option<Box<Leg<T>>>, current: &'a mut Option<Leg<T>>) -> Option<&'a mut Leg<T>> {
    previous.as_deref_mut().into_iter().chain(current).find(|leg| !leg.has_peer_moved)
}
