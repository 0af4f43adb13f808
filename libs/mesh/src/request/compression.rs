//! Decides whether a response is compressed, and with which coding.

use crate::model::filter::{Compressor, EtagHandling};

/// The media types that Envoy compresses by default.
const DEFAULT_TYPES: [&str; 25] = [
    "application/ecmascript",
    "application/grpc-web",
    "application/grpc-web+json",
    "application/grpc-web+proto",
    "application/grpc-web+thrift",
    "application/grpc-web-text",
    "application/grpc-web-text+proto",
    "application/grpc-web-text+thrift",
    "application/javascript",
    "application/json",
    "application/x-javascript",
    "application/x-json",
    "application/xhtml+xml",
    "application/xml",
    "image/svg+xml",
    "text/css",
    "text/ecmascript",
    "text/html",
    "text/javascript",
    "text/js",
    "text/jscript",
    "text/plain",
    "text/x-javascript",
    "text/x-js",
    "text/xml",
];
/// The items of `accept-encoding` that are read. Browsers send up to six.
const MAX_OFFERS: usize = 32;

/// What a compressor looks at in the head of a response.
#[derive(Clone, Copy, Debug, Default)]
pub struct Representation<'a> {
    /// The status.
    pub status: u16,
    /// The value of `content-type`, or empty.
    pub content_type: &'a str,
    /// `None`: the length is not known yet.
    pub length: Option<u64>,
    /// True if it has an entity tag.
    pub has_etag: bool,
}

impl Representation<'_> {
    /// Returns true if the compressor is for this response. As in Envoy, it is for any response without a type.
    #[must_use]
    pub fn suits(&self, compressor: &Compressor) -> bool {
        let media_type = self.content_type.split(';').next().unwrap_or_default().trim();
        let has_type = if compressor.content_types.is_empty() {
            DEFAULT_TYPES.iter().any(|own| own.eq_ignore_ascii_case(media_type))
        } else {
            compressor.content_types.iter().any(|own| own.eq_ignore_ascii_case(media_type))
        };
        let is_kept_for_etag = self.has_etag && compressor.etag == EtagHandling::Skip;
        (has_type || media_type.is_empty())
            && self.length.is_none_or(|length| length >= compressor.min_length)
            && !compressor.excluded_statuses.contains(&self.status)
            && !is_kept_for_etag
    }
}

/// Returns the compressor whose coding has the highest weight in `accept-encoding` (RFC 9110, 12.5.3). Among equal
/// weights a preferred compressor wins, and then the coding that the client names first. `None`: the client gets the
/// response as it is.
#[must_use]
pub fn negotiate<'a>(accept_encoding: &str, compressors: &[&'a Compressor]) -> Option<&'a Compressor> {
    let offers: Vec<_> = accept_encoding.split(',').take(MAX_OFFERS).filter_map(offer).collect();
    let has_coding = |compressor: &Compressor, name: &str| name.eq_ignore_ascii_case(compressor.coding.token());
    let is_named = |compressor: &Compressor| offers.iter().any(|(name, _)| has_coding(compressor, name));
    let mut best = None;
    let mut best_rank = (0.0, false);
    for &(name, weight) in offers.iter().filter(|(_, weight)| *weight > 0.0) {
        // `*` stands for the codings that the client does not name.
        let is_offered = |it: &&Compressor| if name == "*" { !is_named(it) } else { has_coding(it, name) };
        let compressor = compressors.iter().copied().filter(is_offered).min_by_key(|it| !it.is_preferred);
        let rank = (weight, compressor.is_some_and(|compressor| compressor.is_preferred));
        if rank > best_rank && (compressor.is_some() || name.eq_ignore_ascii_case("identity")) {
            best = compressor;
            best_rank = rank;
        }
    }
    best
}

/// Reads a coding with its weight. `None`: the weight is no number from 0 to 1.
fn offer(item: &str) -> Option<(&str, f32)> {
    let Some((name, parameter)) = item.split_once(';') else { return Some((item.trim(), 1.0)) };
    let (key, value) = parameter.split_once('=')?;
    let weight = value.trim().parse().ok().filter(|weight| (0.0..=1.0).contains(weight))?;
    key.trim().eq_ignore_ascii_case("q").then_some((name.trim(), weight))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::filter::Coding;

    fn compressor(coding: Coding) -> Compressor {
        Compressor {
            name: String::new(),
            coding,
            level: 1,
            min_length: 30,
            content_types: vec![],
            excluded_statuses: vec![],
            etag: EtagHandling::Remove,
            removes_accept_encoding: false,
            is_preferred: false,
        }
    }

    #[test]
    fn the_coding_with_the_highest_weight_wins() {
        let gzip = compressor(Coding::Gzip);
        let brotli = compressor(Coding::Brotli);
        for (accepted, wanted) in [
            ("gzip, br", "gzip"),
            ("zstd, br, gzip", "br"),
            ("gzip;q=0.5, BR ; Q=0.8", "br"),
            ("*", "gzip"),
            ("gzip;q=0, *", "br"),
            ("gzip;q=0.1, *;q=0.5", "br"),
            ("identity, gzip", ""),
            ("identity;q=0.5, gzip", "gzip"),
            ("gzip;q=0", ""),
            ("*;q=0", ""),
            ("gzip;q=NaN, br;q=2, deflate", ""),
            ("", ""),
        ] {
            let chosen = negotiate(accepted, &[&gzip, &brotli]).map_or("", |chosen| chosen.coding.token());
            assert_eq!(chosen, wanted, "{accepted}");
        }
    }

    #[test]
    fn a_preferred_coding_wins_only_among_equal_weights() {
        let gzip = compressor(Coding::Gzip);
        let brotli = Compressor { is_preferred: true, ..compressor(Coding::Brotli) };
        assert_eq!(negotiate("gzip, br", &[&gzip, &brotli]), Some(&brotli));
        assert_eq!(negotiate("*", &[&gzip, &brotli]), Some(&brotli));
        assert_eq!(negotiate("gzip, br;q=0.9", &[&gzip, &brotli]), Some(&gzip));
    }

    #[test]
    fn type_length_status_and_entity_tag_decide_whether_a_response_suits() {
        let usual = compressor(Coding::Gzip);
        let page =
            Representation { status: 200, content_type: "Text/HTML; charset=utf-8", length: Some(30), has_etag: true };
        assert!(page.suits(&usual));
        assert!(Representation { length: None, content_type: "", ..page }.suits(&usual));
        assert!(!Representation { length: Some(29), ..page }.suits(&usual));
        assert!(!Representation { content_type: "text/event-stream", ..page }.suits(&usual));
        assert!(!page.suits(&Compressor { content_types: vec!["text/css".into()], ..usual.clone() }));
        assert!(!page.suits(&Compressor { excluded_statuses: vec![200], ..usual.clone() }));
        assert!(!page.suits(&Compressor { etag: EtagHandling::Skip, ..usual }));
    }
}
