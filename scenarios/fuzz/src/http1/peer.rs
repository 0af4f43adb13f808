//! The other end of a connection, in memory: it sends the input of the fuzzer, and discards what it receives.

use std::{
    io,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use bytes::Bytes;
use isthmus_http::Transport;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A message that a parser has read to its end.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Message {
    /// The method of a request, or the status of a response.
    pub(super) start: String,
    pub(super) body: Bytes,
}

/// A client that sends requests and keeps its connection open, or a server that responds and closes it.
pub(super) struct Peer {
    unsent: Bytes,
    piece_size: usize,
    is_server: bool,
    has_received: bool,
}

impl Peer {
    /// Each read gets at most `piece_size` bytes.
    pub(super) fn new(input: &Bytes, piece_size: usize) -> Self {
        Self { unsent: input.clone(), piece_size, is_server: input.starts_with(b"HTTP/"), has_received: false }
    }

    pub(super) fn is_server(&self) -> bool {
        self.is_server
    }
}

impl AsyncRead for Peer {
    fn poll_read(mut self: Pin<&mut Self>, _: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let is_silent = if self.is_server { !self.has_received } else { self.unsent.is_empty() };
        if is_silent {
            return Poll::Pending;
        }
        let length = self.unsent.len().min(self.piece_size).min(buffer.remaining());
        buffer.put_slice(&self.unsent.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Peer {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.has_received = true;
        // The same task reads, and a server has its response ready now.
        context.waker().wake_by_ref();
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl Transport for Peer {
    fn reset(&self) {}

    fn set_reset_on_close(&self, _: bool) {}

    fn take_error(&self) -> Option<io::Error> {
        None
    }

    fn is_closed_by_peer(&self) -> bool {
        false
    }
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Polls a future until it is complete, or waits for something that will not happen.
pub(super) fn run_until_stalled(future: impl Future) {
    let woken = Arc::new(Woken(AtomicBool::new(true)));
    let waker = Waker::from(Arc::clone(&woken));
    let mut future = pin!(future);
    while woken.0.swap(false, Ordering::Relaxed) {
        if future.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
            return;
        }
    }
}
