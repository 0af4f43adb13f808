//! The bytes that the peer has not acknowledged, in the chunks in which they were written.

use std::{collections::VecDeque, rc::Rc};

/// The memory that a chunk takes besides its bytes.
const CHUNK_COST: usize = 64;

/// A leg that is in the middle of a chunk shares it, so the buffer can let go of it at any time.
pub(super) type Chunk = Rc<Vec<u8>>;

#[derive(Default)]
pub(super) struct SendBuffer {
    chunks: VecDeque<Chunk>,
    /// The number of chunks that a leg has taken. Only these are ever dropped.
    taken: usize,
    /// The offset of the first chunk.
    pub(super) oldest: u64,
    /// The offset of the first chunk that no leg has taken.
    pub(super) next: u64,
    pub(super) end: u64,
    pub(super) acknowledged: u64,
}

impl SendBuffer {
    #[inline]
    pub(super) fn memory(&self) -> usize {
        (self.end - self.oldest) as usize + self.chunks.len() * CHUNK_COST
    }

    #[inline]
    pub(super) fn push(&mut self, bytes: Vec<u8>) {
        self.end += bytes.len() as u64;
        self.chunks.push_back(Rc::new(bytes));
    }

    #[inline]
    pub(super) fn take(&mut self) -> Option<Chunk> {
        let chunk = Rc::clone(self.chunks.get(self.taken)?);
        self.taken += 1;
        self.next += chunk.len() as u64;
        // After a repair, an acknowledgement can be ahead of the leg.
        if self.next <= self.acknowledged {
            self.acknowledge(self.acknowledged);
        }
        Some(chunk)
    }

    #[inline]
    pub(super) fn acknowledge(&mut self, received: u64) {
        self.acknowledged = self.acknowledged.max(received);
        let limit = self.acknowledged.min(self.next);
        while self.chunks.front().is_some_and(|chunk| self.oldest + chunk.len() as u64 <= limit) {
            self.drop_oldest();
        }
    }

    pub(super) fn forget_beyond(&mut self, memory: usize) {
        while self.taken > 0 && self.memory() > memory {
            self.drop_oldest();
        }
    }

    /// Returns true if it has all that a peer lacks which has received so many bytes.
    pub(super) fn covers(&self, received: u64) -> bool {
        (self.oldest..=self.end).contains(&received.max(self.acknowledged))
    }

    /// Begins again with the chunk that has the first byte that the peer lacks.
    pub(super) fn rewind(&mut self, received: u64) {
        self.acknowledge(received);
        self.taken = 0;
        self.next = self.oldest;
    }

    #[inline]
    fn drop_oldest(&mut self) {
        /// Room for so many chunks stays, so that an exchange of small messages does not allocate it each time.
        const SPARE: usize = 8;
        let Some(chunk) = self.chunks.pop_front() else { return };
        self.oldest += chunk.len() as u64;
        self.taken -= 1;
        if self.chunks.is_empty() && self.chunks.capacity() > SPARE {
            self.chunks = VecDeque::new();
        }
    }
}
