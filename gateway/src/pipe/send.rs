//! Copies from a local connection into a stream, as far as the stream has credit.

use std::io;

use bytes::{BufMut, BytesMut};
use tokio::{
    io::{AsyncRead, AsyncReadExt, DuplexStream, Interest},
    net::tcp,
};

use crate::{flow::credits::SendCredit, transport::stream::SendHalf, tunnel::Tunnel};

/// The bytes that are read at once. A quiet stream reads little at a time, because there may be thousands of them.
const READ_SIZE: std::ops::RangeInclusive<usize> = 4 * 1024..=64 * 1024;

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
) -> io::Result<()> {
    let mut buffer = BytesMut::new();
    let mut capacity = *READ_SIZE.start();
    loop {
        if let Some(credit) = credit.filter(|credit| credit.available() == 0) {
            // The remote reader may have stopped for good, so the stream waits without a buffer.
            buffer = BytesMut::new();
            tokio::select! {
                () = credit.granted() => {}
                () = from.reset() => return Err(io::ErrorKind::ConnectionReset.into()),
                _ = send.stopped() => return Err(stopped()),
            }
        }
        let allowed = credit.map_or(usize::MAX, SendCredit::available);
        buffer.reserve(capacity.min(allowed));
        let mut limited = (&mut buffer).limit(allowed);
        let read = tokio::select! {
            biased;
            read = from.read_buf(&mut limited) => read?,
            _ = send.stopped() => return Err(stopped()),
        };
        if read == 0 {
            return finish(send, credit, tunnel).await;
        }
        tunnel.traffic.add_sent(read);
        if let Some(credit) = credit {
            credit.spend(read);
        }
        let wanted = if read >= capacity { capacity * 2 } else { capacity.min(read * 2) };
        capacity = wanted.clamp(*READ_SIZE.start(), *READ_SIZE.end());
        send.write(buffer.split().freeze()).await?;
    }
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
