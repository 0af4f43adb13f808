//! The lines of a request's headers by their folded names. The headers are read once, however many of them the rules test.

use std::ops::Range;

use crate::{hash::fnv1a, request::route::RequestHead};

/// The usual request fits without growing the buffers.
const USUAL_BYTES: usize = 1024;
const USUAL_LINES: usize = 32;

/// A copy of the headers. A request lends its lines only while it visits them.
pub(super) struct HeaderLines {
    text: String,
    /// In the order of their hashes. Lines with the same hash keep the order of the request.
    lines: Vec<Line>,
}

struct Line {
    hash: u64,
    name: Range<usize>,
    value: Range<usize>,
}

impl HeaderLines {
    pub(super) fn of(request: &RequestHead<'_>) -> Self {
        let mut text = String::with_capacity(USUAL_BYTES);
        let mut lines = Vec::with_capacity(USUAL_LINES);
        let mut append = |part: &str| {
            text.push_str(part);
            text.len() - part.len()..text.len()
        };
        request.headers.each(&mut |name, value| {
            lines.push(Line { hash: folded_hash(name), name: append(name), value: append(value) });
        });
        lines.sort_by_key(|line| line.hash);
        Self { text, lines }
    }

    /// Returns each [`folded_hash`] that a line has, once.
    pub(super) fn hashes(&self) -> impl Iterator<Item = u64> {
        self.lines.chunk_by(|one, other| one.hash == other.hash).filter_map(|lines| Some(lines.first()?.hash))
    }

    /// Returns the name and the value of each line that an application may take for the header `name`.
    pub(super) fn named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        let hash = folded_hash(name);
        let first = self.lines.partition_point(|line| line.hash < hash);
        let candidates = self.lines.iter().skip(first).take_while(move |line| line.hash == hash);
        let texts =
            candidates.filter_map(|line| self.text.get(line.name.clone()).zip(self.text.get(line.value.clone())));
        // A caller can choose names with the same hash.
        texts.filter(move |(own, _)| folded(own).eq(folded(name)))
    }
}

/// Returns a hash that is the same for all names that an application may confuse.
pub(super) fn folded_hash(name: &str) -> u64 {
    fnv1a(folded(name))
}

/// Returns the name of a header as CGI and similar servers tell names apart.
fn folded(name: &str) -> impl Iterator<Item = u8> {
    name.bytes().map(|byte| if byte.is_ascii_alphanumeric() { byte.to_ascii_lowercase() } else { b'-' })
}
