//! Translates Envoy's filter `compressor`, with its defaults.

use isthmus_mesh::model::filter::{Action, Coding, Compressor, EtagHandling};

use super::node::{Node, Translated};

const DEFAULT_MIN_LENGTH: u32 = 30;
/// The default of Envoy for both Brotli and Zstandard.
const DEFAULT_LEVEL: u32 = 3;
/// Above this level, Brotli and Zstandard need several MiB for each response, and milliseconds for each piece of it.
const MAX_LEVEL: u32 = 5;
const GZIP_LEVELS: [(&str, u32); 12] = [
    ("DEFAULT_COMPRESSION", 6),
    ("BEST_SPEED", 1),
    ("BEST_COMPRESSION", 9),
    ("COMPRESSION_LEVEL_1", 1),
    ("COMPRESSION_LEVEL_2", 2),
    ("COMPRESSION_LEVEL_3", 3),
    ("COMPRESSION_LEVEL_4", 4),
    ("COMPRESSION_LEVEL_5", 5),
    ("COMPRESSION_LEVEL_6", 6),
    ("COMPRESSION_LEVEL_7", 7),
    ("COMPRESSION_LEVEL_8", 8),
    ("COMPRESSION_LEVEL_9", 9),
];

/// `None`: the filter is turned off for responses.
pub(super) fn translate(name: String, config: &Node<'_>) -> Translated<Option<Action>> {
    let requests = config.get("request_direction_config");
    if !requests.is_absent() && is_enabled(&requests.at("common_config.enabled"))? {
        return requests.refuse("only responses are compressed; remove request_direction_config");
    }
    config.ignore(&["request_direction_config"]);
    // Older patches have the settings for responses at the top. Envoy does not read them there if the newer field exists.
    let newer = config.get("response_direction_config");
    let older = [
        "content_length",
        "content_type",
        "runtime_enabled",
        "disable_on_etag_header",
        "remove_accept_encoding_header",
    ];
    if !newer.is_absent() {
        config.ignore(&older);
    }
    let common = |name: &str, older: &str| {
        if newer.is_absent() { config.get(older) } else { newer.get("common_config").get(name) }
    };
    let responses = newer.clone().or(config.clone());
    let weakens = responses.get("weaken_etag_on_compress").flag_or(false)?;
    let etag = match responses.get("disable_on_etag_header").flag_or(false)? {
        _ if weakens => EtagHandling::Weaken,
        true => EtagHandling::Skip,
        false => EtagHandling::Remove,
    };
    let min_length = common("min_content_length", "content_length").number_or(0)?;
    let (coding, level) = library(&config.get("compressor_library"))?;
    let compressor = Compressor {
        name,
        coding,
        level,
        min_length: if min_length == 0 { DEFAULT_MIN_LENGTH } else { min_length }.into(),
        content_types: common("content_type", "content_type").each(|it| Ok(it.text()?.to_ascii_lowercase()))?,
        excluded_statuses: responses.get("uncompressible_response_codes").each(Node::number)?,
        etag,
        removes_accept_encoding: responses.get("remove_accept_encoding_header").flag_or(false)?,
        is_preferred: config.get("choose_first").flag_or(false)?,
    };
    Ok(is_enabled(&common("enabled", "runtime_enabled"))?.then_some(Action::Compress(compressor)))
}

/// Reads a `RuntimeFeatureFlag`.
pub(super) fn is_enabled(flag: &Node<'_>) -> Translated<bool> {
    flag.ignore(&["runtime_key"]);
    flag.get("default_value").flag_or(true)
}

/// Returns the coding and its level. The other fields of a library only trade memory for size, which the proxy fixes.
fn library(written: &Node<'_>) -> Translated<(Coding, u32)> {
    written.ignore(&["name"]);
    let (kind, config) = written.get("typed_config").typed()?;
    config.ignore(&["chunk_size"]);
    match kind.as_str() {
        "Gzip" => {
            config.ignore(&["memory_level", "window_bits", "compression_strategy"]);
            let level = config.get("compression_level");
            let number = level.number().ok().filter(|number| (1..=9).contains(number));
            let word = level.text_or("")?.to_ascii_uppercase();
            let named = GZIP_LEVELS.iter().find(|(own, _)| *own == word).map(|(_, level)| *level);
            Ok((Coding::Gzip, number.or(named).map_or_else(|| level.choice(&GZIP_LEVELS), Ok)?))
        }
        "Brotli" => {
            config.ignore(&["window_bits", "input_block_bits", "encoder_mode", "disable_literal_context_modeling"]);
            Ok((Coding::Brotli, bounded_level(&config.get("quality"))?))
        }
        "Zstd" => {
            config.ignore(&["strategy", "enable_checksum"]);
            Ok((Coding::Zstd, bounded_level(&config.get("compression_level"))?))
        }
        _ => written.refuse("write a typed_config of Gzip, Brotli or Zstd"),
    }
}

fn bounded_level(written: &Node<'_>) -> Translated<u32> {
    let level = written.number_or(DEFAULT_LEVEL)?;
    if level > MAX_LEVEL {
        written
            .note(format!("level {MAX_LEVEL} is used, because higher ones hold up other requests; write {MAX_LEVEL}"));
    }
    Ok(level.min(MAX_LEVEL))
}
