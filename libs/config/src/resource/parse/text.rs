//! From the bytes of a file to the text of each YAML document.

use isthmus_mesh::changed_text::common_ends;

const BYTE_ORDER_MARK: char = '\u{feff}';

/// A file that is neither UTF-8 nor UTF-16.
#[derive(Debug, PartialEq, Eq)]
pub struct Undecodable {
    /// The cause and the remedy.
    pub reason: String,
    /// What can be read of it, with U+FFFD in place of the rest.
    pub text: String,
}

/// Decodes a file in UTF-8 or UTF-16, with or without a byte-order mark (YAML 1.2, 5.2).
///
/// # Errors
/// Fails if it has another encoding.
pub fn decode(bytes: Vec<u8>) -> Result<String, Undecodable> {
    let decoded = match bytes.as_slice() {
        [0, 0, ..] => Err(utf32(&bytes, u32::from_be_bytes)),
        [_, _, 0, 0, ..] => Err(utf32(&bytes, u32::from_le_bytes)),
        [0xff, 0xfe, ..] | [_, 0, ..] => utf16(&bytes, u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, _, ..] => utf16(&bytes, u16::from_be_bytes),
        _ => utf8(bytes),
    };
    let with_line_feeds = |text: String| if text.contains('\n') { text } else { text.replace('\r', "\n") };
    decoded.map(with_line_feeds).map_err(|error| Undecodable { text: with_line_feeds(error.text), ..error })
}

fn utf8(bytes: Vec<u8>) -> Result<String, Undecodable> {
    String::from_utf8(bytes).map_err(|error| {
        let valid = error.as_bytes().iter().take(error.utf8_error().valid_up_to());
        let line = valid.filter(|byte| **byte == b'\n').count() + 1;
        Undecodable {
            reason: format!("line {line} is not in UTF-8, perhaps in Windows-1252; save the file as UTF-8"),
            text: String::from_utf8_lossy(error.as_bytes()).into_owned(),
        }
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, Undecodable> {
    let (pairs, rest) = bytes.as_chunks();
    let units: Vec<_> = pairs.iter().copied().map(unit).collect();
    String::from_utf16(&units).ok().filter(|_| rest.is_empty()).ok_or_else(|| Undecodable {
        reason: "the file is damaged UTF-16; save it as UTF-8".into(),
        text: String::from_utf16_lossy(&units),
    })
}

fn utf32(bytes: &[u8], unit: fn([u8; 4]) -> u32) -> Undecodable {
    let character = |bytes: &[u8; 4]| char::from_u32(unit(*bytes)).unwrap_or(char::REPLACEMENT_CHARACTER);
    Undecodable {
        reason: "the file is in UTF-32, or not text; save it as UTF-8".into(),
        text: bytes.as_chunks().0.iter().map(character).collect(),
    }
}

/// The text of one document.
#[derive(Clone, Copy)]
pub(super) struct DocumentText<'a> {
    /// Its first line in the file, from 1.
    pub(super) line: u64,
    pub(super) text: &'a str,
}

/// Splits a file at its `---` and `...` lines (YAML 1.2, 9.1.4), so that a syntax error concerns one document only.
/// Documents without content are left out.
pub(super) fn split(text: &str) -> Vec<DocumentText<'_>> {
    split_from(1, text)
}

/// Splits a part of a file that begins with a document, at the line `first`.
pub(super) fn split_from(first: u64, text: &str) -> Vec<DocumentText<'_>> {
    let mut documents = vec![];
    let mut add = |line, text: Option<_>| {
        let text = str::trim_start_matches(text.unwrap_or_default(), BYTE_ORDER_MARK);
        if text.lines().any(|line| has_content(line) && !line.starts_with("%YAML ")) {
            documents.push(DocumentText { line, text });
        }
    };
    let (mut first_line, mut start, mut offset) = (first, 0, 0);
    for (line, number) in text.split_inclusive('\n').zip(first..) {
        let end = offset + line.len();
        if let Some(rest) = after_marker(line) {
            add(first_line, text.get(start..offset));
            (first_line, start) = if has_content(rest) { (number, end - rest.len()) } else { (number + 1, end) };
        }
        offset = end;
    }
    add(first_line, text.get(start..));
    documents
}

/// Returns the first line and both versions of the part of a file that has changed. The documents before and after it are
/// whole, and the same in both.
pub(super) fn changed_part<'a>(old: &'a str, new: &'a str) -> (u64, [&'a str; 2]) {
    let (start, end) = common_ends(old, new);
    let is_marker = |line: &str| matches!(line, "---\n" | "---\r\n");
    let (before, after) = (new.get(..start).unwrap_or_default(), new.get(new.len() - end..).unwrap_or_default());
    let start =
        start - before.split_inclusive('\n').rev().take_while(|line| !is_marker(line)).map(str::len).sum::<usize>();
    // The first line may have begun in the part that differs.
    let lines = after.split_inclusive('\n').enumerate().take_while(|(index, line)| *index == 0 || !is_marker(line));
    let end = end - lines.map(|(_, line)| line.len()).sum::<usize>();
    let first = 1 + count_lines(new.get(..start).unwrap_or_default());
    (first, [old, new].map(|text| text.get(start..text.len() - end).unwrap_or_default()))
}

/// Returns the number of line feeds.
pub(super) fn count_lines(text: &str) -> u64 {
    // A sum of bytes is vectorised.
    text.as_bytes()
        .chunks(128)
        .map(|chunk| u64::from(chunk.iter().map(|byte| u8::from(*byte == b'\n')).sum::<u8>()))
        .sum()
}

/// Splits a document where its first field comes again, as it does if a `---` is missing.
pub(super) fn split_unmarked(document: DocumentText<'_>) -> Vec<DocumentText<'_>> {
    let first = document.text.lines().find(|line| has_content(line)).unwrap_or_default();
    let key = ["apiVersion:", "kind:"].into_iter().find(|key| first.starts_with(key));
    split_before(document, |line| key.is_some_and(|key| line.starts_with(key)))
}

/// Splits a `List` that cannot be parsed into its items.
pub(super) fn split_items(document: DocumentText<'_>) -> Vec<DocumentText<'_>> {
    let is_item = |line: &str| line.trim_start_matches([' ', '-', '{', '"']).starts_with("apiVersion");
    let is_list = document.text.lines().any(|line| line.trim_start_matches([' ', '"']).starts_with("items"));
    split_before(document, |line| is_list && is_item(line) || line.starts_with("kind: List"))
}

fn split_before(mut rest: DocumentText<'_>, begins: impl Fn(&str) -> bool) -> Vec<DocumentText<'_>> {
    let (mut parts, mut offset) = (vec![], 0);
    for (line, number) in rest.text.split_inclusive('\n').zip(rest.line..) {
        if let Some((before, text)) = rest.text.split_at_checked(offset).filter(|_| offset > 0 && begins(line)) {
            parts.push(DocumentText { text: before, ..rest });
            (rest, offset) = (DocumentText { line: number, text }, 0);
        }
        offset += line.len();
    }
    parts.push(rest);
    parts
}

fn after_marker(line: &str) -> Option<&str> {
    let line = line.trim_start_matches(BYTE_ORDER_MARK);
    let rest = line.strip_prefix("---").or_else(|| line.strip_prefix("..."))?;
    rest.chars().next().is_none_or(|next| next.is_whitespace() || next == '#').then_some(rest)
}

fn has_content(line: &str) -> bool {
    line.trim_start().chars().next().is_some_and(|first| first != '#')
}
