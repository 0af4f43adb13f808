//! Translates Envoy's filter `decompressor`, with its defaults.

use isthmus_mesh::model::filter::{Action, Coding, DecompressionMode, Decompressor};

use super::{
    compression::is_enabled,
    node::{Node, Translated},
    placement,
};

const DEFAULT_RATIO: u32 = 100;
/// The most that the format of gzip can reach.
const MAX_RATIO: u32 = 1032;

pub(super) fn translate(patch: &Node<'_>, name: String, config: &Node<'_>) -> Translated<Action> {
    let (coding, max_ratio) = library(&config.get("decompressor_library"))?;
    let responses = mode(&config.at("response_direction_config.common_config"))?;
    let advertises = config.at("request_direction_config.advertise_accept_encoding").flag_or(true)?;
    Ok(Action::Decompress(Decompressor {
        name,
        placement: placement::of(patch)?,
        coding,
        max_ratio,
        requests: mode(&config.at("request_direction_config.common_config"))?,
        responses,
        advertises: advertises && responses != DecompressionMode::Never,
    }))
}

fn mode(written: &Node<'_>) -> Translated<DecompressionMode> {
    let ignores_header = written.get("ignore_no_transform_header").flag_or(false)?;
    Ok(match is_enabled(&written.get("enabled"))? {
        false => DecompressionMode::Never,
        true if ignores_header => DecompressionMode::Always,
        true => DecompressionMode::IfAllowed,
    })
}

/// Returns the coding and the factor by which a body may grow. The other fields only size buffers.
fn library(written: &Node<'_>) -> Translated<(Coding, u32)> {
    written.ignore(&["name"]);
    let (kind, config) = written.get("typed_config").typed()?;
    config.ignore(&["chunk_size", "window_bits", "disable_ring_buffer_reallocation"]);
    match kind.as_str() {
        "Gzip" => {
            let ratio = config.get("max_inflate_ratio");
            match ratio.number_or(DEFAULT_RATIO)? {
                number @ 1..=MAX_RATIO => Ok((Coding::Gzip, number)),
                _ => ratio.refuse(format!("write a number from 1 to {MAX_RATIO}")),
            }
        }
        "Brotli" => Ok((Coding::Brotli, DEFAULT_RATIO)),
        "Zstd" => Ok((Coding::Zstd, DEFAULT_RATIO)),
        _ => written.refuse("write a typed_config of Gzip, Brotli or Zstd"),
    }
}
