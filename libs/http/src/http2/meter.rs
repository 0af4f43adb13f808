//! Reads the headers of the frames that pass on a connection, for what `h2` knows but does not tell: how much data has
//! arrived, how much the peer still takes, when it has acknowledged settings, and how large a header block is.

use std::{
    cell::Cell,
    io::{self, IoSlice},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::field_limit::FieldLimit;
use crate::{batching::TURN_SIZE, memory::FRAME_COST};

/// Bytes that a client sends before its first frame (RFC 9113, 3.4).
const PREFACE_LENGTH: usize = 24;
/// The window of a connection before its first update (RFC 9113, 6.9.2).
const INITIAL_CREDIT: i64 = 65_535;
/// Bytes of data frames after which reading pauses until [`Readings::take_batch`] is called.
const BATCH: usize = TURN_SIZE;
/// A data frame of this size is a sign of a large body. Servers send those in frames of 4 to 16 KiB.
const LARGE_FRAME: u32 = 4_000;

const HEADER_LENGTH: usize = 9;
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;
const ACK: u8 = 1;

/// What the frames of a connection have said so far.
pub(super) struct Readings {
    /// Bytes that the peer's window for the connection still allows.
    credit: Cell<i64>,
    /// The most credit so far, which is the size of that window.
    peak_credit: Cell<i64>,
    /// Bytes of the data frames in the current batch, with their headers.
    arrived: Cell<usize>,
    /// The memory of the data frames since [`Self::take_arrivals`] last returned true.
    arrivals: Cell<usize>,
    has_settings: Cell<bool>,
    has_acknowledgement: Cell<bool>,
    has_large_frame: Cell<bool>,
}

impl Default for Readings {
    fn default() -> Self {
        Self {
            credit: Cell::new(INITIAL_CREDIT),
            peak_credit: Cell::new(INITIAL_CREDIT),
            arrived: Cell::new(0),
            arrivals: Cell::new(0),
            has_settings: Cell::new(false),
            has_acknowledgement: Cell::new(false),
            has_large_frame: Cell::new(false),
        }
    }
}

impl Readings {
    /// Returns true if at least half of the peer's window is free. Many peers announce what they have read only once that
    /// is half a window, so with less, the rest may be all that they will ever take.
    pub(super) fn has_credit(&self) -> bool {
        self.credit.get() >= self.peak_credit.get() / 2
    }

    /// Returns true if a batch of data is complete, and begins the next one. The caller must poll the connection again.
    pub(super) fn take_batch(&self) -> bool {
        let is_complete = self.arrived.get() >= BATCH;
        if is_complete {
            self.arrived.set(0);
        }
        is_complete
    }

    /// Returns true if data frames that take this much memory have arrived, and begins to count anew.
    pub(super) fn take_arrivals(&self, bytes: usize) -> bool {
        let have_arrived = self.arrivals.get() >= bytes;
        if have_arrived {
            self.arrivals.set(0);
        }
        have_arrived
    }

    /// Returns true if the peer has sent settings since the last call.
    pub(super) fn take_settings(&self) -> bool {
        self.has_settings.take()
    }

    /// Returns true if new settings of this side have come into force since the last call.
    pub(super) fn take_acknowledgement(&self) -> bool {
        self.has_acknowledgement.take()
    }

    /// Returns true if a large data frame has passed in either direction since the last call.
    pub(super) fn take_large_frame(&self) -> bool {
        self.has_large_frame.take()
    }

    fn note_size(&self, frame_length: u32) {
        if frame_length >= LARGE_FRAME {
            self.has_large_frame.set(true);
        }
    }

    fn add_credit(&self, bytes: i64) {
        self.credit.set(self.credit.get().saturating_add(bytes));
        self.peak_credit.set(self.peak_credit.get().max(self.credit.get()));
    }
}

/// A transport whose frames are measured.
pub(super) struct Metered<T> {
    transport: T,
    incoming: Scanner,
    outgoing: Scanner,
    /// True if the last read had an acknowledgement of settings.
    has_read_acknowledgement: bool,
    /// Bytes of the latest header block that has arrived, and their limit.
    block_bytes: u32,
    max_block_bytes: u32,
    readings: Rc<Readings>,
}

impl<T> Metered<T> {
    pub(super) fn of_client(transport: T, readings: Rc<Readings>, limit: FieldLimit) -> Self {
        let outgoing = Scanner { skipped: PREFACE_LENGTH, ..Scanner::default() };
        Self { outgoing, ..Self::new(transport, readings, limit) }
    }

    pub(super) fn of_server(transport: T, readings: Rc<Readings>, limit: FieldLimit) -> Self {
        let incoming = Scanner { skipped: PREFACE_LENGTH, ..Scanner::default() };
        Self { incoming, ..Self::new(transport, readings, limit) }
    }

    fn new(transport: T, readings: Rc<Readings>, limit: FieldLimit) -> Self {
        Self {
            transport,
            incoming: Scanner::default(),
            outgoing: Scanner::default(),
            has_read_acknowledgement: false,
            block_bytes: 0,
            max_block_bytes: limit.encoded_bytes(),
            readings,
        }
    }

    fn count_incoming(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        let readings = &self.readings;
        while let Some(frame) = self.incoming.next(&mut bytes) {
            match frame {
                Frame::Data(length) => {
                    readings.arrived.set(readings.arrived.get() + HEADER_LENGTH + length as usize);
                    readings.arrivals.set(readings.arrivals.get().saturating_add(FRAME_COST + length as usize));
                    readings.note_size(length);
                }
                Frame::Settings => readings.has_settings.set(true),
                Frame::Credit(increment) => readings.add_credit(increment.into()),
                Frame::Acknowledgement => self.has_read_acknowledgement = true,
                Frame::Headers(length) => self.block_bytes = length,
                Frame::Continuation(length) => self.block_bytes = self.block_bytes.saturating_add(length),
            }
            if self.block_bytes > self.max_block_bytes {
                let reason = format!("a head or its trailers have over {} KiB", self.max_block_bytes / 1024);
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
            }
        }
        Ok(())
    }

    fn count_outgoing(&mut self, mut bytes: &[u8]) {
        while let Some(frame) = self.outgoing.next(&mut bytes) {
            if let Frame::Data(length) = frame {
                self.readings.add_credit(-i64::from(length));
                self.readings.note_size(length);
            }
        }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Metered<T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        // `h2` reads on only after it has processed all the frames that it has.
        if std::mem::take(&mut self.has_read_acknowledgement) {
            self.readings.has_acknowledgement.set(true);
        }
        if self.readings.arrived.get() >= BATCH {
            return Poll::Pending;
        }
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.transport).poll_read(cx, buf))?;
        Poll::Ready(self.count_incoming(buf.filled().get(before..).unwrap_or_default()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Metered<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.transport).poll_write(cx, buf))?;
        self.count_outgoing(buf.get(..written).unwrap_or(buf));
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.transport).poll_write_vectored(cx, bufs))?;
        let mut uncounted = written;
        for buf in bufs {
            let part = buf.get(..uncounted).unwrap_or(buf);
            self.count_outgoing(part);
            uncounted -= part.len();
        }
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.transport.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.transport).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.transport).poll_shutdown(cx)
    }
}

/// A frame that matters to flow control, or to the size of a header block.
#[derive(Debug, PartialEq, Eq)]
enum Frame {
    Data(u32),
    Headers(u32),
    Continuation(u32),
    /// An update of the connection's window.
    Credit(u32),
    Settings,
    Acknowledgement,
}

/// Finds frames in the bytes of one direction (RFC 9113, 4.1). It checks nothing: `h2` ends a connection with invalid ones.
#[derive(Default)]
struct Scanner {
    /// Bytes until the next header.
    skipped: usize,
    /// The header, and behind it the increment if the frame is an update of the connection's window.
    start: [u8; HEADER_LENGTH + 4],
    filled: usize,
}

impl Scanner {
    /// Takes bytes up to the next frame that matters. `None`: all bytes are taken.
    fn next(&mut self, bytes: &mut &[u8]) -> Option<Frame> {
        loop {
            let skipped = self.skipped.min(bytes.len());
            self.skipped -= skipped;
            let (byte, rest) = bytes.get(skipped..)?.split_first()?;
            *bytes = rest;
            *self.start.get_mut(self.filled)? = *byte;
            self.filled += 1;
            if self.filled < HEADER_LENGTH {
                continue;
            }
            let [high, middle, low, kind, flags, a, b, c, d, increment @ ..] = self.start;
            let length = u32::from_be_bytes([0, high, middle, low]);
            let is_credit = kind == WINDOW_UPDATE && length == 4 && number([a, b, c, d]) == 0;
            if is_credit && self.filled < self.start.len() {
                continue;
            }
            self.filled = 0;
            self.skipped = if is_credit { 0 } else { length as usize };
            match kind {
                DATA => return Some(Frame::Data(length)),
                HEADERS => return Some(Frame::Headers(length)),
                CONTINUATION => return Some(Frame::Continuation(length)),
                SETTINGS if flags & ACK != 0 => return Some(Frame::Acknowledgement),
                SETTINGS => return Some(Frame::Settings),
                _ if is_credit => return Some(Frame::Credit(number(increment))),
                _ => {}
            }
        }
    }
}

/// Returns a number of 31 bits, without the reserved bit before it.
fn number(bytes: [u8; 4]) -> u32 {
    u32::from_be_bytes(bytes) & (u32::MAX >> 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
        let [_, length @ ..] = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&length[..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
    }

    #[test]
    fn frames_are_found_however_their_bytes_are_split() {
        let bytes = [
            vec![b'P'; PREFACE_LENGTH],
            frame(SETTINGS, 0, 0, &[0; 6]),
            frame(WINDOW_UPDATE, 0, 0, &70_000_u32.to_be_bytes()),
            frame(DATA, 0, 1, &frame(SETTINGS, ACK, 0, &[])),
            frame(WINDOW_UPDATE, 0, 1, &5_u32.to_be_bytes()),
            frame(DATA, 1, 1, &[]),
            frame(SETTINGS, ACK, 0, &[]),
        ]
        .concat();
        for size in 1..=bytes.len() {
            let mut scanner = Scanner { skipped: PREFACE_LENGTH, ..Scanner::default() };
            let mut found = vec![];
            for mut piece in bytes.chunks(size) {
                found.extend(std::iter::from_fn(|| scanner.next(&mut piece)));
            }
            let expected =
                [Frame::Settings, Frame::Credit(70_000), Frame::Data(9), Frame::Data(0), Frame::Acknowledgement];
            assert_eq!(found, expected, "in pieces of {size}");
        }
    }
}
