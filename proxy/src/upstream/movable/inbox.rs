//! The data that the driver has read ahead of the session, to reach the records behind it.

use std::collections::VecDeque;

use isthmus_http::memory;
use tokio::io::ReadBuf;

use super::{
    account::{Account, Total, UNCHARGED},
    window::FLOOR,
};

/// The driver always reads this far ahead, and further only while the stream waits for an acknowledgement.
pub(super) const READ_SIZE: usize = 4 << 10;
/// The most that all streams of a workload read ahead beyond their floors.
const MAX_OF_WORKLOAD: usize = 24 << 20;

pub(super) struct Inbox {
    chunks: VecDeque<Vec<u8>>,
    length: usize,
    account: Account,
}

impl Inbox {
    pub(super) fn new(total: Total) -> Self {
        Self { chunks: VecDeque::new(), length: 0, account: Account::new(total, FLOOR) }
    }

    pub(super) fn len(&self) -> usize {
        self.length
    }

    pub(super) fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// Returns the bytes that the peer must go on counting against its window. The first few are exempt, so that a session
    /// ticket which nobody reads does not stay in the peer's memory.
    pub(super) fn unread(&self) -> usize {
        self.length.saturating_sub(2 * READ_SIZE)
    }

    /// Returns true if the workload has no memory for more.
    pub(super) fn is_full(&self) -> bool {
        let own = self.account.own();
        let exceeds_workload = own > 0 && own + self.account.of_others() >= MAX_OF_WORKLOAD;
        exceeds_workload || (self.length > UNCHARGED && memory::is_tight())
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        match self.chunks.back_mut() {
            _ if bytes.is_empty() => return,
            // Data that trickles in would otherwise cost many times its size.
            Some(last) if last.len() + bytes.len() <= READ_SIZE => last.extend_from_slice(bytes),
            _ => self.chunks.push_back(bytes.to_vec()),
        }
        self.length += bytes.len();
        self.account.set(self.length);
    }

    /// Moves some of the oldest bytes to the session.
    pub(super) fn read(&mut self, to: &mut ReadBuf<'_>) {
        let Some(mut chunk) = self.chunks.pop_front() else { return };
        if chunk.len() > to.remaining() {
            self.chunks.push_front(chunk.split_off(to.remaining()));
        }
        to.put_slice(&chunk);
        self.length -= chunk.len();
        self.account.set(self.length);
        if self.is_empty() {
            self.chunks = VecDeque::new();
        }
    }
}
