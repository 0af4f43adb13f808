//! A body that is compressed while it passes. It holds nothing back while its source is silent, and lets the other
//! connections of its worker take turns with it.

use std::{
    io,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use isthmus_http::{
    Body, BodyError, Headers,
    batching::yield_turn,
    body::{Frame, Length, Polled, Stream},
};

use super::encoder::Encoder;

/// Bytes that are compressed before other tasks run. Compressing takes far longer than copying, so a turn is short.
const TURN_SIZE: usize = 16 << 10;

pub(super) fn compressed(source: Body, encoder: Encoder) -> Body {
    let stream = Compressed {
        source,
        encoder: Some(encoder),
        input: Bytes::new(),
        trailers: None,
        needs_flush: false,
        bytes_in_turn: 0,
    };
    Body::from_stream(Length::Unknown, Box::new(stream))
}

struct Compressed {
    source: Body,
    /// `None`: the source has ended or failed.
    encoder: Option<Encoder>,
    /// What is left of the last frame of the source.
    input: Bytes,
    trailers: Option<Headers>,
    needs_flush: bool,
    bytes_in_turn: usize,
}

impl Compressed {
    /// Takes one step, and returns its output, which may be empty.
    fn poll_step(&mut self, context: &mut Context<'_>) -> Poll<Result<Bytes, BodyError>> {
        let Some(encoder) = &mut self.encoder else { return Poll::Ready(Ok(Bytes::new())) };
        if !self.input.is_empty() {
            if self.bytes_in_turn >= TURN_SIZE {
                self.bytes_in_turn = 0;
                yield_turn(context);
                return Poll::Pending;
            }
            let piece = self.input.split_to(self.input.len().min(TURN_SIZE));
            self.bytes_in_turn += piece.len();
            self.needs_flush = true;
            return Poll::Ready(encoder.write(&piece).map_err(failure));
        }
        match self.source.poll_frame(context) {
            Poll::Ready(Some(Ok(Frame::Data(data)))) => self.input = data,
            Poll::Ready(Some(Ok(Frame::Trailers(trailers)))) => {
                self.trailers = Some(trailers);
                return Poll::Ready(self.finish());
            }
            Poll::Ready(None) => return Poll::Ready(self.finish()),
            Poll::Ready(Some(Err(error))) => return Poll::Ready(Err(error)),
            // The source may be a stream of events, whose client must not wait for the next one.
            Poll::Pending if std::mem::take(&mut self.needs_flush) => {
                return Poll::Ready(encoder.flush().map_err(failure));
            }
            Poll::Pending => return Poll::Pending,
        }
        Poll::Ready(Ok(Bytes::new()))
    }

    fn finish(&mut self) -> Result<Bytes, BodyError> {
        self.encoder.take().map_or(Ok(Bytes::new()), Encoder::finish).map_err(failure)
    }
}

impl Stream for Compressed {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        while self.encoder.is_some() {
            match ready!(self.poll_step(context)) {
                Ok(output) if output.is_empty() => {}
                output => return Poll::Ready(Some(output.map(Frame::Data))),
            }
        }
        Poll::Ready(self.trailers.take().map(|trailers| Ok(Frame::Trailers(trailers))))
    }

    fn is_ended(&self) -> bool {
        self.encoder.is_none() && self.trailers.is_none()
    }
}

fn failure(error: io::Error) -> BodyError {
    BodyError::new(format!("the response cannot be compressed: {error}"))
}

#[cfg(test)]
mod tests {
    use std::{collections::VecDeque, io::Read, task::Waker};

    use isthmus_mesh::model::filter::Coding;

    use super::*;

    const CODINGS: [Coding; 3] = [Coding::Gzip, Coding::Brotli, Coding::Zstd];

    struct Script(VecDeque<Polled>);

    impl Stream for Script {
        fn poll_frame(&mut self, _: &mut Context<'_>) -> Polled {
            self.0.pop_front().unwrap_or(Poll::Ready(None))
        }
    }

    fn data(bytes: impl Into<Bytes>) -> Polled {
        Poll::Ready(Some(Ok(Frame::Data(bytes.into()))))
    }

    fn body(coding: Coding, script: impl IntoIterator<Item = Polled>) -> Body {
        let source = Body::from_stream(Length::Unknown, Box::new(Script(script.into_iter().collect())));
        compressed(source, Encoder::new(coding, 3).unwrap())
    }

    /// Adds the data that is ready to `output`, and returns what follows it.
    fn drain(body: &mut Body, output: &mut Vec<u8>) -> Polled {
        loop {
            match body.poll_frame(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(Some(Ok(Frame::Data(data)))) => output.extend_from_slice(&data),
                other => return other,
            }
        }
    }

    fn decoder(coding: Coding, bytes: &[u8]) -> Box<dyn Read + '_> {
        match coding {
            Coding::Gzip => Box::new(flate2::read::GzDecoder::new(bytes)),
            Coding::Brotli => Box::new(brotli::Decompressor::new(bytes, 4096)),
            Coding::Zstd => Box::new(zstd::Decoder::new(bytes).unwrap()),
        }
    }

    #[test]
    fn a_client_can_decode_each_event_before_the_next_one_and_then_gets_the_trailers() {
        for coding in CODINGS {
            let trailers = Poll::Ready(Some(Ok(Frame::Trailers(Headers::new()))));
            let mut body = body(coding, [data("first"), Poll::Pending, Poll::Pending, data(" second"), trailers]);
            let mut output = vec![];
            assert!(drain(&mut body, &mut output).is_pending());
            let mut first = [0; 5];
            decoder(coding, &output).read_exact(&mut first).unwrap();
            assert_eq!(&first, b"first", "{coding:?}");
            assert!(matches!(drain(&mut body, &mut output), Poll::Ready(Some(Ok(Frame::Trailers(_))))));
            assert!(body.is_ended());
            assert_eq!(io::read_to_string(decoder(coding, &output)).unwrap(), "first second");
        }
    }

    #[test]
    fn a_large_body_is_compressed_in_turns() {
        let text: String = (0..20_000).map(|number| format!("line {number}\n")).collect();
        for coding in CODINGS {
            let mut body = body(coding, [data(text.clone())]);
            let mut output = vec![];
            let pauses = (0..1000).take_while(|_| drain(&mut body, &mut output).is_pending()).count();
            assert_eq!(pauses, text.len() / TURN_SIZE);
            assert!(output.len() < text.len() / 3, "{coding:?}: {}", output.len());
            assert_eq!(io::read_to_string(decoder(coding, &output)).unwrap(), text);
        }
    }

    #[test]
    fn a_broken_source_does_not_become_a_complete_response() {
        let mut body = body(Coding::Gzip, [data("half"), Poll::Ready(Some(Err(BodyError::new("reset"))))]);
        assert!(matches!(drain(&mut body, &mut vec![]), Poll::Ready(Some(Err(_)))));
        assert!(!body.is_ended());
    }
}
