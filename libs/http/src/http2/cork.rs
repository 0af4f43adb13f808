//! Joins the frames that `h2` writes during one poll of its connection.
//!
//! `h2` writes and flushes each data frame by itself, which costs a system call and a TLS record for every message, and for
//! every 16 KiB. Nothing waits here longer than the poll takes.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Buf, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::{
    batching::{PIECE_SIZE, offset_buffer},
    memory::{self, Charge},
};

/// The largest frame that peers take unless they allow more, with its header.
const FRAME_SIZE: usize = (16 << 10) + 9;
/// The first size of the buffer. It holds the frames of some small messages.
const SMALL_BUFFER: usize = 4 << 10;
/// The writes that [`Corked::admit_next_write`] lets pass until the peer reads again. Each side has one change of its
/// settings on the way at most, and a call may come when it is not needed any more.
const MAX_ADMITTED: u8 = 3;

/// A transport whose writes are collected during [`Corked::collect`]. Clones share the transport: one is for `h2`, and
/// one for the task that polls its connection.
#[derive(Debug)]
pub struct Corked<T>(Arc<Mutex<Shared<T>>>);

#[derive(Debug)]
struct Shared<T> {
    transport: T,
    is_corked: bool,
    unsent: BytesMut,
    charge: Charge,
    admits_next_write: bool,
    /// The writes that were taken although the transport was blocked.
    admitted: u8,
    /// True if `h2` has asked for a flush that is not complete yet.
    owes_flush: bool,
    /// The error of a write that `h2` took for done. It gets the error with its next call.
    failure: Option<io::Error>,
}

impl<T> Clone for Corked<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T: AsyncWrite + Unpin> Corked<T> {
    /// Wraps a transport.
    pub fn new(transport: T) -> Self {
        let shared = Shared {
            transport,
            is_corked: false,
            unsent: BytesMut::new(),
            charge: Charge::new(0),
            admits_next_write: false,
            admitted: 0,
            owes_flush: false,
            failure: None,
        };
        Self(Arc::new(Mutex::new(shared)))
    }

    /// Runs `poll`, and then sends what it has written. If the transport does not take all of that, the task is woken
    /// later, and must call this again.
    pub fn collect<R>(&self, context: &mut Context<'_>, poll: impl FnOnce(&mut Context<'_>) -> R) -> R {
        self.0.lock().is_corked = true;
        let polled = poll(context);
        let mut shared = self.0.lock();
        shared.is_corked = false;
        if shared.owes_flush
            && let Poll::Ready(Err(error)) = shared.poll_flush(context)
        {
            shared.failure = Some(error);
            context.waker().wake_by_ref();
        }
        let held = shared.unsent.capacity();
        shared.charge.set(held);
        polled
    }

    /// Takes the next write even if the transport is blocked. `h2` reads nothing while its settings, or its acknowledgement
    /// of the peer's, wait behind a data frame. If that happened at both ends at once, neither would ever read again.
    pub(super) fn admit_next_write(&self) {
        self.0.lock().admits_next_write = true;
    }
}

impl<T> Shared<T> {
    /// Lets the buffer grow in few steps, because each step copies all that it holds.
    fn make_room(&mut self, length: usize) {
        let needed = self.unsent.len() + length;
        if needed <= self.unsent.capacity() || memory::is_spent() {
            return;
        }
        if needed >= FRAME_SIZE / 2 {
            let mut larger = offset_buffer(needed.max(PIECE_SIZE + FRAME_SIZE));
            larger.extend_from_slice(&self.unsent);
            self.unsent = larger;
        } else if self.unsent.is_empty() {
            self.unsent = BytesMut::with_capacity(needed.max(SMALL_BUFFER));
        }
    }

    fn check(&mut self) -> io::Result<()> {
        self.failure.take().map_or(Ok(()), Err)
    }
}

impl<T: AsyncWrite + Unpin> Shared<T> {
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            let written = ready!(Pin::new(&mut self.transport).poll_write(context, &self.unsent))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.unsent.advance(written);
        }
        // An idle connection keeps no buffer.
        self.unsent = BytesMut::new();
        Poll::Ready(Ok(()))
    }

    /// Completes when the buffer may take another frame.
    fn poll_room(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = if (self.owes_flush || !self.unsent.is_empty()) && memory::is_spent() {
            // The flush keeps frames from piling up in the TLS session instead.
            self.poll_flush(context)
        } else if self.unsent.len() >= PIECE_SIZE {
            self.poll_send(context)
        } else {
            Poll::Ready(Ok(()))
        };
        let is_admitted = std::mem::take(&mut self.admits_next_write) && self.admitted < MAX_ADMITTED;
        if polled.is_ready() {
            self.admitted = 0;
        } else if is_admitted {
            self.admitted += 1;
            return Poll::Ready(Ok(()));
        }
        polled
    }

    fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = match ready!(self.poll_send(context)) {
            Ok(()) => ready!(Pin::new(&mut self.transport).poll_flush(context)),
            Err(error) => Err(error),
        };
        self.owes_flush = false;
        Poll::Ready(result)
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Corked<T> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut shared = self.0.lock();
        let before = to.filled().len();
        let polled = Pin::new(&mut shared.transport).poll_read(cx, to)?;
        // What the peer sent before the break comes first. It may be a response, or the reason of the end.
        if to.filled().len() == before {
            shared.check()?;
        }
        polled.map(Ok)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Corked<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let shared = &mut *self.0.lock();
        shared.check()?;
        ready!(shared.poll_room(cx))?;
        let length = slices.iter().map(|slice| slice.len()).sum();
        shared.make_room(length);
        slices.iter().for_each(|slice| shared.unsent.extend_from_slice(slice));
        Poll::Ready(Ok(length))
    }

    /// `h2` then passes the data of a frame as it is, and does not copy it first.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut shared = self.0.lock();
        shared.check()?;
        shared.owes_flush = true;
        if shared.is_corked { Poll::Ready(Ok(())) } else { shared.poll_flush(cx) }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut shared = self.0.lock();
        shared.check()?;
        // The connection ends after this poll, so nobody would complete a flush later.
        ready!(shared.poll_flush(cx))?;
        Pin::new(&mut shared.transport).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    fn write_frame<T: AsyncWrite + Unpin>(to: &mut Corked<T>, context: &mut Context<'_>, frame: &[u8]) {
        assert!(Pin::new(&mut *to).poll_write(context, frame).is_ready());
        assert!(Pin::new(to).poll_flush(context).is_ready());
    }

    #[test]
    fn the_frames_of_one_poll_leave_together_at_its_end() {
        let corked = Corked::new(Vec::new());
        let mut writer = corked.clone();
        corked.collect(&mut Context::from_waker(Waker::noop()), |context| {
            write_frame(&mut writer, context, b"one");
            write_frame(&mut writer, context, b"two");
            assert!(corked.0.lock().transport.is_empty());
        });
        let shared = corked.0.lock();
        assert_eq!(shared.transport, b"onetwo");
        assert_eq!(shared.unsent.capacity(), 0);
    }

    #[test]
    fn a_peer_that_does_not_read_stops_the_writer() {
        let (near, _far) = tokio::io::duplex(16);
        let corked = Corked::new(near);
        let mut writer = corked.clone();
        corked.collect(&mut Context::from_waker(Waker::noop()), |context| {
            write_frame(&mut writer, context, &vec![0; PIECE_SIZE]);
            assert!(Pin::new(&mut writer).poll_write(context, b"more").is_pending());
        });
    }

    #[test]
    fn beyond_the_budget_one_frame_waits_and_a_few_more_for_the_sake_of_settings() {
        let budget = memory::Budget::new(0);
        memory::within(&budget, || {
            let (near, _far) = tokio::io::duplex(16);
            let corked = Corked::new(near);
            let mut writer = corked.clone();
            corked.collect(&mut Context::from_waker(Waker::noop()), |context| {
                write_frame(&mut writer, context, &[0; 100]);
                for number in 0..=MAX_ADMITTED {
                    assert!(Pin::new(&mut writer).poll_write(context, b"more").is_pending());
                    corked.admit_next_write();
                    assert_eq!(Pin::new(&mut writer).poll_write(context, b"more").is_ready(), number < MAX_ADMITTED);
                }
            });
            assert!((96..1000).contains(&budget.used()));
        });
        assert_eq!(budget.used(), 0);
    }

    #[tokio::test]
    async fn a_write_that_fails_after_the_poll_fails_the_read_behind_the_last_bytes() {
        let (near, mut far) = tokio::io::duplex(16);
        far.write_all(b"go away").await.unwrap();
        drop(far);
        let corked = Corked::new(near);
        let mut connection = corked.clone();
        corked.collect(&mut Context::from_waker(Waker::noop()), |context| write_frame(&mut connection, context, b"x"));
        let mut received = Vec::new();
        assert_eq!(connection.read_to_end(&mut received).await.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
        assert_eq!(received, b"go away");
    }
}
