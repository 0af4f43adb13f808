//! Copies bytes in both directions between a local connection and a stream of a tunnel, unread.
//!
//! The end of one direction is passed on as the end of that direction only. If either side breaks, both are reset, so
//! that neither takes a truncated stream for a complete one. Only for a movable stream is a local break passed on as an end.

mod first_answer;
mod proxy_half;
mod receive;
mod send;
mod watched;

use std::{
    future::poll_fn,
    io,
    sync::atomic::{AtomicBool, Ordering},
    task::Poll,
    time::Duration,
};

use bytes::BytesMut;
use isthmus_runtime::pod_dialer::Winner;
use isthmus_wire::movable::BREAK_GRACE;
use tokio::{
    io::{AsyncWrite, AsyncWriteExt, DuplexStream},
    net::TcpStream,
};

use self::{first_answer::FirstAnswer, proxy_half::ProxyHalf, send::Source, watched::Watched};
#[doc(hidden)]
#[allow(deprecated)]
pub use crate::compat::quic::reset;
pub use crate::transport::stream::RESET_CODE;
use crate::{proxy_watch::ProxyWatch, stream::Stream};

/// The bytes that wait in each direction between a stream and a user of it in this process.
const SOCKET_BUFFER: usize = 64 * 1024;

/// Writes `prefix` to `tcp`, and then copies until both directions have ended, or until `abort` gives a reason to reset
/// them.
///
/// # Errors
/// The error of the side that broke first. Both sides have been reset then.
pub async fn run(
    tcp: TcpStream,
    stream: Stream,
    prefix: BytesMut,
    abort: impl Future<Output = io::Error>,
) -> io::Result<()> {
    run_dialled(tcp, Winner::default(), stream, prefix, abort).await
}

/// As [`run`], and confirms the port of `tcp` once a proxy has answered there.
pub(crate) async fn run_dialled(
    tcp: TcpStream,
    winner: Winner,
    stream: Stream,
    prefix: BytesMut,
    abort: impl Future<Output = io::Error>,
) -> io::Result<()> {
    let mut local = ResetOnDrop { tcp, is_complete: false };
    let broken = AtomicBool::new(false);
    let has_broken = stream.is_movable.then_some(&broken);
    if has_broken.is_some() {
        // The proxy must see a reset also if this process is killed.
        socket2::SockRef::from(&local.tcp).set_linger(Some(Duration::ZERO))?;
    }
    let grace_ends = async {
        // It needs no waker, because only the copy sets the flag, and the copy is polled first.
        poll_fn(|_| if broken.load(Ordering::Relaxed) { Poll::Ready(()) } else { Poll::Pending }).await;
        tokio::time::sleep(BREAK_GRACE).await;
    };
    let (from, to) = local.tcp.split();
    let from = Watched { half: from, watch: stream.is_movable.then(ProxyWatch::new) };
    let from = ProxyHalf { half: FirstAnswer { half: from, winner }, has_broken };
    let to = ProxyHalf { half: to, has_broken };
    tokio::select! {
        biased;
        reason = abort => return Err(reason),
        copied = copy(from, to, stream, prefix) => copied?,
        () = grace_ends => return Err(io::ErrorKind::ConnectionReset.into()),
    }
    if has_broken.is_some() {
        socket2::SockRef::from(&local.tcp).set_linger(None)?;
    }
    local.is_complete = true;
    Ok(())
}

/// Returns a socket for using a stream in this process. A stream that breaks ends there like one that is complete, so
/// what runs on it must notice truncation itself, as TLS does.
#[must_use]
pub fn into_socket(stream: Stream) -> DuplexStream {
    let (socket, local) = tokio::io::duplex(SOCKET_BUFFER);
    let (from, to) = tokio::io::split(local);
    tokio::spawn(copy(from, to, stream, BytesMut::new()));
    socket
}

async fn copy(
    from: impl Source,
    mut to: impl AsyncWrite + Unpin,
    mut stream: Stream,
    mut prefix: BytesMut,
) -> io::Result<()> {
    let unread = std::mem::take(&mut stream.unread);
    prefix.extend_from_slice(&unread);
    to.write_all(&prefix).await?;
    stream.grants.on_consumed(&stream.tunnel, unread.len());
    drop((prefix, unread));
    let meter = stream.grants.meter.clone();
    let sending = send::run(from, &mut stream.halves.send, stream.credit.as_ref(), &stream.tunnel, &meter);
    let receiving = receive::run(&mut stream.halves.receive, to, &mut stream.grants, &stream.tunnel);
    tokio::try_join!(sending, receiving).map(drop)
}

/// Resets a connection that is dropped before both directions have ended, also if its task is.
struct ResetOnDrop {
    tcp: TcpStream,
    is_complete: bool,
}

impl Drop for ResetOnDrop {
    fn drop(&mut self) {
        if !self.is_complete {
            // The connection may be closed already. Then there is nothing to reset.
            let _ = socket2::SockRef::from(&self.tcp).set_linger(Some(Duration::ZERO));
        }
    }
}
