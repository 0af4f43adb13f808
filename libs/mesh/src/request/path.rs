//! Normalises the path of a request as Envoy does, so that routes, policies and servers read it alike. Otherwise
//! `/public/../admin` would count as a path below `/public`.

use std::{borrow::Cow, collections::BTreeSet};

use crate::model::ingress::Normalization;

/// Returns the target with its path normalised and its query unchanged. `None`: the path has an escaped NUL, or a
/// disguised dot segment with parameters, such as `%2e%2e;`, which the next proxy would resolve.
#[must_use]
pub fn normalize(target: &[u8], mode: Normalization) -> Option<Cow<'_, [u8]>> {
    let (path, query) = target.split_at(target.iter().position(|byte| *byte == b'?').unwrap_or(target.len()));
    let may_change = path.windows(2).any(|pair| match pair {
        [b'/', b'.' | b'/'] | [_, b'%' | b'\\'] => true,
        [_, byte] => needs_escape(*byte),
        _ => false,
    });
    if mode == Normalization::None || !may_change || !path.starts_with(b"/") {
        return Some(Cow::Borrowed(target));
    }
    let path = if mode == Normalization::DecodeAndMergeSlashes { &decode_slashes(path) } else { path };
    let path = join(segments(path).map(|segment| dots_before_parameters(segment).unwrap_or(segment)));
    let path = normalize_escapes(&path)?;
    if segments(&path).any(|segment| dots_before_parameters(segment).is_some()) {
        return None;
    }
    let mut path = remove_dot_segments(&path);
    if matches!(mode, Normalization::MergeSlashes | Normalization::DecodeAndMergeSlashes) {
        path = merge_slashes(&path);
    }
    path.extend(query);
    Some(Cow::Owned(path))
}

/// What a common server may take a path for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alternative {
    /// The path as that server reads it.
    pub path: String,
    /// True if it resolves a `..` on the way, as in `/public/..%2fadmin`.
    pub is_traversal: bool,
}

/// Returns the other readings of a normalised path without its query. Servlet containers drop `;parameters`, most
/// servers decode all escapes, and many merge slashes. A mode that is set explicitly has the last word on slashes.
#[must_use]
pub fn alternatives(path: &str, mode: Normalization) -> Vec<Alternative> {
    type Step = fn(&[u8]) -> Vec<u8>;
    let is_plain = !path.as_bytes().windows(2).any(|pair| matches!(pair, [b'/', b'/'] | [_, b'%' | b';']));
    let steps: &[Step] = match mode {
        _ if is_plain || !path.starts_with('/') => return vec![],
        Normalization::None => return vec![],
        Normalization::Default => &[drop_parameters, decode_slashes, capitalize_escapes, decode_others, merge_slashes],
        Normalization::Base => &[drop_parameters, capitalize_escapes, decode_others],
        _ => &[drop_parameters, capitalize_escapes, decode_others, merge_slashes],
    };
    let mut readings = BTreeSet::from([path.as_bytes().to_vec()]);
    for step in steps {
        readings.append(&mut readings.iter().map(|reading| step(reading)).collect());
    }
    let mut found = BTreeSet::new();
    for reading in readings {
        let resolved = (remove_dot_segments(&reading), segments(&reading).any(|segment| segment == b".."));
        for (reading, is_traversal) in [resolved, (reading, false)] {
            found.insert(Alternative { path: String::from_utf8_lossy(&reading).into_owned(), is_traversal });
        }
    }
    found.into_iter().filter(|other| other.path != path).collect()
}

fn needs_escape(byte: u8) -> bool {
    !byte.is_ascii_graphic() || matches!(byte, b'"' | b'<' | b'>' | b'^' | b'`' | b'{' | b'|' | b'}')
}

/// Escapes the bytes that need it, decodes those that never do, and replaces backslashes.
fn normalize_escapes(path: &[u8]) -> Option<Vec<u8>> {
    let mut normal = Vec::with_capacity(path.len());
    let mut rest = characters(path);
    while let Some((byte, written)) = rest.next() {
        match (byte, written) {
            (0, _) => return None,
            // What is decoded behind a stray percent sign must not make an escape of it, as in `%%32e`.
            (_, b"%") if rest.clone().take(2).filter(|(next, _)| next.is_ascii_hexdigit()).count() == 2 => {
                normal.extend(b"%25");
            }
            (_, b"\\") => normal.push(b'/'),
            (_, [_]) if needs_escape(byte) => normal.extend(format!("%{byte:02X}").bytes()),
            _ if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) => normal.push(byte),
            _ => normal.extend(written),
        }
    }
    Some(normal)
}

/// Returns each byte that a path stands for, with how it is written: as itself or as an escape.
fn characters(mut path: &[u8]) -> impl Iterator<Item = (u8, &[u8])> + Clone {
    std::iter::from_fn(move || {
        let (byte, length) = escaped_byte(path).map_or((*path.first()?, 1), |byte| (byte, 3));
        Some((byte, path.split_off(..length)?))
    })
}

fn escaped_byte(bytes: &[u8]) -> Option<u8> {
    let [b'%', high, low, ..] = bytes else { return None };
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    u8::try_from(digit(high)? * 16 + digit(low)?).ok()
}

/// Replaces each escape for which `replacement` returns a byte.
fn replace(path: &[u8], replacement: impl Fn(u8) -> Option<u8>) -> Vec<u8> {
    let mut replaced = Vec::with_capacity(path.len());
    for (byte, written) in characters(path) {
        let decoded = replacement(byte).filter(|_| written.len() > 1);
        replaced.extend(decoded.as_ref().map_or(written, std::slice::from_ref));
    }
    replaced
}

fn decode_slashes(path: &[u8]) -> Vec<u8> {
    replace(path, |byte| matches!(byte, b'/' | b'\\').then_some(b'/'))
}

fn decode_others(path: &[u8]) -> Vec<u8> {
    replace(path, |byte| (!matches!(byte, b'/' | b'\\')).then_some(byte))
}

fn capitalize_escapes(path: &[u8]) -> Vec<u8> {
    let bytes = characters(path).flat_map(|(_, written)| written.iter().map(move |byte| (byte, written.len() > 1)));
    bytes.map(|(byte, is_escape)| if is_escape { byte.to_ascii_uppercase() } else { *byte }).collect()
}

fn merge_slashes(path: &[u8]) -> Vec<u8> {
    let mut merged = path.to_vec();
    merged.dedup_by(|a, b| (*a, *b) == (b'/', b'/'));
    merged
}

fn drop_parameters(path: &[u8]) -> Vec<u8> {
    join(segments(path).filter_map(|segment| segment.split(|byte| *byte == b';').next()))
}

fn dots_before_parameters(segment: &[u8]) -> Option<&[u8]> {
    match segment {
        [b'.', b';', ..] => Some(b"."),
        [b'.', b'.', b';', ..] => Some(b".."),
        _ => None,
    }
}

/// RFC 3986, 5.2.4.
fn remove_dot_segments(path: &[u8]) -> Vec<u8> {
    let mut kept: Vec<&[u8]> = vec![];
    for segment in segments(path) {
        match segment {
            b"." => {}
            b".." => drop(kept.pop()),
            _ => kept.push(segment),
        }
    }
    if path.ends_with(b"/.") || path.ends_with(b"/..") {
        kept.push(b"");
    }
    join(kept.into_iter())
}

fn segments(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.split(|byte| *byte == b'/').skip(1)
}

fn join<'a>(segments: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    segments.flat_map(|segment| b"/".iter().chain(segment)).copied().collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use Normalization::{Base, DecodeAndMergeSlashes, MergeSlashes};

    fn normalized(target: &str, mode: Normalization) -> Option<String> {
        normalize(target.as_bytes(), mode).map(|target| String::from_utf8(target.into_owned()).unwrap())
    }

    #[test]
    fn each_mode_adds_to_the_one_before() {
        for (mode, target, expected) in [
            (Normalization::None, "/a/../b", "/a/../b"),
            (Base, "/a/../b?c=/../%61", "/b?c=/../%61"),
            (Base, "/a/%2e%2E/%62\\c", "/b/c"),
            (Base, "/../a/.", "/a/"),
            (Base, "/a//b%2fc%20/.d/100%", "/a//b%2fc%20/.d/100%"),
            (Base, "/a/..;x/b;y/{é}", "/b;y/%7B%C3%A9%7D"),
            (Base, "/%%32e/%%7a", "/%252e/%z"),
            (MergeSlashes, "//a///b%2f", "/a/b%2f"),
            (DecodeAndMergeSlashes, "/a%2f..%5Cb%2F/c", "/b/c"),
        ] {
            assert_eq!(normalized(target, mode).unwrap(), expected);
        }
        assert_eq!(normalized("/a%00", Base), None);
        assert_eq!(normalized("/a/%2e%2e;/b", Base), None);
    }

    #[test]
    fn servers_may_drop_parameters_and_decode_but_an_explicit_mode_decides_on_slashes() {
        let read = |path, mode| alternatives(path, mode).into_iter().map(|other| other.path).collect::<Vec<_>>();
        assert_eq!(read("//a;x", Normalization::Default), ["//a", "/a", "/a;x"]);
        assert_eq!(read("//a;x", Base), ["//a"]);
        assert_eq!(read("/a%3a%2F", Base), ["/a%3A%2F", "/a:%2F"]);
        assert!(read("//a;x", Normalization::None).is_empty() && read("/a/b", Normalization::Default).is_empty());
        let traversals =
            alternatives("/a/..%2fb", Normalization::Default).into_iter().filter(|other| other.is_traversal);
        assert_eq!(traversals.map(|other| other.path).collect::<Vec<_>>(), ["/b"]);
    }

    proptest! {
        #[test]
        fn a_server_finds_nothing_more_to_normalise(
            target in r"/(/|\.|\\|%|;|<|2|e|f|%2e|%2f|%32|%65){0,12}",
            mode in prop::sample::select(vec![Base, MergeSlashes, DecodeAndMergeSlashes]),
        ) {
            let Some(once) = normalized(&target, mode) else { return Ok(()) };
            prop_assert!(once.starts_with('/') && once.split('/').all(|segment| segment != ".."));
            prop_assert_eq!(normalized(&once, mode), Some(once));
        }
    }
}
