//! A body that is decompressed while it passes, only as fast as its reader takes it and in turns with the other connections
//! of its worker. A body that is invalid or grows too much breaks off, so it never looks complete.

use std::{
    cell::Cell,
    rc::Rc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use isthmus_http::{
    Body, BodyError,
    batching::yield_turn,
    body::{Frame, Length, Polled, Stream},
    memory,
};

use super::decoder::{Decoder, Fault, STEP_SIZE};

/// Bytes that a body may have beyond its ratio. Short texts that repeat themselves exceed any ratio, and do no harm.
const ALLOWANCE: u64 = 64 << 10;
/// Bytes that are read or written before other tasks run.
const TURN_SIZE: usize = 2 * STEP_SIZE;
/// Bytes that a step counts as at least. A body may consist of empty parts, each of which restarts the decoder.
const MIN_STEP_COST: usize = 2 << 10;

/// Returns the decompressed body. If that fails later, `fault` says why.
pub(super) fn decompressed(source: Body, decoder: Decoder, max_ratio: u32, fault: Rc<Cell<Option<Fault>>>) -> Body {
    let stream = Decompressed {
        source,
        decoder: Some(decoder),
        input: Bytes::new(),
        needs_input: true,
        max_ratio,
        received: 0,
        produced: 0,
        bytes_in_turn: 0,
        fault,
    };
    Body::from_stream(Length::Unknown, Box::new(stream))
}

struct Decompressed {
    source: Body,
    /// `None`: the body has ended or failed.
    decoder: Option<Decoder>,
    /// What is left of the last frame of the source.
    input: Bytes,
    needs_input: bool,
    max_ratio: u32,
    received: u64,
    produced: u64,
    bytes_in_turn: usize,
    fault: Rc<Cell<Option<Fault>>>,
}

impl Decompressed {
    fn step(&mut self) -> Result<Bytes, Fault> {
        let unread = self.input.len();
        let output = self.decoder.as_mut().ok_or(Fault::Invalid)?.step(&mut self.input)?;
        self.needs_input = output.is_empty() && self.input.is_empty();
        self.bytes_in_turn += MIN_STEP_COST.max(unread - self.input.len() + output.len());
        self.produced += output.len() as u64;
        if self.produced.saturating_sub(ALLOWANCE) > self.received.saturating_mul(self.max_ratio.into()) {
            return Err(Fault::TooLarge(self.max_ratio));
        }
        Ok(output)
    }

    fn finish(&mut self) -> Result<(), Fault> {
        // Some senders name a coding for a body without any bytes.
        self.decoder.take().filter(|_| self.received > 0).map_or(Ok(()), Decoder::finish)
    }

    fn fail(&mut self, fault: Fault) {
        self.decoder = None;
        self.fault.set(Some(fault));
    }
}

impl Stream for Decompressed {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        while self.decoder.is_some() {
            if self.needs_input {
                match ready!(self.source.poll_frame(context)).transpose()? {
                    Some(Frame::Data(data)) => {
                        self.received += data.len() as u64;
                        self.needs_input = data.is_empty();
                        self.input = data;
                    }
                    trailers => match self.finish() {
                        Ok(()) => return Poll::Ready(trailers.map(Ok)),
                        Err(fault) => self.fail(fault),
                    },
                }
            } else if self.bytes_in_turn >= TURN_SIZE {
                self.bytes_in_turn = 0;
                yield_turn(context);
                return Poll::Pending;
            } else {
                match self.step() {
                    Ok(output) if output.is_empty() => {}
                    Ok(output) => return Poll::Ready(Some(Ok(Frame::Data(memory::charged(output))))),
                    Err(fault) => self.fail(fault),
                }
            }
        }
        Poll::Ready(self.fault.get().map(|fault| Err(BodyError::new(fault))))
    }

    fn is_ended(&self) -> bool {
        self.decoder.is_none() && self.fault.get().is_none()
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::VecDeque, io::Read, task::Waker};

    use isthmus_mesh::model::filter::Coding;

    use super::*;

    const CODINGS: [Coding; 3] = [Coding::Gzip, Coding::Brotli, Coding::Zstd];

    struct Pieces(VecDeque<Bytes>);

    impl Stream for Pieces {
        fn poll_frame(&mut self, _: &mut Context<'_>) -> Polled {
            Poll::Ready(self.0.pop_front().map(|piece| Ok(Frame::Data(piece))))
        }
    }

    fn encode(coding: Coding, plain: &[u8]) -> Vec<u8> {
        let mut reader: Box<dyn Read> = match coding {
            Coding::Gzip => Box::new(flate2::read::GzEncoder::new(plain, flate2::Compression::default())),
            Coding::Brotli => Box::new(brotli::CompressorReader::new(plain, 4096, 3, 22)),
            Coding::Zstd => Box::new(zstd::stream::read::Encoder::new(plain, 3).unwrap()),
        };
        let mut encoded = vec![];
        reader.read_to_end(&mut encoded).unwrap();
        encoded
    }

    /// Returns all output for an input that arrives in pieces of this size, and the fault that has ended it.
    fn decode(coding: Coding, encoded: &[u8], size: usize) -> (Vec<u8>, Option<Fault>) {
        let pieces = Pieces(encoded.chunks(size).map(Bytes::copy_from_slice).collect());
        let source = Body::from_stream(Length::Unknown, Box::new(pieces));
        let fault = Rc::default();
        let mut body = decompressed(source, Decoder::new(coding).unwrap(), 100, Rc::clone(&fault));
        let mut output = vec![];
        let mut start_of_turn = 0;
        loop {
            match body.poll_frame(&mut Context::from_waker(Waker::noop())) {
                Poll::Pending => start_of_turn = output.len(),
                Poll::Ready(Some(Ok(Frame::Data(data)))) => output.extend_from_slice(&data),
                Poll::Ready(end) => {
                    assert_eq!([end.is_none(), body.is_ended()], [fault.get().is_none(); 2]);
                    return (output, fault.get());
                }
            }
            assert!(output.len() - start_of_turn <= 3 * TURN_SIZE);
        }
    }

    #[test]
    fn a_body_is_decoded_in_turns_however_it_is_cut_into_pieces() {
        let text: String = (0..30_000).map(|number| format!("line {number}\n")).collect();
        for coding in CODINGS {
            let encoded = encode(coding, text.as_bytes());
            for size in [1, 1000, usize::MAX] {
                let (output, fault) = decode(coding, &encoded, size);
                assert!(fault.is_none() && output == text.as_bytes(), "{coding:?} in pieces of {size}: {fault:?}");
            }
            assert_eq!(decode(coding, b"", 1), (vec![], None));
        }
        for coding in [Coding::Gzip, Coding::Zstd] {
            assert_eq!(decode(coding, &encode(coding, b"ab").repeat(2), 7), (b"abab".to_vec(), None));
        }
    }

    #[test]
    fn a_body_that_is_cut_short_or_goes_on_after_its_end_fails() {
        for coding in CODINGS {
            let encoded = encode(coding, b"some text");
            let longer = [&encoded[..], b"more"].concat();
            for length in (1..=longer.len()).filter(|length| *length != encoded.len()) {
                for size in [1, 100] {
                    assert_eq!(decode(coding, &longer[..length], size).1, Some(Fault::Invalid), "{coding:?} {length}");
                }
            }
        }
    }

    #[test]
    fn a_body_that_grows_too_much_fails_at_its_limit() {
        for coding in CODINGS {
            let encoded = encode(coding, &vec![0; 2 << 20]);
            let (output, fault) = decode(coding, &encoded, usize::MAX);
            assert_eq!(fault, Some(Fault::TooLarge(100)), "{coding:?}");
            assert!(output.len() <= 100 * encoded.len() + ALLOWANCE as usize);
        }
    }

    #[test]
    fn large_windows_leave_memory_for_small_decoders() {
        let encoded = Bytes::from(encode(Coding::Zstd, &vec![0; 1 << 20]));
        let begin = |_| {
            let mut decoder = Decoder::new(Coding::Zstd).ok()?;
            decoder.step(&mut encoded.clone()).is_ok().then_some(decoder)
        };
        let held: Vec<_> = (0..100).map_while(begin).collect();
        assert!((1..100).contains(&held.len()), "{}", held.len());
        assert!(Decoder::new(Coding::Gzip).is_ok());
    }
}
