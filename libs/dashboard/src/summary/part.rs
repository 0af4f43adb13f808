//! A part of a summary together with its compressed bytes.

use std::{io::Read as _, ops::Deref, sync::Arc};

use flate2::{
    Compression,
    bufread::{DeflateDecoder, DeflateEncoder},
};
use isthmus_mesh::name::InvalidName;

/// Stands for the callers or services beyond the limit.
pub const OTHER: &str = "other";
/// The largest part before compression.
const MAX_PLAIN_SIZE: usize = 512 << 10;

/// The reason why a summary is rejected.
#[derive(Debug, thiserror::Error)]
pub enum InvalidSummary {
    /// A part cannot be decompressed.
    #[error(transparent)]
    Deflate(#[from] std::io::Error),
    /// A part is not the message that it should be.
    #[error(transparent)]
    Protobuf(#[from] prost::DecodeError),
    /// A part is not the JSON that it should be.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// A name is invalid.
    #[error(transparent)]
    Name(#[from] InvalidName),
    /// A size or a number is out of range.
    #[error("{0} is out of range")]
    Limit(&'static str),
}

/// Fails with the name of a value unless it is in range.
pub(super) fn require(is_in_range: bool, what: &'static str) -> Result<(), InvalidSummary> {
    if is_in_range { Ok(()) } else { Err(InvalidSummary::Limit(what)) }
}

/// The content of a part.
pub trait Content: Default + PartialEq {
    /// The largest size after compression.
    const MAX_SIZE: usize;

    /// Encodes it.
    fn to_bytes(&self) -> Vec<u8>;

    /// Decodes and validates it.
    ///
    /// # Errors
    /// Fails if it is malformed or beyond its limits.
    fn from_bytes(bytes: &[u8]) -> Result<Self, InvalidSummary>;

    /// Drops about half of it, the least important first.
    fn shrink(&mut self);
}

/// A part of a summary. One without bytes has the default content.
#[derive(Clone, Debug, Default)]
pub struct Part<T>(Arc<(T, Vec<u8>)>);

impl<T: Content> Part<T> {
    /// Encodes a content, and cuts it until it fits.
    #[must_use]
    pub fn new(content: T) -> Self {
        Self::within(content, T::MAX_SIZE)
    }

    pub(super) fn within(mut content: T, max_size: usize) -> Self {
        for _ in 0..u16::BITS {
            let (plain, mut bytes) = (content.to_bytes(), vec![]);
            let mut encoder = DeflateEncoder::new(plain.as_slice(), Compression::fast());
            if plain.len() <= MAX_PLAIN_SIZE && encoder.read_to_end(&mut bytes).is_ok_and(|size| size <= max_size) {
                return Self(Arc::new((content, bytes)));
            }
            content.shrink();
        }
        Self::default()
    }

    /// Replaces the content. Returns false if it is the same.
    pub fn set(&mut self, content: T) -> bool {
        let differs = **self != content;
        if differs {
            *self = Self::new(content);
        }
        differs
    }

    /// Returns true if one part is a clone of the other.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0.1
    }

    pub(super) fn decode_next(&self, bytes: &[u8]) -> Result<Self, InvalidSummary> {
        if bytes == self.bytes() {
            return Ok(Self(Arc::clone(&self.0)));
        }
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        Ok(Self::decoded(T::from_bytes(&decompress(bytes)?)?, bytes.to_vec()))
    }

    /// Joins a content with the bytes from which it was decoded.
    pub(crate) fn decoded(content: T, bytes: Vec<u8>) -> Self {
        Self(Arc::new((content, bytes)))
    }

    pub(super) fn into_content(self) -> T
    where
        T: Clone,
    {
        Arc::unwrap_or_clone(self.0).0
    }
}

pub(super) fn decompress(bytes: &[u8]) -> Result<Vec<u8>, InvalidSummary> {
    let mut plain = vec![];
    DeflateDecoder::new(bytes).take(MAX_PLAIN_SIZE as u64 + 1).read_to_end(&mut plain)?;
    require(plain.len() <= MAX_PLAIN_SIZE, "the size of a part")?;
    Ok(plain)
}

impl<T> Deref for Part<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0.0
    }
}
