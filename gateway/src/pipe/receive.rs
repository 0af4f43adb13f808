//! Copies from a stream to a local connection. What the connection does not take at once waits in a backlog, so that the
//! tunnel never waits for a reader.

use std::{
    future::poll_fn,
    io::{self, IoSlice},
    ops::Range,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf, Bytes};
use tokio::{
    io::{AsyncWrite, AsyncWriteExt},
    time::{Instant, timeout_at},
};

use crate::{
    flow::{backlog::Backlog, window::MAX_WINDOW},
    stream::Grants,
    transport::stream::ReceiveHalf,
    tunnel::Tunnel,
};

/// The chunks that are read from a stream at once: few at first, and more once those were not enough. A chunk is the payload
/// of one packet.
const FEW_CHUNKS: usize = 4;
const MANY_CHUNKS: usize = 96;
/// For this time the bytes of a reader that is behind stay where they have arrived. Most readers catch up by then, which
/// saves copying their bytes into a backlog.
const CATCH_UP_TIME: Duration = Duration::from_millis(50);
/// A stream whose reader takes nothing for this time is reported as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(3);

/// Copies until the stream has ended and the local connection has all its bytes.
pub(super) async fn run(
    receive: &mut ReceiveHalf,
    to: impl AsyncWrite + Unpin,
    grants: &mut Grants,
    tunnel: &Arc<Tunnel>,
) -> io::Result<()> {
    let chunks = vec![Bytes::new(); FEW_CHUNKS];
    let mut delivery = Delivery { receive, to, grants, tunnel, chunks, unwritten: 0..0, has_ended: false };
    let mut behind_since = None;
    while !delivery.has_ended {
        let count = delivery.receive.read_chunks(&mut delivery.chunks).await?;
        let has_read_all = count != Some(delivery.chunks.len());
        delivery.on_read(count);
        let at_once = poll_fn(|cx| Poll::Ready(delivery.poll_write(cx))).await?;
        if at_once.is_pending() {
            let deadline = *behind_since.get_or_insert_with(Instant::now) + CATCH_UP_TIME;
            // Few streams ever wait, and the others should not carry the state for it.
            Box::pin(delivery.wait_for_reader(deadline)).await?;
        }
        // If the reader has not kept this stream waiting, nothing is left in the transport.
        if has_read_all && at_once.is_ready() {
            behind_since = None;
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
    chunks: Vec<Bytes>,
    /// The chunks that have bytes.
    unwritten: Range<usize>,
    has_ended: bool,
}

impl<W: AsyncWrite + Unpin> Delivery<'_, W> {
    fn on_read(&mut self, count: Option<usize>) {
        self.unwritten = 0..count.unwrap_or(0);
        if count.is_none() {
            self.has_ended = true;
            self.grants.confirm_end();
        }
        if count == Some(FEW_CHUNKS) {
            self.chunks.resize(MANY_CHUNKS, Bytes::new());
        }
    }

    /// Writes the chunks.
    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(chunks @ [_, ..]) = self.chunks.get_mut(self.unwritten.clone()) {
            let to = Pin::new(&mut self.to);
            let written = match &*chunks {
                [chunk] => to.poll_write(cx, chunk),
                _ => to.poll_write_vectored(cx, &chunks.iter().map(|chunk| IoSlice::new(chunk)).collect::<Vec<_>>()),
            };
            let mut written = not_zero(ready!(written)?)?;
            self.grants.on_consumed(self.tunnel, written);
            for chunk in chunks {
                if written < chunk.len() {
                    chunk.advance(written);
                    break;
                }
                written -= std::mem::take(chunk).len();
                self.unwritten.start += 1;
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Writes the chunks as the reader takes them. From `deadline` on it also reads on, as far as the peer has credit.
    async fn wait_for_reader(&mut self, deadline: Instant) -> io::Result<()> {
        // A timeout lets a write pass that is ready, so a slow reader would never meet one that has already expired.
        if Instant::now() < deadline
            && let Ok(written) = timeout_at(deadline, poll_fn(|cx| self.poll_write(cx))).await
        {
            return written;
        }
        let tunnel = self.tunnel;
        let mut backlog = Backlog::new(&tunnel.budget);
        self.move_chunks_to(&mut backlog)?;
        let mut stalled = None;
        let mut progress_at = Instant::now();
        while backlog.has_remaining() {
            // A peer without credits would send without end, so the transport has to hold it back.
            let reads_on = self.grants.limit_the_peer() && !self.has_ended;
            tokio::select! {
                biased;
                written = self.to.write_buf(&mut backlog) => {
                    self.grants.on_consumed(tunnel, not_zero(written?)?);
                    progress_at = Instant::now();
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
        let unwritten = self.chunks.get_mut(std::mem::take(&mut self.unwritten)).unwrap_or_default();
        unwritten.iter_mut().for_each(|chunk| backlog.push(&std::mem::take(chunk)));
        if backlog.remaining() > MAX_WINDOW {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the peer sent more than it had credit for"));
        }
        Ok(())
    }
}

fn not_zero(written: usize) -> io::Result<usize> {
    if written == 0 { Err(io::ErrorKind::WriteZero.into()) } else { Ok(written) }
}
