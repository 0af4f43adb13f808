//! The two halves of an HTTP/2 stream, as a writer and a reader of bytes.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use h2::{Reason, RecvStream, SendStream, client::ResponseFuture};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The sending half. Dropping it before [`Sender::finish`] resets the stream.
#[derive(Debug)]
pub struct Sender {
    stream: SendStream<Bytes>,
    is_finished: bool,
}

impl Sender {
    pub(super) fn new(stream: SendStream<Bytes>) -> Self {
        Self { stream, is_finished: false }
    }

    /// Sends all of `bytes`. It waits for room, because h2 itself would buffer without a limit.
    ///
    /// # Errors
    /// If the stream was reset.
    pub async fn write_chunk(&mut self, mut bytes: Bytes) -> io::Result<()> {
        while !bytes.is_empty() {
            let room = std::future::poll_fn(|cx| self.poll_room(cx, bytes.len())).await?;
            self.stream.send_data(bytes.split_to(room), false).map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// Returns how many of `wanted` bytes may be sent now, and at least one.
    fn poll_room(&mut self, cx: &mut Context<'_>, wanted: usize) -> Poll<io::Result<usize>> {
        self.stream.reserve_capacity(wanted);
        while self.stream.capacity() == 0 {
            let capacity = ready!(self.stream.poll_capacity(cx)).ok_or(io::ErrorKind::ConnectionReset)?;
            capacity.map_err(io::Error::other)?;
        }
        Poll::Ready(Ok(self.stream.capacity().min(wanted)))
    }

    /// Ends this direction.
    ///
    /// # Errors
    /// If the stream was reset.
    pub fn finish(&mut self) -> io::Result<()> {
        self.is_finished = true;
        self.stream.send_data(Bytes::new(), true).map_err(io::Error::other)
    }

    /// Is ready when the stream was reset, and with an error when its connection broke.
    pub fn poll_reset(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.poll_reset(cx).map_ok(drop).map_err(io::Error::other)
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        if !self.is_finished {
            self.stream.send_reset(Reason::CANCEL);
        }
    }
}

impl AsyncWrite for Sender {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if bytes.is_empty() {
            return Poll::Ready(Ok(0));
        }
        let room = ready!(self.poll_room(cx, bytes.len()))?;
        let part = Bytes::copy_from_slice(bytes.get(..room).unwrap_or(bytes));
        self.stream.send_data(part, false).map_err(io::Error::other)?;
        Poll::Ready(Ok(room))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The task of the connection sends what is queued.
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.finish())
    }
}

/// The receiving half.
#[derive(Debug)]
pub struct Receiver {
    body: Body,
    /// The rest of a chunk that was read in part.
    unread: Bytes,
    /// The error that followed the chunks of the last read.
    failure: Option<io::Error>,
}

#[derive(Debug)]
enum Body {
    Awaited(ResponseFuture),
    Open(RecvStream),
}

impl Receiver {
    pub(super) fn of_response(response: ResponseFuture) -> Self {
        Self { body: Body::Awaited(response), unread: Bytes::new(), failure: None }
    }

    pub(super) fn of_request(body: RecvStream) -> Self {
        Self { body: Body::Open(body), unread: Bytes::new(), failure: None }
    }

    /// Fills the first of `chunks` with all that has arrived, and returns their number, or `None` at the orderly end.
    pub fn poll_chunks(&mut self, cx: &mut Context<'_>, chunks: &mut [Bytes]) -> Poll<io::Result<Option<usize>>> {
        let mut count = 0;
        for place in chunks {
            match self.poll_chunk(cx) {
                Poll::Ready(Ok(Some(chunk))) => *place = chunk,
                other if count == 0 => return other.map_ok(|_| None),
                Poll::Ready(Err(error)) => {
                    self.failure = Some(error);
                    break;
                }
                // The next read meets the end again.
                Poll::Ready(Ok(None)) | Poll::Pending => break,
            }
            count += 1;
        }
        Poll::Ready(Ok(Some(count)))
    }

    /// Returns the next bytes, or `None` at the orderly end.
    fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Bytes>>> {
        if let Some(error) = self.failure.take() {
            return Poll::Ready(Err(error));
        }
        // The frame that ends a stream is empty.
        while self.unread.is_empty() {
            match &mut self.body {
                Body::Awaited(response) => {
                    let response = ready!(Pin::new(response).poll(cx)).map_err(io::Error::other)?;
                    self.body = Body::Open(response.into_body());
                }
                Body::Open(body) => {
                    let Some(chunk) = ready!(body.poll_data(cx)) else { return Poll::Ready(Ok(None)) };
                    self.unread = chunk.map_err(io::Error::other)?;
                    body.flow_control().release_capacity(self.unread.len()).map_err(io::Error::other)?;
                }
            }
        }
        Poll::Ready(Ok(Some(std::mem::take(&mut self.unread))))
    }
}

impl AsyncRead for Receiver {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let Some(mut chunk) = ready!(self.poll_chunk(cx))? {
            buffer.put_slice(&chunk.split_to(chunk.len().min(buffer.remaining())));
            self.unread = chunk;
        }
        Poll::Ready(Ok(()))
    }
}
