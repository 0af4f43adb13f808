//! A connection with its buffers. Reading and writing are independent, so a response can arrive while the request is
//! still being sent.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, Waker, ready},
};

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::decode::{Decoded, Decoder};
use crate::{
    BodyError, Transport,
    batching::{offset_buffer, with_read_buffer},
    body::{Frame, Polled},
    memory::{self, Charge},
    reason::describe,
};

/// Bytes that wait to be written before a body is asked for more.
const WRITE_BUFFER: usize = 64 * 1024;
/// From this size on, data is written from where it is and not copied.
const LARGE: usize = 8 * 1024;

/// What follows the body of a request that asks to switch protocols.
#[derive(Debug, Default)]
enum Switch {
    /// The next message.
    #[default]
    None,
    /// The response decides. The reader of the body waits for it.
    Undecided(Option<Waker>),
}

pub(super) struct Buffered {
    /// `None` once the connection is closed.
    transport: Option<Box<dyn Transport>>,
    pub(super) input: BytesMut,
    output: BytesMut,
    /// Data that is written after `output`.
    large: Bytes,
    /// What is written after `large`: the line end of its chunk.
    after_large: &'static [u8],
    /// For `input` and `output`.
    charge: Charge,
    /// True while a write or a flush waits for the peer.
    is_blocked: bool,
    /// True once the peer has closed its half.
    is_eof: bool,
    /// The error that has broken the connection. A socket reports a reset only once, and after that an orderly end.
    failure: Option<io::ErrorKind>,
    /// True while a close would be a reset.
    resets_on_close: bool,
    /// The tasks that last waited to read and to write. Another task may close the connection meanwhile.
    reader: Waker,
    writer: Waker,
    /// The body of the message that is being read.
    pub(super) body: Decoder,
    switch: Switch,
}

impl Buffered {
    pub(super) fn new(transport: Box<dyn Transport>) -> Self {
        Self {
            transport: Some(transport),
            input: BytesMut::new(),
            output: BytesMut::new(),
            large: Bytes::new(),
            after_large: &[],
            charge: Charge::new(0),
            is_blocked: false,
            is_eof: false,
            failure: None,
            resets_on_close: false,
            reader: Waker::noop().clone(),
            writer: Waker::noop().clone(),
            body: Decoder::length(0),
            switch: Switch::None,
        }
    }

    fn transport(&mut self) -> io::Result<Pin<&mut dyn Transport>> {
        let transport = self.transport.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        Ok(Pin::new(&mut **transport))
    }

    fn update_charge(&mut self) {
        self.charge.set(self.input.len() + self.output.len());
    }

    pub(super) fn is_open(&self) -> bool {
        self.transport.is_some()
    }

    pub(super) fn is_eof(&self) -> bool {
        self.is_eof
    }

    /// Closes the connection.
    pub(super) fn close(&mut self) {
        self.transport = None;
        self.reader.wake_by_ref();
        self.writer.wake_by_ref();
    }

    /// Begins to write bytes that end with the connection. Until [`Self::poll_shutdown`], any close is a reset.
    pub(super) fn begin_until_close(&mut self) {
        self.set_reset_on_close(true);
    }

    fn set_reset_on_close(&mut self, is_on: bool) {
        if let Some(transport) = self.transport.as_ref().filter(|_| self.resets_on_close != is_on) {
            transport.set_reset_on_close(is_on);
            self.resets_on_close = is_on;
        }
    }

    /// Closes the connection so that the peer does not take what it has for complete.
    pub(super) fn reset(&mut self) {
        if let Some(transport) = &self.transport {
            transport.reset();
        }
        self.close();
    }

    pub(super) fn is_closed_by_peer(&self) -> bool {
        self.transport.as_ref().is_none_or(|transport| transport.is_closed_by_peer())
    }

    /// Acknowledges what has arrived at once. Linux delays that by 40 ms on a connection that has carried requests, and a
    /// server without `TCP_NODELAY` holds the rest of its response back meanwhile.
    pub(super) fn acknowledge(&self) {
        #[cfg(target_os = "linux")]
        if let Some(tcp) = self.transport.as_ref().and_then(|transport| transport.tcp()) {
            // Without it, the response only comes later.
            let _ = socket2::SockRef::from(tcp).set_tcp_quickack(true);
        }
    }

    pub(super) fn take_error(&self) -> Option<io::Error> {
        self.transport.as_ref().and_then(|transport| transport.take_error())
    }

    /// Reads what has arrived. Returns the number of bytes; 0: the peer has closed its half.
    pub(super) fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if self.is_eof {
            return Poll::Ready(Ok(0));
        }
        let polled = with_read_buffer(|buffer| {
            let mut read = ReadBuf::new(buffer);
            let Poll::Ready(result) = AsyncRead::poll_read(self.transport()?, context, &mut read) else {
                self.reader.clone_from(context.waker());
                return Poll::Pending;
            };
            result.inspect_err(|error| self.failure = Some(error.kind()))?;
            if let Some(failure) = self.failure.filter(|_| read.filled().is_empty()) {
                return Poll::Ready(Err(failure.into()));
            }
            // A large piece is written from this buffer as it is, and its offset keeps the copy into TLS records fast.
            if self.input.is_empty() && read.filled().len() >= LARGE {
                self.input = offset_buffer(read.filled().len());
            }
            self.input.extend_from_slice(read.filled());
            self.is_eof = read.filled().is_empty();
            Poll::Ready(Ok(read.filled().len()))
        });
        self.update_charge();
        polled
    }

    /// Returns the next frame of the body.
    pub(super) fn poll_body(&mut self, context: &mut Context<'_>) -> Polled {
        loop {
            match self.body.decode(&mut self.input) {
                Err(error) => return Poll::Ready(Some(Err(error))),
                Ok(Decoded::Frame(frame)) => {
                    // An empty rest would keep the whole buffer of the frame, also while the connection is idle.
                    if self.input.is_empty() {
                        self.input = BytesMut::new();
                    }
                    self.update_charge();
                    return Poll::Ready(Some(Ok(match frame {
                        Frame::Data(data) => Frame::Data(memory::charged(data)),
                        trailers @ Frame::Trailers(_) => trailers,
                    })));
                }
                Ok(Decoded::End) => match &mut self.switch {
                    Switch::None => return Poll::Ready(None),
                    Switch::Undecided(waker) => {
                        *waker = Some(context.waker().clone());
                        return Poll::Pending;
                    }
                },
                Ok(Decoded::Incomplete) => match ready!(self.poll_fill(context)) {
                    Ok(0) => {
                        if let Err(error) = self.body.close() {
                            return Poll::Ready(Some(Err(error)));
                        }
                    }
                    Ok(_) => {}
                    Err(error) => return Poll::Ready(Some(Err(BodyError::new(describe(&error))))),
                },
            }
        }
    }

    /// Begins to read the body of a request. `may_switch`: the response decides what follows it.
    pub(super) fn begin_body(&mut self, body: Decoder, may_switch: bool) {
        self.body = body;
        self.switch = if may_switch { Switch::Undecided(None) } else { Switch::None };
    }

    /// Returns true once the body was read, and nothing else can follow it.
    pub(super) fn is_body_read(&self) -> bool {
        self.body.is_complete() && matches!(self.switch, Switch::None)
    }

    /// Decides what follows the body: the bytes of another protocol, or the next message.
    pub(super) fn decide_switch(&mut self, is_switched: bool) {
        if let Switch::Undecided(waker) = std::mem::take(&mut self.switch) {
            if is_switched {
                self.body = Decoder::until_close();
            }
            if let Some(waker) = waker {
                waker.wake();
            }
        }
    }

    /// Returns the buffer of what is written next. Call it only if [`Self::has_room`].
    pub(super) fn output(&mut self) -> &mut BytesMut {
        &mut self.output
    }

    /// Returns true if more can be written before the next flush.
    pub(super) fn has_room(&self) -> bool {
        let is_full = !self.large.is_empty() || !self.after_large.is_empty() || self.output.len() >= WRITE_BUFFER;
        // A blocked connection may have empty buffers while its TLS session holds the bytes.
        let has_floor = self.is_blocked || self.output.len() >= memory::FLOOR;
        !(is_full || (has_floor && memory::is_spent()))
    }

    /// Writes data behind what waits already.
    pub(super) fn push(&mut self, data: Bytes) {
        if data.len() < LARGE {
            self.output.extend_from_slice(&data);
        } else {
            self.large = data;
        }
    }

    /// Writes the data of a chunk with its line end. Some clients pass a chunk on only once they have read that.
    pub(super) fn push_chunk(&mut self, data: Bytes) {
        self.push(data);
        if self.large.is_empty() {
            self.output.extend_from_slice(b"\r\n");
        } else {
            self.after_large = b"\r\n";
        }
    }

    /// Writes all that waits.
    pub(super) fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = self.poll_write(context);
        self.is_blocked = polled.is_pending();
        self.update_charge();
        match &polled {
            Poll::Pending => self.writer.clone_from(context.waker()),
            // A broken pipe follows an orderly end of the peer, so what it has sent is complete.
            Poll::Ready(Err(error)) if error.kind() != io::ErrorKind::BrokenPipe => self.failure = Some(error.kind()),
            Poll::Ready(_) => {}
        }
        polled
    }

    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.output.is_empty() || !self.large.is_empty() || !self.after_large.is_empty() {
            let transport = self.transport.as_mut().ok_or(io::ErrorKind::NotConnected)?;
            let transport = Pin::new(&mut **transport);
            let written = if !self.after_large.is_empty() {
                let all = [IoSlice::new(&self.output), IoSlice::new(&self.large), IoSlice::new(self.after_large)];
                AsyncWrite::poll_write_vectored(transport, context, &all)
            } else if self.large.is_empty() {
                AsyncWrite::poll_write(transport, context, &self.output)
            } else if self.output.is_empty() {
                AsyncWrite::poll_write(transport, context, &self.large)
            } else {
                let both = [IoSlice::new(&self.output), IoSlice::new(&self.large)];
                AsyncWrite::poll_write_vectored(transport, context, &both)
            };
            let written = ready!(written)?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            let of_output = written.min(self.output.len());
            let of_large = (written - of_output).min(self.large.len());
            self.output.advance(of_output);
            self.large.advance(of_large);
            self.after_large.advance(written - of_output - of_large);
        }
        // An idle connection keeps no buffer.
        self.output = BytesMut::new();
        self.large = Bytes::new();
        AsyncWrite::poll_flush(self.transport()?, context)
    }

    /// Writes all that waits, and closes this half.
    pub(super) fn poll_shutdown(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_flush(context))?;
        ready!(AsyncWrite::poll_shutdown(self.transport()?, context))?;
        self.set_reset_on_close(false);
        Poll::Ready(Ok(()))
    }
}
