//! The records on a leg: one byte for the kind, and a number in seven bytes, big-endian. Only data has a payload.

use std::ops::Range;

/// The first byte of each leg. No TLS record begins with it.
pub const FIRST_BYTE: u8 = 0xB0;
const LENGTH: usize = 8;
const NUMBER_BITS: u32 = 56;

/// The peer has broken the protocol, so the stream must be reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Violation(pub &'static str);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Record {
    /// The data on this leg begins at this offset of the stream. It comes again as the answer to [`Self::Resend`].
    Start(u64),
    /// So many bytes of data follow.
    Data(u64),
    /// The sender has received so many bytes of the stream.
    Ack(u64),
    /// The sender has no more data. The leg stays open for acknowledgements.
    End,
    /// The sender has received all data and its end.
    EndAck,
    /// The sender goes on on the next leg.
    Moved,
    /// The sender has read the previous leg to its end.
    Settled,
    /// The stream will never move, so it needs no acknowledgements.
    Pinned,
    /// The sender has left the stream for good.
    Close,
    /// The sender wants a sign of life.
    Ping,
    Pong,
    /// The server agrees to version 2. Only that version has this and the following records.
    Version2,
    /// The sender wants an acknowledgement as soon as the reader has the data before this record.
    AckRequest,
    /// The sender waits so many seconds for a repair.
    OutageTimeout(u64),
    /// The sender has skipped the data from this offset on, and wants it again.
    Resend(u64),
}

impl Record {
    #[inline]
    pub(super) fn encode(self) -> [u8; LENGTH] {
        let (kind, number) = match self {
            Self::Start(offset) => (0, offset),
            Self::Data(length) => (1, length),
            Self::Ack(received) => (2, received),
            Self::End => (3, 0),
            Self::EndAck => (4, 0),
            Self::Moved => (5, 0),
            Self::Settled => (6, 0),
            Self::Pinned => (7, 0),
            Self::Close => (8, 0),
            Self::Ping => (9, 0),
            Self::Pong => (10, 0),
            Self::Version2 => (11, 0),
            Self::AckRequest => (12, 0),
            Self::OutageTimeout(seconds) => (13, seconds),
            Self::Resend(offset) => (14, offset),
        };
        ((u64::from(FIRST_BYTE + kind) << NUMBER_BITS) | number).to_be_bytes()
    }

    #[inline]
    fn decode(word: u64) -> Result<Self, Violation> {
        let number = word & ((1 << NUMBER_BITS) - 1);
        Ok(match (word >> NUMBER_BITS).wrapping_sub(FIRST_BYTE.into()) {
            0 => Self::Start(number),
            1 => Self::Data(number),
            2 => Self::Ack(number),
            3 => Self::End,
            4 => Self::EndAck,
            5 => Self::Moved,
            6 => Self::Settled,
            7 => Self::Pinned,
            8 => Self::Close,
            9 => Self::Ping,
            10 => Self::Pong,
            11 => Self::Version2,
            12 => Self::AckRequest,
            13 => Self::OutageTimeout(number),
            14 => Self::Resend(number),
            _ => return Err(Violation("a record is of an unknown kind")),
        })
    }
}

pub(super) enum Item {
    Record(Record),
    /// The place of some data in the input.
    Payload(Range<usize>),
}

/// Reads the records of one leg, however its bytes are divided.
#[derive(Default)]
pub(super) struct Decoder {
    word: u64,
    filled: usize,
    payload_left: u64,
}

impl Decoder {
    /// Returns the item at `at`, and advances `at`. `None`: the input is used up.
    #[inline]
    pub(super) fn next(&mut self, input: &[u8], at: &mut usize) -> Result<Option<Item>, Violation> {
        while let Some(rest @ [byte, ..]) = input.get(*at..) {
            if self.payload_left > 0 {
                let length = self.payload_left.min(rest.len() as u64);
                let start = *at;
                self.payload_left -= length;
                *at += length as usize;
                return Ok(Some(Item::Payload(start..*at)));
            }
            let (word, taken) = match rest.first_chunk::<LENGTH>() {
                Some(whole) if self.filled == 0 => (u64::from_be_bytes(*whole), LENGTH),
                _ => ((self.word << 8) | u64::from(*byte), 1),
            };
            *at += taken;
            self.word = word;
            self.filled = (self.filled + taken) % LENGTH;
            if self.filled == 0 {
                let record = Record::decode(word)?;
                if let Record::Data(length) = record {
                    self.payload_left = length;
                }
                return Ok(Some(Item::Record(record)));
            }
        }
        Ok(None)
    }
}
