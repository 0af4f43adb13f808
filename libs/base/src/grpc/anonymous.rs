//! Limits connections without a certificate. Such a client enrols or joins, which takes one short call; the connection
//! ends if it lives longer or sends more.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::io::{AsyncRead, ReadBuf};

use crate::slots::Slot;

/// The longest life of such a connection. Joining waits for a write to the Raft log, and is repeated on a new
/// connection.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(30);
/// The most bytes that such a client may send. A request has some kilobytes, including roots and addresses.
const MAX_REQUEST_BYTES: usize = 256 * 1024;

/// The limits of one connection.
pub(super) struct AnonymousLimits {
    expired: Pin<Box<dyn Future<Output = &'static str> + Send>>,
    received: usize,
}

impl AnonymousLimits {
    pub(super) fn new(slot: Slot) -> Self {
        Self::with_max_age(slot, MAX_CONNECTION_AGE)
    }

    fn with_max_age(slot: Slot, max_age: Duration) -> Self {
        let expiry = async move {
            match tokio::time::timeout(max_age, slot.evicted()).await {
                Ok(()) => "its slot was needed for a newer connection",
                Err(_) => "it reached its maximum age",
            }
        };
        Self { expired: Box::pin(expiry), received: 0 }
    }

    /// Reads from the stream until a limit is reached.
    pub(super) fn poll_read(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let closed = |reason| {
            tracing::debug!(reason, "connection without a certificate closed");
            io::Error::new(io::ErrorKind::ConnectionAborted, reason)
        };
        if let Poll::Ready(reason) = self.expired.as_mut().poll(cx) {
            // A future must not be polled after it ended, so it is replaced by one that returns the same.
            self.expired = Box::pin(std::future::ready(reason));
            return Poll::Ready(Err(closed(reason)));
        }
        if self.received > MAX_REQUEST_BYTES {
            return Poll::Ready(Err(closed("it sent more bytes than a request may have")));
        }
        let before = buf.filled().len();
        ready!(Pin::new(stream).poll_read(cx, buf))?;
        self.received = self.received.saturating_add(buf.filled().len().saturating_sub(before));
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::slots::Slots;

    struct LimitedStream<S>(S, AnonymousLimits);

    impl<S: AsyncRead + Unpin> AsyncRead for LimitedStream<S> {
        fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
            let Self(stream, limited) = &mut *self;
            limited.poll_read(stream, cx, buf)
        }
    }

    const SOURCE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    #[tokio::test]
    async fn an_idle_anonymous_connection_ends_at_its_maximum_age_or_when_evicted() {
        let slots = Slots::new(1);
        let (_near, server) = tokio::io::duplex(64);
        let limited = AnonymousLimits::with_max_age(slots.acquire(SOURCE), Duration::from_millis(20));
        let error = LimitedStream(server, limited).read_u8().await.unwrap_err();
        assert_eq!(error.to_string(), "it reached its maximum age");
        let (_near, server) = tokio::io::duplex(64);
        let mut limited = LimitedStream(server, AnonymousLimits::new(slots.acquire(SOURCE)));
        let waiting = tokio::spawn(async move { limited.read_u8().await });
        tokio::task::yield_now().await;
        let _newcomer = slots.acquire(SOURCE);
        let error = waiting.await.unwrap().unwrap_err();
        assert!(error.to_string().contains("needed"), "{error}");
    }

    #[tokio::test]
    async fn an_anonymous_connection_ends_at_its_byte_limit() {
        let (mut client, server) = tokio::io::duplex(4096);
        let mut limited = LimitedStream(server, AnonymousLimits::new(Slots::new(1).acquire(SOURCE)));
        tokio::spawn(async move { while client.write_all(&[7; 4096]).await.is_ok() {} });
        let error = limited.read_to_end(&mut vec![]).await.unwrap_err();
        assert!(error.to_string().contains("sent more"), "{error}");
    }
}
