//! Turns the reset of a proxy into the orderly end of a movable stream.
//!
//! The other proxy takes a reset for the loss of the way, and waits for a repair. So the end of a proxy must reach it as an
//! orderly end, and the missing end of TLS then tells it of the break.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::atomic::{AtomicBool, Ordering},
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::send::Source;

/// One half of a connection with a proxy. After a break it has nothing more to read, and discards what is written.
pub(super) struct ProxyHalf<'a, H> {
    pub(super) half: H,
    /// Learns of the break. `None`: the stream is not movable, so errors stay errors.
    pub(super) has_broken: Option<&'a AtomicBool>,
}

impl<H> ProxyHalf<'_, H> {
    fn or_on_break<T>(&self, polled: Poll<io::Result<T>>, instead: impl FnOnce() -> T) -> Poll<io::Result<T>> {
        match (polled, self.has_broken) {
            (Poll::Ready(Err(_)), Some(has_broken)) => {
                has_broken.store(true, Ordering::Relaxed);
                Poll::Ready(Ok(instead()))
            }
            (polled, _) => polled,
        }
    }
}

impl<H: AsyncRead + Unpin> AsyncRead for ProxyHalf<'_, H> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.half).poll_read(cx, to);
        self.or_on_break(polled, || ())
    }
}

impl<H: Source> Source for ProxyHalf<'_, H> {
    fn reset(&mut self) -> impl Future<Output = ()> + Send {
        self.half.reset()
    }
}

impl<H: AsyncWrite + Unpin> AsyncWrite for ProxyHalf<'_, H> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.half).poll_write(cx, bytes);
        self.or_on_break(polled, || bytes.len())
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.half).poll_write_vectored(cx, slices);
        self.or_on_break(polled, || slices.iter().map(|slice| slice.len()).sum())
    }

    fn is_write_vectored(&self) -> bool {
        self.half.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.half).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.half).poll_shutdown(cx);
        self.or_on_break(polled, || ())
    }
}
