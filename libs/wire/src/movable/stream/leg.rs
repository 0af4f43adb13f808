//! How far one leg has been read and written.

use super::{
    record::{Decoder, Record},
    send_buffer::Chunk,
};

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
    /// The written bytes of `head`, `payload` and `tail`.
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
        self.payload = Some(chunk);
    }

    /// Writes what is queued. Returns false if some of it has to wait.
    pub(super) fn flush<E>(
        &mut self,
        write: &mut impl FnMut(&mut T, [&[u8]; 3]) -> Result<usize, E>,
    ) -> Result<bool, E> {
        while !self.is_flushed() {
            let payload = self.payload.as_deref().map(Vec::as_slice).unwrap_or_default();
            let parts = [self.head.as_slice(), payload, self.tail.as_slice()];
            let length: usize = parts.iter().map(|part| part.len()).sum();
            match write(&mut self.io, skip(parts, self.written))? {
                0 => return Ok(false),
                written if self.written + written < length => self.written += written,
                _ => {
                    self.written = 0;
                    self.payload = None;
                    self.head.clear();
                    self.tail.clear();
                }
            }
        }
        Ok(true)
    }
}

/// Leaves out the first `count` bytes of consecutive parts.
fn skip(parts: [&[u8]; 3], mut count: usize) -> [&[u8]; 3] {
    parts.map(|part| {
        let rest = part.get(count..).unwrap_or_default();
        count = count.saturating_sub(part.len());
        rest
    })
}
