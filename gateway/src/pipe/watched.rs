//! Keeps a [`ProxyWatch`] going while a stream waits for its local proxy.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::{
    io::{AsyncRead, ReadBuf},
    net::tcp::ReadHalf,
};

use super::send::Source;
use crate::proxy_watch::ProxyWatch;

/// The reading half of a local connection.
pub(super) struct Watched<'a> {
    pub(super) half: ReadHalf<'a>,
    /// `None`: the stream is not movable, so it carries nothing but what the applications send.
    pub(super) watch: Option<ProxyWatch>,
}

impl AsyncRead for Watched<'_> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { half, watch } = &mut *self;
        let polled = Pin::new(&mut *half).poll_read(cx, to);
        if let Some(watch) = watch.as_mut().filter(|_| polled.is_pending()) {
            watch.poll(cx, half.as_ref());
        }
        polled
    }
}

impl Source for Watched<'_> {
    fn reset(&mut self) -> impl Future<Output = ()> + Send {
        self.half.reset()
    }
}
