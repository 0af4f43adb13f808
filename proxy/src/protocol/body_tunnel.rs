//! The bodies of a CONNECT request and of its response, as a connection. Like a socket, it tells an orderly end from a break
//! in both directions.

use std::{
    cell::Cell,
    future::poll_fn,
    io,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use isthmus_http::{
    Body, BodyError, Response, StatusCode, Transport,
    body::{Frame, Length, Polled, Stream},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf, ReadHalf, WriteHalf},
    sync::oneshot,
};

/// Bytes that may wait in each direction.
const BUFFER: usize = 64 * 1024;

/// The connection inside the two bodies.
pub(crate) struct Tunnel {
    stream: DuplexStream,
    incoming: Rc<Cell<Incoming>>,
    resets_on_close: Rc<Cell<bool>>,
    /// Told of the first flush.
    on_flush: Option<oneshot::Sender<()>>,
}

/// The state of the body that the peer sends.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Incoming {
    #[default]
    Open,
    Complete,
    Broken,
}

/// Where the body that the peer sends enters a tunnel.
pub(crate) struct Inlet {
    to_tunnel: WriteHalf<DuplexStream>,
    state: Rc<Cell<Incoming>>,
}

impl Tunnel {
    /// Returns a tunnel, the body with what is written to it, and the inlet for what is read from it.
    pub(crate) fn with_ends() -> (Self, Body, Inlet) {
        let (peer, stream) = tokio::io::duplex(BUFFER);
        let (from_tunnel, to_tunnel) = tokio::io::split(peer);
        let tunnel = Self { stream, incoming: Rc::default(), resets_on_close: Rc::default(), on_flush: None };
        let outgoing = Outgoing { from_tunnel, is_end_a_reset: Rc::clone(&tunnel.resets_on_close) };
        let inlet = Inlet { to_tunnel, state: Rc::clone(&tunnel.incoming) };
        (tunnel, Body::from_stream(Length::Unknown, Box::new(outgoing)), inlet)
    }

    /// Returns the tunnel for the body of a request, and the response that carries its other direction.
    pub(crate) fn open(upload: Body) -> (Self, Response) {
        let (tunnel, body, inlet) = Self::with_ends();
        inlet.attach(upload);
        (tunnel, Response { body, ..Response::new(StatusCode::OK) })
    }

    /// Returns what completes at the first flush, by which a server says that the connection stands. It fails if the
    /// tunnel is dropped before.
    pub(crate) fn first_flush(&mut self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        self.on_flush = Some(sender);
        receiver
    }
}

impl Inlet {
    /// Passes a body into the tunnel, in a task of its own.
    pub(crate) fn attach(self, body: Body) {
        isthmus_http::task::spawn(self.pass(body));
    }

    async fn pass(mut self, mut body: Body) {
        let end = loop {
            match poll_fn(|context| body.poll_frame(context)).await {
                Some(Ok(Frame::Data(data))) => {
                    if self.to_tunnel.write_all(&data).await.is_err() {
                        return;
                    }
                }
                Some(Err(_)) => break Incoming::Broken,
                Some(Ok(Frame::Trailers(_))) | None => break Incoming::Complete,
            }
        };
        self.state.set(end);
        let _ = self.to_tunnel.shutdown().await;
    }
}

impl AsyncRead for Tunnel {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let room = buf.remaining();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        let is_end = room > 0 && buf.remaining() == room;
        if is_end && self.incoming.get() != Incoming::Complete {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Tunnel {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(on_flush) = self.on_flush.take() {
            let _ = on_flush.send(());
        }
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl Transport for Tunnel {
    fn reset(&self) {
        self.set_reset_on_close(true);
    }

    fn set_reset_on_close(&self, is_on: bool) {
        self.resets_on_close.set(is_on);
    }

    fn take_error(&self) -> Option<io::Error> {
        None
    }

    fn is_closed_by_peer(&self) -> bool {
        self.incoming.get() != Incoming::Open
    }
}

/// What the peer reads, as a body.
struct Outgoing {
    from_tunnel: ReadHalf<DuplexStream>,
    is_end_a_reset: Rc<Cell<bool>>,
}

impl Stream for Outgoing {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        let mut chunk = [0; 16 * 1024];
        let mut buffer = ReadBuf::new(&mut chunk);
        ready!(Pin::new(&mut self.from_tunnel).poll_read(context, &mut buffer)).map_err(BodyError::new)?;
        Poll::Ready(match buffer.filled() {
            [] if self.is_end_a_reset.get() => Some(Err(BodyError::new("the connection behind the tunnel broke"))),
            [] => None,
            data => Some(Ok(Frame::Data(Bytes::copy_from_slice(data)))),
        })
    }
}
