//! Copies from a local connection into a stream, as far as the stream has credit.

use std::{
    future::poll_fn,
    io,
    pin::pin,
    task::{Context, Poll},
};

use bytes::{BufMut, Bytes};
use isthmus_http::batching::{PIECE_SIZE, Turn, return_spare_buffer, take_spare_buffer};
use tokio::{
    io::{AsyncRead, AsyncReadExt, DuplexStream, Interest},
    net::tcp,
};

use crate::{flow::credits::SendCredit, transfers::Meter, transport::stream::SendHalf, tunnel::Tunnel};

/// The reading half of a local connection.
pub(super) trait Source: AsyncRead + Unpin {
    /// Ends when the connection is reset, without reading from it.
    fn reset(&mut self) -> impl Future<Output = ()> + Send;
}

impl Source for tcp::ReadHalf<'_> {
    async fn reset(&mut self) {
        let _ = self.ready(Interest::ERROR).await;
    }
}

impl Source for tokio::io::ReadHalf<DuplexStream> {
    async fn reset(&mut self) {
        std::future::pending().await
    }
}

/// Copies until the local connection has ended and the peer has received everything.
pub(super) async fn run(
    mut from: impl Source,
    send: &mut SendHalf,
    credit: Option<&SendCredit>,
    tunnel: &Tunnel,
    meter: &Meter,
) -> io::Result<()> {
    let mut turn = Turn::default();
    loop {
        if let Some(credit) = credit.filter(|credit| credit.available() == 0) {
            tokio::select! {
                () = credit.granted() => {}
                () = from.reset() => return Err(io::ErrorKind::ConnectionReset.into()),
                _ = send.stopped() => return Err(stopped()),
            }
        }
        let allowed = || credit.map_or(usize::MAX, SendCredit::available);
        let piece = tokio::select! {
            biased;
            piece = poll_fn(|context| poll_piece(context, &mut from, allowed())) => piece?,
            _ = send.stopped() => return Err(stopped()),
        };
        if piece.is_empty() {
            return finish(send, credit, tunnel).await;
        }
        tunnel.traffic.add_sent(piece.len());
        meter.add_sent(piece.len());
        if let Some(credit) = credit {
            credit.spend(piece.len());
        }
        let is_turn_over = turn.is_over_after(piece.len());
        send.write(piece).await?;
        if is_turn_over {
            tokio::task::yield_now().await;
        }
    }
}

/// Reads up to `allowed` bytes, or none at the orderly end.
fn poll_piece(context: &mut Context<'_>, from: &mut impl Source, allowed: usize) -> Poll<io::Result<Bytes>> {
    let mut buffer = take_spare_buffer();
    let polled = pin!(from.read_buf(&mut (&mut buffer).limit(allowed))).poll(context);
    if buffer.len() >= PIECE_SIZE / 2 {
        return Poll::Ready(Ok(buffer.into()));
    }
    // The bytes stay until the peer has acknowledged them, and a few must not keep a large buffer so long.
    let piece = Bytes::copy_from_slice(&buffer);
    return_spare_buffer(buffer);
    polled.map_ok(|_| piece)
}

/// Ends this direction, and waits until the peer has received everything, because a draining gateway closes its tunnels
/// once no stream is open.
async fn finish(send: &mut SendHalf, credit: Option<&SendCredit>, tunnel: &Tunnel) -> io::Result<()> {
    send.finish()?;
    let confirmed = async {
        match credit {
            Some(credit) => credit.end_received().await,
            None => std::future::pending().await,
        }
    };
    let is_http2 = matches!(send, SendHalf::Http2(_));
    tokio::select! {
        biased;
        () = confirmed => Ok(()),
        // If the peer has reset the stream, the other direction either has all its bytes or breaks by itself.
        stopped = send.stopped() => stopped,
        // h2 forgets a stream that has ended in both directions, and does not tell it of the connection's end.
        () = tunnel.connection.closed(), if is_http2 => Err(io::ErrorKind::ConnectionAborted.into()),
    }
}

fn stopped() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionReset, "the peer reads no more")
}
