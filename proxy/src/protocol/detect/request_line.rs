//! Recognizes the first line of an HTTP request, byte by byte and as leniently as servers do: with any method, behind
//! empty lines, and with other blanks than spaces. The preface of HTTP/2 is such a line too.

use isthmus_mesh::header_name::is_token_byte;

/// How the third word of a request line begins. A digit follows.
const VERSION: &[u8] = b"HTTP/";

/// Reads the first line that is not empty. Its size does not depend on the length of that line.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RequestLine {
    /// Words that have begun.
    words: u8,
    is_in_word: bool,
    /// Bytes of [`VERSION`] that the third word has.
    matched: usize,
    is_request: Option<bool>,
}

impl RequestLine {
    /// Reads the next bytes. Returns whether the line begins a request; `None`: that is still open.
    pub(crate) fn read(&mut self, bytes: &[u8]) -> Option<bool> {
        for byte in bytes {
            if self.is_request.is_some() {
                break;
            }
            self.is_request = self.next(*byte);
        }
        self.is_request
    }

    fn next(&mut self, byte: u8) -> Option<bool> {
        if byte == b'\n' {
            // Servers pass over empty lines (RFC 9112, 2.2).
            return (self.words > 0).then_some(false);
        }
        if is_blank(byte) {
            self.is_in_word = false;
            return None;
        }
        if !std::mem::replace(&mut self.is_in_word, true) {
            self.words = self.words.saturating_add(1);
        }
        match (self.words, VERSION.get(self.matched)) {
            (1, _) => (!is_token_byte(byte)).then_some(false),
            (2, _) => None,
            (3, Some(expected)) if *expected == byte => {
                self.matched += 1;
                None
            }
            (3, None) => Some(byte.is_ascii_digit()),
            _ => Some(false),
        }
    }
}

/// Returns true for the bytes that some server takes for a space.
pub(super) fn is_blank(byte: u8) -> bool {
    matches!(byte, 9..=13 | 0x1c..=0x20 | 0x85 | 0xa0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_recognized_in_pieces_of_any_size_and_other_protocols_are_not() {
        for (text, expected) in [
            ("GET / HTTP/1.1", Some(true)),
            ("\r\n\n PROPFIND\t/a  HTTP/1.0", Some(true)),
            ("PRI * HTTP/2.0", Some(true)),
            ("M-SEARCH * HTTP/1.1", Some(true)),
            ("GET / HTTP/", None),
            ("\r\n", None),
            ("GET key\r\nGET / HTTP/1.1", Some(false)),
            ("CONNECT {\"verbose\":false}\r\n", Some(false)),
            ("<134>1 2026-01-01 a: GET / HTTP/1.1\n", Some(false)),
            ("{\"line\": \"GET / HTTP/1.1\"}\n", Some(false)),
            ("\u{16}\u{3}\u{1}", Some(false)),
            ("SSH-2.0-client\r\n", Some(false)),
            ("DESCRIBE rtsp://a RTSP/1.0\r\n", Some(false)),
        ] {
            for size in 1..=text.len() {
                let mut line = RequestLine::default();
                let read = text.as_bytes().chunks(size).map(|piece| line.read(piece)).last().flatten();
                assert_eq!(read, expected, "{text:?} in pieces of {size}");
            }
        }
    }
}
