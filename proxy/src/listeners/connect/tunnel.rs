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
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf, ReadHalf, WriteHalf};

/// Bytes that may wait between the client and the connection it asked for.
const BUFFER: usize = 64 * 1024;

/// The connection of the client, as the sidecar serves it.
pub(super) struct Tunnel {
    stream: DuplexStream,
    /// True once the client has ended its data in order.
    is_upload_complete: Rc<Cell<bool>>,
    resets_on_close: Rc<Cell<bool>>,
}

impl Tunnel {
    /// Returns the tunnel for the body of a request, and the response that carries its other direction.
    pub(super) fn open(upload: Body) -> (Self, Response) {
        let (client, stream) = tokio::io::duplex(BUFFER);
        let (from_tunnel, to_tunnel) = tokio::io::split(client);
        let tunnel = Self { stream, is_upload_complete: Rc::default(), resets_on_close: Rc::default() };
        tokio::task::spawn_local(pass_upload(upload, to_tunnel, Rc::clone(&tunnel.is_upload_complete)));
        let download = Download { from_tunnel, is_end_a_reset: Rc::clone(&tunnel.resets_on_close) };
        let body = Body::from_stream(Length::Unknown, Box::new(download));
        (tunnel, Response { body, ..Response::new(StatusCode::OK) })
    }
}

async fn pass_upload(mut upload: Body, mut to_tunnel: WriteHalf<DuplexStream>, is_complete: Rc<Cell<bool>>) {
    loop {
        match poll_fn(|context| upload.poll_frame(context)).await {
            Some(Ok(Frame::Data(data))) => {
                if to_tunnel.write_all(&data).await.is_err() {
                    return;
                }
            }
            Some(Err(_)) => break,
            Some(Ok(Frame::Trailers(_))) | None => {
                is_complete.set(true);
                break;
            }
        }
    }
    let _ = to_tunnel.shutdown().await;
}

impl AsyncRead for Tunnel {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let room = buf.remaining();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        let is_end = room > 0 && buf.remaining() == room;
        if is_end && !self.is_upload_complete.get() {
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
        self.is_upload_complete.get()
    }
}

/// What the client reads, as the body of the response.
struct Download {
    from_tunnel: ReadHalf<DuplexStream>,
    is_end_a_reset: Rc<Cell<bool>>,
}

impl Stream for Download {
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
