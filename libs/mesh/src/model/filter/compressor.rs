//! The settings of response compression, which are those of Envoy's filter `compressor`.

use serde::{Deserialize, Serialize};

/// Compresses responses with one content coding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compressor {
    /// The name by which a [`Switch`](super::Switch) refers to it.
    pub name: String,
    /// The content coding.
    pub coding: Coding,
    /// The level, on the scale of the coding's library.
    pub level: u32,
    /// A response whose length is known must have this many bytes.
    pub min_length: u64,
    /// The media types in lower case. Empty: Envoy's default list.
    pub content_types: Vec<String>,
    /// Responses with these statuses stay as they are.
    pub excluded_statuses: Vec<u16>,
    /// What happens to a response with an entity tag.
    pub etag: EtagHandling,
    /// True if the next hop does not get `accept-encoding`, so that it does not compress by itself.
    pub removes_accept_encoding: bool,
    /// True if it wins against other codings that the client likes as much.
    pub is_preferred: bool,
}

/// A content coding (RFC 9110, 8.4.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Coding {
    /// RFC 1952.
    Gzip,
    /// RFC 7932.
    Brotli,
    /// RFC 8878.
    Zstd,
}

impl Coding {
    /// Returns the name in `accept-encoding` and `content-encoding`.
    #[must_use]
    pub fn token(self) -> &'static str {
        match self {
            Self::Gzip => "gzip",
            Self::Brotli => "br",
            Self::Zstd => "zstd",
        }
    }
}

/// What happens to a response with an entity tag. A strong tag promises the same bytes, which compression changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum EtagHandling {
    /// A strong tag is removed.
    Remove,
    /// A strong tag becomes a weak one.
    Weaken,
    /// The response is not compressed.
    Skip,
}
