//! Ends connections as a `connectionPool` says: by their requests, age and idle time, and by keepalive.

use std::{
    cell::Cell,
    io,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use isthmus_http::{Transport, http2};
use isthmus_mesh::model::{ConnectionPool, TcpKeepalive};
use socket2::SockRef;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time::Sleep,
};

use crate::clock::now;

/// Time after which an idle connection is closed. Sidecars of the first release close theirs after a minute, and a
/// request must not meet that.
pub(crate) const MAX_IDLE: Duration = Duration::from_secs(50);

/// Returns the time after which an idle HTTP/1.1 connection is closed.
pub(crate) fn max_idle(settings: Option<&ConnectionPool>) -> Duration {
    settings.and_then(|settings| settings.http_idle_timeout).map_or(MAX_IDLE, |timeout| timeout.min(MAX_IDLE))
}

/// The requests that an HTTP connection has taken. They are counted only under a `connectionPool`.
#[derive(Default)]
pub(crate) struct Usage {
    requests: Cell<u32>,
    first_at: Cell<Duration>,
    last_at: Cell<Duration>,
}

impl Usage {
    pub(crate) fn count(&self, settings: Option<&ConnectionPool>) {
        if settings.is_some() {
            self.last_at.set(now());
            if self.requests.replace(self.requests.get().saturating_add(1)) == 0 {
                self.first_at.set(self.last_at.get());
            }
        }
    }

    /// Returns true if the connection takes no more requests.
    pub(crate) fn is_spent(&self, settings: Option<&ConnectionPool>, is_idle: bool) -> bool {
        let Some(settings) = settings.filter(|_| self.requests.get() > 0) else { return false };
        settings.max_requests_per_connection.is_some_and(|limit| self.requests.get() >= limit)
            || remaining(self.first_at.get(), settings.max_connection_duration).is_zero()
            || is_idle && remaining(self.last_at.get(), settings.http_idle_timeout).is_zero()
    }
}

fn remaining(since: Duration, limit: Option<Duration>) -> Duration {
    limit.map_or(Duration::MAX, |limit| since.saturating_add(limit).saturating_sub(now()))
}

/// Returns the options of an HTTP/2 connection.
pub(crate) fn http2_options(settings: Option<&ConnectionPool>) -> http2::Options {
    settings.map_or_else(http2::Options::default, |settings| http2::Options {
        max_streams: settings.max_concurrent_streams.map(|limit| limit as usize),
        pings: settings.http2_keepalive.map(|pings| (pings.interval, pings.timeout)),
    })
}

/// Turns TCP keepalive on, by default as for all hops of the mesh.
pub(crate) fn set_keepalive(stream: &impl Transport, settings: Option<&ConnectionPool>) {
    let wanted = settings.and_then(|settings| settings.tcp_keepalive);
    let Some(tcp) = stream.tcp() else { return };
    match wanted {
        Some(wanted) => set_keepalive_to(tcp, wanted),
        None => isthmus_runtime::keepalive::enable(tcp),
    }
}

/// Turns TCP keepalive on. The values are brought into the ranges that Linux takes.
pub(crate) fn set_keepalive_to(tcp: &TcpStream, wanted: TcpKeepalive) {
    let TcpKeepalive { probes, time, interval } = wanted;
    let in_range = |time: Duration| Duration::from_secs(time.as_secs().clamp(1, 32_767));
    let mut keepalive = socket2::TcpKeepalive::new();
    if let Some(probes) = probes {
        keepalive = keepalive.with_retries(probes.min(127));
    }
    if let Some(time) = time {
        keepalive = keepalive.with_time(in_range(time));
    }
    if let Some(interval) = interval {
        keepalive = keepalive.with_interval(in_range(interval));
    }
    if let Err(error) = SockRef::from(tcp).set_tcp_keepalive(&keepalive) {
        tracing::debug!(%error, "cannot turn TCP keepalive on");
    }
}

/// Returns a TCP stream that fails when it has been open or idle for too long.
pub(crate) fn expiring(stream: Box<dyn Transport>, settings: Option<&ConnectionPool>) -> Box<dyn Transport> {
    let limits = settings.map(|settings| (settings.max_connection_duration, settings.tcp_idle_timeout));
    let Some((max_age, max_idle)) = limits.filter(|limits| *limits != (None, None)) else { return stream };
    let timer = Box::pin(tokio::time::sleep(Duration::ZERO));
    Box::new(Expiring { stream, max_age, max_idle, opened_at: now(), used_at: now(), timer })
}

struct Expiring {
    stream: Box<dyn Transport>,
    max_age: Option<Duration>,
    max_idle: Option<Duration>,
    opened_at: Duration,
    used_at: Duration,
    /// It is set anew only when it fires, and not with every byte.
    timer: Pin<Box<Sleep>>,
}

impl Expiring {
    fn watch<T>(
        &mut self,
        context: &mut Context<'_>,
        poll: impl FnOnce(Pin<&mut Box<dyn Transport>>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        while self.timer.as_mut().poll(context).is_ready() {
            let left = remaining(self.opened_at, self.max_age).min(remaining(self.used_at, self.max_idle));
            if left.is_zero() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            self.timer.set(tokio::time::sleep(left));
        }
        let polled = poll(Pin::new(&mut self.stream), context);
        if polled.is_ready() {
            self.used_at = now();
        }
        polled
    }
}

impl AsyncRead for Expiring {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.get_mut().watch(context, |stream, context| stream.poll_read(context, buffer))
    }
}

impl AsyncWrite for Expiring {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().watch(context, |stream, context| stream.poll_write(context, bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl Transport for Expiring {
    fn reset(&self) {
        self.stream.reset();
    }

    fn set_reset_on_close(&self, is_on: bool) {
        self.stream.set_reset_on_close(is_on);
    }

    fn take_error(&self) -> Option<io::Error> {
        self.stream.take_error()
    }

    fn is_closed_by_peer(&self) -> bool {
        self.stream.is_closed_by_peer()
    }

    fn tcp(&self) -> Option<&TcpStream> {
        self.stream.tcp()
    }
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::model::Http2Keepalive;
    use tokio::{io::AsyncReadExt, net::TcpListener, task::LocalSet};

    use super::*;

    #[tokio::test]
    async fn keepalive_is_set_on_the_socket() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let tcp_keepalive =
            Some(TcpKeepalive { probes: Some(3), time: Some(Duration::from_millis(5)), interval: None });
        set_keepalive(&stream, Some(&ConnectionPool { tcp_keepalive, ..ConnectionPool::default() }));
        let socket = SockRef::from(&stream);
        assert!(socket.keepalive().unwrap());
        assert_eq!((socket.tcp_keepalive_retries().unwrap(), socket.tcp_keepalive_time().unwrap().as_secs()), (3, 1));
    }

    #[tokio::test]
    async fn an_http2_connection_closes_when_a_ping_gets_no_answer() {
        let ((client, mut server), soon) = (tokio::io::duplex(1024), Duration::from_millis(1));
        let http2_keepalive = Some(Http2Keepalive { interval: soon, timeout: soon });
        let options = http2_options(Some(&ConnectionPool { http2_keepalive, ..ConnectionPool::default() }));
        let is_open = async {
            let opened =
                http2::Connection::with_options(Box::new(client), (), http2::Settings::Generous, options).await;
            server.read_to_end(&mut vec![]).await.unwrap();
            opened.unwrap().is_open()
        };
        assert_eq!(tokio::time::timeout(MAX_IDLE, LocalSet::new().run_until(is_open)).await, Ok(false));
    }
}
