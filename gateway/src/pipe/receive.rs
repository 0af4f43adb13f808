//! Copies from a stream to a local connection. What the connection does not take at once waits in a backlog, so that the
//! tunnel never waits for a reader.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::Poll,
    time::Duration,
};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncWrite, AsyncWriteExt};

use crate::{
    flow::{backlog::Backlog, window::MAX_WINDOW},
    stream::Grants,
    transport::stream::ReceiveHalf,
    tunnel::Tunnel,
};

/// The most chunks that are read from a stream at once. A chunk is the payload of one packet.
const MAX_CHUNKS: usize = 32;
/// A stream whose reader takes nothing for this time is reported as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(3);

/// Copies until the stream has ended and the local connection has all its bytes.
pub(super) async fn run(
    receive: &mut ReceiveHalf,
    to: impl AsyncWrite + Unpin,
    grants: &mut Grants,
    tunnel: &Arc<Tunnel>,
) -> io::Result<()> {
    let chunks = std::array::from_fn(|_| Bytes::new());
    let mut delivery = Delivery { receive, to, grants, tunnel, chunks, has_ended: false };
    while !delivery.has_ended {
        let count = delivery.receive.read_chunks(&mut delivery.chunks).await?;
        delivery.on_read(count);
        if delivery.write_at_once(count.unwrap_or(0)).await? {
            // Few streams ever wait, and the others should not carry the state for it.
            Box::pin(delivery.wait_for_reader()).await?;
        }
    }
    delivery.to.shutdown().await
}

struct Delivery<'a, W> {
    receive: &'a mut ReceiveHalf,
    to: W,
    grants: &'a mut Grants,
    tunnel: &'a Arc<Tunnel>,
    /// What was read and is neither written nor in a backlog yet.
    chunks: [Bytes; MAX_CHUNKS],
    has_ended: bool,
}

impl<W: AsyncWrite + Unpin> Delivery<'_, W> {
    fn on_read(&mut self, count: Option<usize>) {
        if count.is_none() {
            self.has_ended = true;
            self.grants.on_end(self.tunnel);
        }
    }

    /// Writes as much of the first `count` chunks as the connection takes without waiting. Returns true if bytes are left.
    async fn write_at_once(&mut self, count: usize) -> io::Result<bool> {
        if count == 0 {
            return Ok(false);
        }
        let slices = self.chunks.each_ref().map(|chunk| IoSlice::new(chunk));
        let slices = slices.get(..count).unwrap_or(&slices);
        let polled = std::future::poll_fn(|cx| Poll::Ready(Pin::new(&mut self.to).poll_write_vectored(cx, slices)));
        let Poll::Ready(written) = polled.await else { return Ok(true) };
        let mut written = not_zero(written?)?;
        self.grants.on_consumed(self.tunnel, written);
        for chunk in self.chunks.iter_mut().take(count) {
            if written < chunk.len() {
                chunk.advance(written);
                return Ok(true);
            }
            written -= std::mem::take(chunk).len();
        }
        Ok(false)
    }

    /// Writes the chunks as the reader takes them, and meanwhile reads on as far as the peer has credit.
    async fn wait_for_reader(&mut self) -> io::Result<()> {
        let tunnel = self.tunnel;
        let mut backlog = Backlog::new(&tunnel.budget);
        self.move_chunks_to(&mut backlog)?;
        let mut stalled = None;
        let mut progress_at = tokio::time::Instant::now();
        while backlog.has_remaining() {
            // A peer without credits would send without end, so the transport has to hold it back.
            let reads_on = self.grants.limit_the_peer() && !self.has_ended;
            tokio::select! {
                biased;
                written = self.to.write_buf(&mut backlog) => {
                    self.grants.on_consumed(tunnel, not_zero(written?)?);
                    progress_at = tokio::time::Instant::now();
                    stalled = None;
                }
                () = tunnel.budget.evicted() => {
                    let reason = "the memory for slow readers is used up, and this stream has waited longest";
                    return Err(io::Error::new(io::ErrorKind::OutOfMemory, reason));
                }
                count = self.receive.read_chunks(&mut self.chunks), if reads_on => {
                    self.on_read(count?);
                    self.move_chunks_to(&mut backlog)?;
                }
                () = tokio::time::sleep_until(progress_at + STALLED_AFTER), if stalled.is_none() => {
                    stalled = Some(tunnel.count_stalled());
                }
            }
        }
        Ok(())
    }

    fn move_chunks_to(&mut self, backlog: &mut Backlog<'_>) -> io::Result<()> {
        self.chunks.iter_mut().for_each(|chunk| backlog.push(&std::mem::take(chunk)));
        if backlog.remaining() > MAX_WINDOW {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the peer sent more than it had credit for"));
        }
        Ok(())
    }
}

fn not_zero(written: usize) -> io::Result<usize> {
    if written == 0 { Err(io::ErrorKind::WriteZero.into()) } else { Ok(written) }
}
