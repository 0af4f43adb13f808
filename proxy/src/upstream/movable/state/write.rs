//! The session's writes, which wait for the socket and for room in the window.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::io::AsyncWrite;

use super::{Phase, Role, State, lost};
use crate::upstream::movable::window::{MIN_WINDOW, MIN_WRITE};

/// Each time a stream keeps this much more, its driver looks for acknowledgements.
const ACK_LOOKUP_STEP: usize = 1 << 20;
/// The most bytes that wait for the next write. More would fill many packets anyway.
const MAX_HELD: usize = 16 << 10;

impl State {
    pub(crate) fn poll_write(&mut self, cx: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        // The first record of the leg travels with the first data.
        if self.has_sent() {
            ready!(self.poll_written(cx));
            ready!(self.poll_window(cx));
        }
        let mut length: usize = slices.iter().map(|slice| slice.len()).sum();
        if let Some(size) = self.window_size(length) {
            length = length.min(size.saturating_sub(self.stream.outstanding()).max(MIN_WRITE));
        }
        match self.phase {
            Phase::Open if !self.stream.has_ended() => self.write(slices, length),
            Phase::PeerLeft { has_written: false } => self.phase = Phase::PeerLeft { has_written: true },
            Phase::Open | Phase::PeerLeft { .. } => return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
            Phase::Failed => return Poll::Ready(Err(lost())),
        }
        Poll::Ready(Ok(length))
    }

    /// Returns the size of the window. `None`: the stream has none, or `more` bytes would not fill even the smallest.
    fn window_size(&self, more: usize) -> Option<usize> {
        let matters = self.stream.has_window() && self.stream.outstanding() + more >= MIN_WINDOW / 2;
        matters.then(|| self.window.size(self.stream.unacknowledged().start))
    }

    fn is_window_full(&self) -> bool {
        self.window_size(0).is_some_and(|size| self.stream.outstanding() >= size)
    }

    /// Waits until the stream can keep another write.
    fn poll_window(&mut self, cx: &Context<'_>) -> Poll<()> {
        self.awaits_window = self.is_window_full();
        if !self.awaits_window {
            return Poll::Ready(());
        }
        self.writer = Some(cx.waker().clone());
        // The driver asks for the acknowledgement, and reads it.
        self.driver.wake_by_ref();
        Poll::Pending
    }

    /// Accounts for the kept bytes, and wakes a write that can go on.
    pub(super) fn update_window(&mut self) {
        let account = if self.stream.has_window() { &mut self.window.account } else { &mut self.retention.account };
        account.set(self.stream.memory());
        self.awaits_window = self.awaits_window && self.is_window_full();
        if let Some(writer) = self.writer.take_if(|_| !self.awaits_window && self.stream.is_flushed()) {
            writer.wake();
        }
    }

    fn write(&mut self, slices: &[IoSlice<'_>], length: usize) {
        let is_first = !self.has_sent() && self.held.is_empty();
        self.held.reserve_exact(length);
        let mut left = length;
        for slice in slices {
            let taken = slice.get(..left).unwrap_or(slice);
            self.held.extend_from_slice(taken);
            left -= taken.len();
        }
        match self.role {
            // A client's first write ends its handshake, and its metadata follows at once.
            Role::Opening if is_first => {}
            // If nothing follows after all, the driver sends these bytes.
            _ if self.expects_more && self.held.len() <= MAX_HELD => self.driver.wake_by_ref(),
            _ => {
                self.send_held();
                self.transmit();
            }
        }
    }

    pub(super) fn has_sent(&self) -> bool {
        self.stream.unacknowledged().end > 0
    }

    pub(super) fn send_held(&mut self) {
        self.expects_more = false;
        let before = self.stream.memory();
        self.stream.send(std::mem::take(&mut self.held));
        if self.stream.memory() / ACK_LOOKUP_STEP > before / ACK_LOOKUP_STEP {
            self.driver.wake_by_ref();
        }
    }

    pub(crate) fn poll_flush(&mut self, cx: &Context<'_>) -> Poll<()> {
        // TLS flushes each step of its handshake. The next read or write sends it, or else the driver when it starts.
        if self.role == Role::Opening && !self.has_sent() {
            return Poll::Ready(());
        }
        if !self.expects_more {
            self.send_held();
        }
        self.poll_written(cx)
    }

    /// Waits until a socket has all sent bytes. As with TCP, only the next write or read reports a failure.
    fn poll_written(&mut self, cx: &Context<'_>) -> Poll<()> {
        if self.stream.is_flushed() {
            return Poll::Ready(());
        }
        self.transmit();
        if self.stream.is_flushed() || !self.is_open() {
            return Poll::Ready(());
        }
        self.writer = Some(cx.waker().clone());
        Poll::Pending
    }

    pub(crate) fn poll_shutdown(&mut self, cx: &Context<'_>) -> Poll<io::Result<()>> {
        self.send_held();
        self.stream.end();
        ready!(self.poll_written(cx));
        Poll::Ready(if self.phase == Phase::Failed { Err(lost()) } else { Ok(()) })
    }

    pub(super) fn write_legs(&mut self) -> io::Result<()> {
        let mut cx = Context::from_waker(&self.driver);
        self.stream.transmit(|leg, parts| match Pin::new(leg).poll_write_vectored(&mut cx, &parts.map(IoSlice::new)) {
            Poll::Ready(Ok(0)) => Err(io::ErrorKind::WriteZero.into()),
            Poll::Ready(written) => written,
            Poll::Pending => Ok(0),
        })
    }

    pub(super) fn transmit(&mut self) {
        if let Some(size) = self.window_size(0) {
            self.stream.request_ack_within(size);
        }
        if self.write_legs().is_err() {
            self.read_last_bytes();
            self.lose_leg();
        }
        if !self.stream.has_window()
            && let Some(limit) = self.retention.limit(self.stream.memory(), self.stream.unacknowledged())
        {
            self.stream.forget_beyond(limit);
        }
        self.update_window();
    }
}
