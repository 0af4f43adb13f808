//! The checksum of a stored JSON object. It is the last field, and covers all bytes before it:
//!
//! ```text
//! {"version":1,"body":[3],"checksum":"<the first 16 hexadecimal digits of SHA-256>"}
//! ```
//!
//! Releases before 0.4.0 skip the field and do not write it, so they and later releases read each other's files.

use std::io::{self, Write};

use aws_lc_rs::digest::{Context, Digest, SHA256, digest};

const FIELD: &str = r#","checksum":""#;
/// The name of the field, 16 digits, a quote and a brace.
const TRAILER_LENGTH: usize = FIELD.len() + 18;

/// Stored bytes have changed since they were written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("its checksum does not match")]
pub struct Mismatch;

/// Returns the checksum of any bytes.
#[must_use]
pub fn checksum(bytes: &[u8]) -> u64 {
    shorten(&digest(&SHA256, bytes))
}

fn shorten(digest: &Digest) -> u64 {
    digest.as_ref().iter().take(8).fold(0, |sum, byte| (sum << 8) | u64::from(*byte))
}

/// Returns what replaces the closing brace of an object whose other bytes have this checksum.
#[must_use]
pub fn trailer(checksum: u64) -> String {
    format!(r#"{FIELD}{checksum:016x}"}}"#)
}

/// Adds the checksum to a JSON object with at least one field. Any other JSON stays as it is.
#[must_use]
pub fn append(mut json: Vec<u8>) -> Vec<u8> {
    if json.ends_with(b"}") && json != b"{}" {
        json.pop();
        let trailer = trailer(checksum(&json));
        json.extend_from_slice(trailer.as_bytes());
    }
    json
}

/// Verifies the checksum. Returns the bytes that it covers, or `None` if there is no checksum.
///
/// # Errors
/// [`Mismatch`].
pub fn verify(json: &[u8]) -> Result<Option<&[u8]>, Mismatch> {
    let parts = json.split_last_chunk::<TRAILER_LENGTH>().filter(|(_, end)| end.starts_with(FIELD.as_bytes()));
    let Some((covered, end)) = parts else { return Ok(None) };
    if end.as_slice() == trailer(checksum(covered)).as_bytes() { Ok(Some(covered)) } else { Err(Mismatch) }
}

/// Returns true if two files are equal, or differ only in that one has a valid checksum and the other has none.
#[must_use]
pub fn is_same_content(one: &[u8], other: &[u8]) -> bool {
    let extends = |checked: &[u8], plain: &[u8]| {
        verify(checked).ok().flatten().is_some_and(|covered| plain.strip_suffix(b"}") == Some(covered))
    };
    one == other || extends(one, other) || extends(other, one)
}

/// Writes an object that should not be in memory as a whole. `write` writes all of it except the closing brace.
///
/// # Errors
/// Fails if `write` or `out` does.
pub fn write_object(out: &mut dyn Write, write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> io::Result<()> {
    let mut hashing = Hashing { out, context: Context::new(&SHA256) };
    write(&mut hashing)?;
    let Hashing { out, context } = hashing;
    out.write_all(trailer(shorten(&context.finish())).as_bytes())
}

struct Hashing<'a> {
    out: &'a mut dyn Write,
    context: Context,
}

impl Write for Hashing<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.out.write_all(bytes)?;
        self.context.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_is_the_last_field_however_the_object_is_written() {
        let expected = br#"{"a":1,"checksum":"8b0f0d75aabe01bb"}"#.to_vec();
        assert_eq!(append(br#"{"a":1}"#.to_vec()), expected);
        let mut streamed: Vec<u8> = vec![];
        write_object(&mut streamed, |out| out.write_all(br#"{"a":1"#)).unwrap();
        assert_eq!(streamed, expected);
        assert_eq!(verify(&expected), Ok(Some(br#"{"a":1"#.as_slice())));
        assert!(is_same_content(&expected, br#"{"a":1}"#) && is_same_content(br#"{"a":1}"#, &expected));
        assert!(!is_same_content(&expected, br#"{"a":2}"#));
        for other in ["null", "{}", "[{}]"] {
            assert_eq!(append(other.into()), other.as_bytes());
        }
    }
}
