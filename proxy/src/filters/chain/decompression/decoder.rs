//! The decoders of the three content codings. Each step yields a small piece, however much its input stands for.

use std::io::Write;

use brotli::{BrotliDecompressStream, BrotliResult, BrotliState, enc::StandardAlloc};
use bytes::{Buf, Bytes};
use flate2::write::MultiGzDecoder;
use isthmus_mesh::model::filter::Coding;
use zstd::zstd_safe::{DCtx, DParameter, InBuffer, OutBuffer};

use crate::filters::chain::coding_memory::Reservation;

/// Bytes that one step reads and writes. The decoder of gzip may add its window, which has the same size.
pub(super) const STEP_SIZE: usize = 32 << 10;
/// HTTP allows Zstandard a window of 8 MiB (RFC 9659).
const ZSTD_WINDOW_BITS: u32 = 23;
/// Estimates of a whole decoder of gzip, and of the tables of Brotli.
const GZIP_KIB: usize = 128;
const BROTLI_KIB: usize = 512;

/// Why a body cannot be decompressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Fault {
    #[error("the body cannot be decompressed: it is cut short, or lacks the format of its content-encoding")]
    Invalid,
    #[error("the body cannot be decompressed: it grows more than {0} times; send it uncompressed")]
    TooLarge(u32),
    #[error("the body cannot be decompressed: the proxy's memory for that is in use; try again")]
    NoMemory,
}

enum State {
    Gzip(Box<MultiGzDecoder<Vec<u8>>>),
    Brotli(Box<BrotliState<StandardAlloc, StandardAlloc, StandardAlloc>>),
    Zstd(DCtx<'static>),
}

/// Decompresses one body.
pub(super) struct Decoder {
    state: State,
    /// True if the input of Brotli or Zstandard may end here.
    is_complete: bool,
    memory: Option<Reservation>,
    reserved_kib: usize,
}

impl Decoder {
    pub(super) fn new(coding: Coding) -> Result<Self, Fault> {
        let state = match coding {
            Coding::Gzip => State::Gzip(Box::new(MultiGzDecoder::new(vec![]))),
            Coding::Brotli => {
                let heap = StandardAlloc::default;
                // The strict decoder refuses windows above the standard's 16 MiB.
                State::Brotli(Box::new(BrotliState::new_strict(heap(), heap(), heap())))
            }
            Coding::Zstd => {
                let mut context = DCtx::try_create().ok_or(Fault::NoMemory)?;
                context.set_parameter(DParameter::WindowLogMax(ZSTD_WINDOW_BITS)).map_err(|_| Fault::NoMemory)?;
                State::Zstd(context)
            }
        };
        let mut decoder = Self { state, is_complete: false, memory: None, reserved_kib: 0 };
        decoder.reserve()?;
        Ok(decoder)
    }

    /// Takes bytes from the start of `input`, and returns the next piece. If both are empty afterwards, it needs more input.
    pub(super) fn step(&mut self, input: &mut Bytes) -> Result<Bytes, Fault> {
        if self.is_complete && input.is_empty() {
            return Ok(Bytes::new());
        }
        let (read, mut output) = self.decode(&input.slice(..input.len().min(STEP_SIZE))).ok_or(Fault::Invalid)?;
        // A decoder stands still at bytes that follow the end of its data.
        if read == 0 && output.is_empty() && !input.is_empty() {
            return Err(Fault::Invalid);
        }
        input.advance(read);
        self.reserve()?;
        // Buffers further on count the length of a piece, and not its capacity.
        output.shrink_to_fit();
        Ok(output.into())
    }

    /// Checks that the input, all of whose output was taken, is whole.
    pub(super) fn finish(self) -> Result<(), Fault> {
        let is_complete = match self.state {
            State::Gzip(writer) => writer.finish().is_ok_and(|rest| rest.is_empty()),
            State::Brotli(_) | State::Zstd(_) => self.is_complete,
        };
        if is_complete { Ok(()) } else { Err(Fault::Invalid) }
    }

    /// Returns the number of bytes that were read, and the output. `None`: the input is invalid.
    fn decode(&mut self, input: &[u8]) -> Option<(usize, Vec<u8>)> {
        match &mut self.state {
            State::Gzip(writer) => {
                let read = writer.write(input).ok()?;
                writer.flush().ok()?;
                Some((read, std::mem::take(writer.get_mut())))
            }
            State::Brotli(state) => {
                let mut output = vec![0; STEP_SIZE];
                let mut unread = input.len();
                let mut read = 0;
                let mut room = output.len();
                let mut written = 0;
                let result = BrotliDecompressStream(
                    &mut unread,
                    &mut read,
                    input,
                    &mut room,
                    &mut written,
                    &mut output,
                    &mut 0,
                    state,
                );
                self.is_complete = matches!(result, BrotliResult::ResultSuccess);
                output.truncate(written);
                (!matches!(result, BrotliResult::ResultFailure)).then_some((read, output))
            }
            State::Zstd(context) => {
                let mut output = Vec::with_capacity(STEP_SIZE);
                let mut source = InBuffer::around(input);
                let wanted = context.decompress_stream(&mut OutBuffer::around(&mut output), &mut source).ok()?;
                self.is_complete = wanted == 0;
                Some((source.pos(), output))
            }
        }
    }

    /// The sender chooses the window of Brotli and Zstandard, so their size is known only as they read.
    fn reserve(&mut self) -> Result<(), Fault> {
        let kib = match &self.state {
            State::Gzip(_) => GZIP_KIB,
            State::Brotli(state) => BROTLI_KIB + (state.ringbuffer_size.unsigned_abs() >> 10) as usize,
            State::Zstd(context) => context.sizeof() >> 10,
        };
        if kib > self.reserved_kib {
            drop(self.memory.take());
            self.memory = Some(Reservation::for_decoder(kib).ok_or(Fault::NoMemory)?);
            self.reserved_kib = kib;
        }
        Ok(())
    }
}
