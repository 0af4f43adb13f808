//! Tells the [dialer](isthmus_runtime::pod_dialer) whether a pod's proxy has answered. A gateway takes no part in the
//! handshake, so it goes by the first bytes.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use isthmus_runtime::pod_dialer::Winner;
use tokio::io::{AsyncRead, ReadBuf};

use super::send::Source;

/// The reading half of a local connection.
pub(super) struct FirstAnswer<H> {
    pub(super) half: H,
    pub(super) winner: Winner,
}

impl<H: AsyncRead + Unpin> AsyncRead for FirstAnswer<H> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.half).poll_read(cx, to))?;
        if self.winner.needs_confirmation() {
            let winner = std::mem::take(&mut self.winner);
            // The HTTP proxy of a network plugin closes the connection, or responds with 400.
            if !to.filled().is_empty() && !to.filled().starts_with(b"HTTP/") {
                winner.confirm();
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<H: Source> Source for FirstAnswer<H> {
    fn reset(&mut self) -> impl Future<Output = ()> + Send {
        self.half.reset()
    }
}
