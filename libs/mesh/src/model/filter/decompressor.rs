//! The settings of decompression, which are those of Envoy's filter `decompressor`.

use serde::{Deserialize, Serialize};

use super::{Coding, Placement};

/// Decompresses the bodies that have one content coding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decompressor {
    /// The name by which the settings of routes and the patches of other filters refer to it.
    pub name: String,
    /// Where it stands among scripts.
    pub placement: Placement,
    /// The content coding.
    pub coding: Coding,
    /// The factor by which a body may grow.
    pub max_ratio: u32,
    /// Which requests it decompresses.
    pub requests: DecompressionMode,
    /// Which responses it decompresses.
    pub responses: DecompressionMode,
    /// True if it adds its coding to `accept-encoding`.
    pub advertises: bool,
}

/// Which messages of one direction are decompressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DecompressionMode {
    /// None.
    Never,
    /// Those without `cache-control: no-transform`.
    IfAllowed,
    /// All.
    Always,
}
