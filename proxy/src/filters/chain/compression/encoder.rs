//! The encoders of the three content codings, within the memory that a worker may spend on them.

use std::io::{self, Write};

use bytes::Bytes;
use flate2::write::GzEncoder;
use isthmus_mesh::model::filter::Coding;
use zstd::stream::raw::CParameter;

use crate::filters::chain::coding_memory::Reservation;

/// Brotli and Zstandard look back 256 KiB, which is Envoy's default for Brotli.
const WINDOW_BITS: u32 = 18;
/// The tables of Zstandard have 64 Ki entries at every level.
const TABLE_BITS: u32 = 16;
const BROTLI_BUFFER: usize = 4096;

fn reserve(coding: Coding) -> Option<Reservation> {
    // These are estimates for the highest level that is used.
    Reservation::for_encoder(match coding {
        Coding::Gzip => 384,
        Coding::Brotli | Coding::Zstd => 2048,
    })
}

enum Writer {
    Gzip(Box<GzEncoder<Vec<u8>>>),
    Brotli(Box<brotli::CompressorWriter<Vec<u8>>>),
    Zstd(Box<zstd::Encoder<'static, Vec<u8>>>),
}

/// Compresses one body. Each method returns the output that is ready, which may be empty.
pub(super) struct Encoder {
    writer: Writer,
    _memory: Reservation,
}

impl Encoder {
    /// `None`: the worker has no memory left for encoders.
    pub(super) fn new(coding: Coding, level: u32) -> Option<Self> {
        let memory = reserve(coding)?;
        let writer = match coding {
            Coding::Gzip => Writer::Gzip(Box::new(GzEncoder::new(vec![], flate2::Compression::new(level.min(9))))),
            Coding::Brotli => {
                Writer::Brotli(Box::new(brotli::CompressorWriter::new(vec![], BROTLI_BUFFER, level, WINDOW_BITS)))
            }
            Coding::Zstd => {
                let encoder =
                    zstd_encoder(level).inspect_err(|error| tracing::warn!(%error, "cannot compress with zstd"));
                Writer::Zstd(Box::new(encoder.ok()?))
            }
        };
        Some(Self { writer, _memory: memory })
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<Bytes> {
        self.input().write_all(bytes)?;
        Ok(self.take_output())
    }

    /// Ends a block, so that the client can decode all that was written.
    pub(super) fn flush(&mut self) -> io::Result<Bytes> {
        self.input().flush()?;
        Ok(self.take_output())
    }

    pub(super) fn finish(self) -> io::Result<Bytes> {
        let output = match self.writer {
            Writer::Gzip(writer) => writer.finish(),
            Writer::Brotli(writer) => writer.finish(),
            Writer::Zstd(writer) => writer.finish(),
        };
        output.map(Bytes::from)
    }

    fn input(&mut self) -> &mut dyn Write {
        match &mut self.writer {
            Writer::Gzip(writer) => writer,
            Writer::Brotli(writer) => writer,
            Writer::Zstd(writer) => writer,
        }
    }

    fn take_output(&mut self) -> Bytes {
        let output = match &mut self.writer {
            Writer::Gzip(writer) => writer.get_mut(),
            Writer::Brotli(writer) => writer.get_mut(),
            Writer::Zstd(writer) => writer.get_mut(),
        };
        std::mem::take(output).into()
    }
}

fn zstd_encoder(level: u32) -> io::Result<zstd::Encoder<'static, Vec<u8>>> {
    let mut encoder = zstd::Encoder::new(vec![], level.cast_signed())?;
    for limit in [CParameter::WindowLog(WINDOW_BITS), CParameter::HashLog(TABLE_BITS), CParameter::ChainLog(TABLE_BITS)]
    {
        encoder.set_parameter(limit)?;
    }
    Ok(encoder)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_is_no_encoder_beyond_the_budget_until_another_one_ends() {
        let mut held: Vec<_> = (0..1000).map_while(|_| reserve(Coding::Brotli)).collect();
        assert_eq!(held.len(), 32);
        assert!(Encoder::new(Coding::Gzip, 1).is_none());
        held.pop();
        assert!(Encoder::new(Coding::Gzip, 1).is_some());
    }
}
