//! How far one leg has been read and written.

use super::{
    record::{Decoder, Record},
    send_buffer::Chunk,
};

/// Data up to this size, such as the end of TLS, is copied among the records, so that those behind it share its write.
const MAX_COPIED: usize = 32;

pub(super) struct Leg<T> {
    pub(super) io: T,
    pub(super) number: u64,
    pub(super) decoder: Decoder,
    /// The offset of the next byte of data that arrives. `None` until the peer's first record.
    pub(super) offset: Option<u64>,
    pub(super) has_peer_moved: bool,
    pub(super) has_sent_end: bool,
    pub(super) has_sent_end_ack: bool,
    /// Records that are written before `payload`.
    head: Vec<u8>,
    payload: Option<Chunk>,
    /// Records that are written after `payload`.
    tail: Vec<u8>,
    /// The written bytes of `head` and `payload`.
    written: usize,
}

impl<T> Leg<T> {
    /// Returns a leg whose outgoing data begins at `offset`.
    pub(super) fn new(io: T, number: u64, offset: u64) -> Self {
        Self {
            io,
            number,
            decoder: Decoder::default(),
            offset: None,
            has_peer_moved: false,
            has_sent_end: false,
            has_sent_end_ack: false,
            head: Record::Start(offset).encode().to_vec(),
            payload: None,
            tail: Vec::new(),
            written: 0,
        }
    }

    pub(super) fn is_flushed(&self) -> bool {
        self.head.is_empty()
    }

    /// Returns true if further records can join the next write. A leg that is stuck collects only a few.
    pub(super) fn has_room(&self) -> bool {
        const MAX_HEAD: usize = 32;
        self.payload.is_none() && self.head.len() < MAX_HEAD
    }

    pub(super) fn queue(&mut self, record: Record) {
        let records = if self.payload.is_some() { &mut self.tail } else { &mut self.head };
        records.extend_from_slice(&record.encode());
    }

    /// Queues data. The leg must have no other payload.
    pub(super) fn queue_data(&mut self, chunk: Chunk) {
        self.queue(Record::Data(chunk.len() as u64));
        if chunk.len() <= MAX_COPIED {
            self.head.extend_from_slice(&chunk);
        } else {
            self.payload = Some(chunk);
        }
    }

    /// Writes what is queued. Returns false if some of it has to wait.
    pub(super) fn flush<E>(
        &mut self,
        write: &mut impl FnMut(&mut T, [&[u8]; 2]) -> Result<usize, E>,
    ) -> Result<bool, E> {
        while !self.is_flushed() {
            let head = self.head.get(self.written..).unwrap_or_default();
            let from = self.written.saturating_sub(self.head.len());
            let payload = self.payload.as_ref().and_then(|chunk| chunk.get(from..)).unwrap_or_default();
            match write(&mut self.io, [head, payload])? {
                0 => return Ok(false),
                written if written < head.len() + payload.len() => self.written += written,
                _ => {
                    self.written = 0;
                    self.payload = None;
                    self.head.clear();
                    self.head.append(&mut self.tail);
                }
            }
        }
        Ok(true)
    }
}
