//! Reads a socket in large pieces for a reader that asks for small ones.
//!
//! rustls reads 4 KiB at a time, and `h2` one frame. A system call for each of those costs more than decrypting it. A
//! stream that has nothing to read holds no buffer.

use std::{
    io::{self, IoSlice},
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf},
    net::TcpStream,
};

use crate::{
    TlsParameters, Transport,
    batching::{PIECE_SIZE, return_spare_buffer, take_spare_buffer},
    memory::{self, Charge},
};

/// A stream that takes all that has arrived with one read, up to [`PIECE_SIZE`].
#[derive(Debug)]
pub struct ReadAhead<S> {
    stream: S,
    buffer: Vec<u8>,
    /// The bytes of `buffer` that the reader has taken.
    taken: usize,
    buffer_charge: Charge,
    /// For the records that a TLS session above this stream holds because the stream has not taken them.
    unsent_charge: Charge,
}

/// Returns a transport that is cheap to read in small pieces. One with TLS is that already, because it reads ahead below
/// its encryption.
pub(crate) fn read_in_pieces(transport: Box<dyn Transport>) -> Box<dyn Transport> {
    if transport.tls().is_some() { transport } else { Box::new(ReadAhead::new(transport)) }
}

impl<S> ReadAhead<S> {
    /// Wraps a stream.
    pub fn new(stream: S) -> Self {
        Self { stream, buffer: Vec::new(), taken: 0, buffer_charge: Charge::new(0), unsent_charge: Charge::new(0) }
    }

    /// Returns the stream below.
    pub fn get_ref(&self) -> &S {
        &self.stream
    }

    /// Moves the bytes that `to` has room for.
    fn hand_over(&mut self, to: &mut ReadBuf<'_>) {
        let unread = self.buffer.get(self.taken..).unwrap_or_default();
        let part = unread.get(..to.remaining()).unwrap_or(unread);
        to.put_slice(part);
        self.taken += part.len();
        if self.taken == self.buffer.len() {
            self.replace_buffer(Vec::new());
        }
    }

    fn replace_buffer(&mut self, unread: Vec<u8>) {
        return_spare_buffer(std::mem::replace(&mut self.buffer, unread));
        self.taken = 0;
        self.buffer_charge.set(self.buffer.capacity());
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadAhead<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if !this.buffer.is_empty() {
            this.hand_over(to);
            return Poll::Ready(Ok(()));
        }
        // A reader with this much room saves few system calls by reading ahead, and would pay for a copy.
        if to.remaining() >= PIECE_SIZE / 2 || memory::is_spent() {
            return Pin::new(&mut this.stream).poll_read(cx, to);
        }
        this.buffer = take_spare_buffer();
        let polled = pin!(this.stream.read_buf(&mut this.buffer)).poll(cx);
        this.hand_over(to);
        // The reader may stop for good, and a few bytes must not keep a large buffer then.
        if (1..PIECE_SIZE / 4).contains(&this.buffer.len()) {
            this.replace_buffer(this.buffer.get(this.taken..).unwrap_or_default().to_vec());
        }
        this.buffer_charge.set(this.buffer.capacity());
        Poll::Ready(ready!(polled).map(drop))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadAhead<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        // rustls does not tell how much it holds, but it offers up to 64 records with each write, until one has to wait.
        let unsent = if polled.is_pending() { slices.iter().map(|slice| slice.len()).sum() } else { 0 };
        self.unsent_charge.set(unsent);
        polled
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl<S: Transport> Transport for ReadAhead<S> {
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
        self.buffer.is_empty() && self.stream.is_closed_by_peer()
    }

    fn tcp(&self) -> Option<&TcpStream> {
        self.stream.tcp()
    }

    fn tls(&self) -> Option<TlsParameters> {
        self.stream.tls()
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    /// Gives one of its pieces with each read, and then nothing.
    struct Pieces(std::vec::IntoIter<Vec<u8>>);

    impl AsyncRead for Pieces {
        fn poll_read(mut self: Pin<&mut Self>, _: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
            let Some(piece) = self.0.next() else { return Poll::Pending };
            to.put_slice(&piece);
            Poll::Ready(Ok(()))
        }
    }

    #[test]
    fn what_was_read_ahead_counts_against_the_budget_until_it_is_taken() {
        let budget = memory::Budget::new(1 << 20);
        let mut stream = memory::within(&budget, || ReadAhead::new(Pieces(vec![vec![0; PIECE_SIZE]].into_iter())));
        let mut context = Context::from_waker(Waker::noop());
        for (asked, is_charged) in [(1, true), (PIECE_SIZE, false)] {
            assert!(Pin::new(&mut stream).poll_read(&mut context, &mut ReadBuf::new(&mut vec![0; asked])).is_ready());
            assert_eq!(budget.used() >= PIECE_SIZE, is_charged);
        }
        assert_eq!(budget.used(), 0);
    }

    proptest::proptest! {
        #[test]
        fn each_piece_takes_one_read_and_memory_follows_what_has_arrived(
            lengths in proptest::collection::vec(1..=PIECE_SIZE, 1..6),
            asked in 500usize..20_000,
        ) {
            let pieces: Vec<Vec<u8>> =
                lengths.iter().map(|length| (0..*length).map(|index| (index % 251) as u8).collect()).collect();
            let mut stream = ReadAhead::new(Pieces(pieces.clone().into_iter()));
            let mut context = Context::from_waker(Waker::noop());
            let mut room = vec![0; asked];
            let mut received = Vec::new();
            loop {
                let mut to = ReadBuf::new(&mut room);
                if Pin::new(&mut stream).poll_read(&mut context, &mut to).is_pending() {
                    break;
                }
                received.extend_from_slice(to.filled());
                proptest::prop_assert!(stream.buffer.capacity() <= 4 * stream.buffer.len());
            }
            proptest::prop_assert!(received == pieces.concat());
            proptest::prop_assert_eq!(stream.buffer.capacity(), 0);
        }
    }
}
