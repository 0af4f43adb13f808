//! Copies bytes between a client and a server, and records the connection.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::{telemetry::Record, upstream::pool::Peer, worker::Worker};

/// Copies both ways until both sides have closed, and returns true, or until one fails. After each read and write,
/// `on_progress` gets its bytes: from the client, and to it.
pub(crate) async fn copy_counted<A, B>(client: &mut A, server: &mut B, mut on_progress: impl FnMut(u64, u64)) -> bool
where
    A: AsyncRead + AsyncWrite + Unpin,
    B: AsyncRead + AsyncWrite + Unpin,
{
    let mut client = CountingStream { stream: client, on_progress: &mut on_progress };
    tokio::io::copy_bidirectional(&mut client, server).await.is_ok()
}

/// Copies both ways and records that the connection was opened. That happens once the peer has sent its metadata, or at
/// the end at the latest, so that a connection is counted as opened and closed under the same labels. `set_labels` puts
/// the peer's labels into the record. Returns true if both sides closed without an error.
pub(crate) async fn copy_and_record<A, B>(
    worker: &Worker,
    record: &mut Record,
    peer: &Peer,
    set_labels: impl Fn(&mut Record),
    client: &mut A,
    server: &mut B,
) -> bool
where
    A: AsyncRead + AsyncWrite + Unpin,
    B: AsyncRead + AsyncWrite + Unpin,
{
    let open_once = |record: &mut Record, is_due: bool| {
        if is_due && record.opened.is_none() {
            set_labels(record);
            worker.telemetry.borrow_mut().record_opened(record);
        }
    };
    let on_progress = |received, sent| {
        open_once(record, peer.is_known());
        record.add_bytes(received, sent);
    };
    let is_complete = copy_counted(client, server, on_progress).await;
    open_once(record, true);
    is_complete
}

/// Tells of the bytes of a stream as they pass.
struct CountingStream<'a, S> {
    stream: &'a mut S,
    on_progress: &'a mut dyn FnMut(u64, u64),
}

impl<S: AsyncRead + Unpin> AsyncRead for CountingStream<'_, S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let polled = Pin::new(&mut *self.stream).poll_read(cx, buf);
        (self.on_progress)((buf.filled().len() - before) as u64, 0);
        polled
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CountingStream<'_, S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut *self.stream).poll_write(cx, buf);
        if let Poll::Ready(Ok(written)) = &polled {
            (self.on_progress)(0, *written as u64);
        }
        polled
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream).poll_shutdown(cx)
    }
}
