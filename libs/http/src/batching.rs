//! Moves the bytes of a busy connection in large pieces, and lets other connections take turns with it.
//!
//! With pieces of a few KiB, the system calls and the wake-ups of the next process cost more than the bytes themselves.

use std::{cell::Cell, pin::pin, task::Context};

use bytes::{Buf, BytesMut};

use crate::memory;

/// The most bytes of one read or write. The copies of a piece on its way through TLS still fit the cache of one core.
pub const PIECE_SIZE: usize = 128 << 10;
/// The bytes that a TLS session may hold encrypted and unsent: one piece, with the headers of its frames and records.
pub const TLS_SEND_BUFFER: usize = PIECE_SIZE + PIECE_SIZE / 4;
/// The bytes that one connection may move before the others of its thread get their turn.
pub(crate) const TURN_SIZE: usize = 2 * PIECE_SIZE;

/// The unused bytes at the start of a buffer whose content is copied into TLS records.
///
/// Large allocations begin at a page, and the payload of a record 5 bytes after one. glibc before 2.40 copies with an
/// instruction that is ten times slower on AMD's Zen 3 if the target is just ahead of the source within its page.
const PAGE_OFFSET: usize = 2048;

thread_local! {
    static READ_BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    static SPARE_BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Lends the thread's buffer of [`PIECE_SIZE`] bytes. Connections read into it, so a quiet one holds no buffer. While
/// the current budget is spent, it lends only [`memory::FLOOR`] bytes.
pub fn with_read_buffer<R>(read: impl FnOnce(&mut [u8]) -> R) -> R {
    let mut buffer = READ_BUFFER.take();
    buffer.resize(PAGE_OFFSET + PIECE_SIZE, 0);
    let (_, room) = buffer.split_at_mut(PAGE_OFFSET);
    let (room, _) = room.split_at_mut(if memory::is_spent() { memory::FLOOR } else { PIECE_SIZE });
    let result = read(room);
    READ_BUFFER.set(buffer);
    result
}

/// Returns an empty buffer with room for a piece, for a reader that keeps a large piece. A reader that has got only a few bytes
/// copies them, and calls [`return_spare_buffer`].
#[inline]
#[must_use]
pub fn take_spare_buffer() -> Vec<u8> {
    let mut buffer = SPARE_BUFFER.take();
    buffer.reserve_exact(PIECE_SIZE);
    buffer
}

/// Keeps a buffer for the next read of any connection of this thread, if it has room for a piece.
#[inline]
pub fn return_spare_buffer(mut buffer: Vec<u8>) {
    if buffer.capacity() >= PIECE_SIZE {
        buffer.clear();
        SPARE_BUFFER.set(buffer);
    }
}

/// Counts the bytes that a connection has moved since the others of its thread last had their turn.
#[derive(Debug, Default)]
pub struct Turn {
    bytes: usize,
}

impl Turn {
    /// Adds bytes. Returns true if the turn is over, and begins the next one; the caller then yields.
    #[inline]
    #[must_use]
    pub fn is_over_after(&mut self, bytes: usize) -> bool {
        self.bytes += bytes;
        let is_over = self.bytes >= TURN_SIZE;
        if is_over {
            self.bytes = 0;
        }
        is_over
    }
}

/// Returns an empty buffer with room for `capacity` bytes, which begins [`PAGE_OFFSET`] after its allocation.
pub(crate) fn offset_buffer(capacity: usize) -> BytesMut {
    let mut buffer = BytesMut::with_capacity(PAGE_OFFSET + capacity);
    buffer.resize(PAGE_OFFSET, 0);
    buffer.advance(PAGE_OFFSET);
    buffer
}

/// Wakes the task again once the runtime has looked at all sockets. The caller returns `Pending`.
///
/// A task that wakes itself would run up to 61 times before the runtime notices that a small request has arrived.
pub fn yield_turn(context: &mut Context<'_>) {
    let _ = pin!(tokio::task::yield_now()).poll(context);
}
