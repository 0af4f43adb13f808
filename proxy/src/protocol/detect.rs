//! Detects the protocol of a client from its first bytes: HTTP/1.1, HTTP/2, or opaque bytes.

mod client_hello;
mod opaque;
mod request_line;

use std::{io, time::Duration};

use isthmus_http::Rewind;
use tokio::io::AsyncRead;

pub use self::client_hello::{ClientHello, read_client_hello, server_name};
use self::request_line::is_blank;
pub(crate) use self::{opaque::Opaque, request_line::RequestLine};

const METHODS: [&[u8]; 9] =
    [b"GET ", b"HEAD ", b"POST ", b"PUT ", b"DELETE ", b"CONNECT ", b"OPTIONS ", b"TRACE ", b"PATCH "];
/// The start of the HTTP/2 connection preface (RFC 9113, 3.4), which is enough to detect it.
const PREFACE: &[u8] = b"PRI * HTTP/2.0";
/// How long bytes wait for the rest of a line that may be a request with an unusual method.
const LINE_TIMEOUT: Duration = Duration::from_millis(300);
/// An unfinished line with a usual method is left to the HTTP server and its limits once it has more bytes than this.
const MAX_UNCLEAR_LINE: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Detected {
    /// HTTP/1.1 or HTTP/2. The HTTP server tells them apart.
    Http,
    /// Opaque bytes.
    Opaque,
    /// The client has sent too little. It may wait for the server to speak first.
    Silent,
}

/// What the first bytes of a client say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Beginning {
    Http,
    Opaque,
    /// Nothing yet, or the start of a usual method.
    Short,
    /// An unusual request line, or a message that is complete as it is.
    Unclear,
}

fn classify(bytes: &[u8]) -> Beginning {
    let start = bytes.iter().position(|byte| !is_blank(*byte)).unwrap_or(bytes.len());
    let line = bytes.get(start..).unwrap_or_default();
    let mut prefixes = METHODS.iter().copied().chain([PREFACE]);
    if let Some(rest) = METHODS.iter().find_map(|method| line.strip_prefix(*method)) {
        return classify_after_method(line, rest);
    }
    if line.starts_with(PREFACE) {
        return Beginning::Http;
    }
    match RequestLine::default().read(line) {
        Some(true) => Beginning::Http,
        Some(false) => Beginning::Opaque,
        None if line.is_empty() && !bytes.is_empty() => Beginning::Unclear,
        None if prefixes.any(|prefix| prefix.starts_with(line)) => Beginning::Short,
        None if has_method_and_path(line) => Beginning::Unclear,
        None => Beginning::Opaque,
    }
}

/// Classifies a line with a usual method by the `rest` behind that method. NATS, Redis, RTSP and SIP use the same words.
fn classify_after_method(line: &[u8], rest: &[u8]) -> Beginning {
    let rest = rest.trim_ascii_start();
    // A malformed request counts as HTTP, because a lenient server would read its fields, which no policy has seen.
    let has_path = [&b"/"[..], b"http://", b"https://"].iter().any(|start| rest.starts_with(start));
    if has_path || RequestLine::default().read(line) == Some(true) {
        return Beginning::Http;
    }
    let first_line = line.split(|byte| *byte == b'\n').next().unwrap_or_default();
    if first_line.windows(6).any(|word| word.eq_ignore_ascii_case(b" HTTP/")) {
        Beginning::Http
    } else if first_line.len() < line.len() || rest.starts_with(b"{") {
        Beginning::Opaque
    } else if line.len() > MAX_UNCLEAR_LINE {
        Beginning::Http
    } else if rest.is_empty() {
        Beginning::Short
    } else {
        Beginning::Unclear
    }
}

/// Returns true if a line begins with a word in upper case and the start of a path or URL.
fn has_method_and_path(line: &[u8]) -> bool {
    let mut words = line.split(|byte| is_blank(*byte));
    let method = words.next().unwrap_or_default();
    let target = words.find(|word| !word.is_empty()).unwrap_or_default();
    !method.iter().any(u8::is_ascii_lowercase)
        && [&b"/"[..], b"*", b"http"].iter().any(|start| target.starts_with(start))
}

/// Returns true if a client that has been detected as one of HTTP speaks HTTP/2.
pub(crate) fn is_http2_client(bytes: &[u8]) -> bool {
    bytes.starts_with(PREFACE)
}

/// Returns true if the first bytes of a server are a response of HTTP/1, or the settings of HTTP/2, which some servers
/// send at once (RFC 9113, 3.4 and 6.5).
pub(crate) fn is_http_server(bytes: &[u8]) -> bool {
    let is_settings = matches!(bytes, [_, _, length, 4, 0, 0, 0, 0, 0, ..] if length % 6 == 0);
    bytes.starts_with(b"HTTP/") || is_settings
}

/// Detects the protocol of a client that sends its first bytes within `timeout`.
pub(crate) async fn detect_within<S>(stream: S, timeout: Duration) -> io::Result<(Detected, Rewind<S>)>
where
    S: AsyncRead + Unpin,
{
    let mut stream = Rewind::new(stream);
    let detected = match tokio::time::timeout(timeout, detect(&mut stream)).await {
        Ok(detected) => detected?,
        Err(_) => Detected::Silent,
    };
    Ok((detected, stream))
}

/// Reads until the protocol is detected. The bytes stay in the stream, also if the future is dropped.
pub(crate) async fn detect<S: AsyncRead + Unpin>(stream: &mut Rewind<S>) -> io::Result<Detected> {
    loop {
        let read = match classify(stream.buffer()) {
            Beginning::Http => return Ok(Detected::Http),
            Beginning::Opaque => return Ok(Detected::Opaque),
            Beginning::Short => stream.fill().await?,
            // The client may wait for a response to what it has sent.
            Beginning::Unclear => match tokio::time::timeout(LINE_TIMEOUT, stream.fill()).await {
                Ok(read) => read?,
                Err(_) => return Ok(Detected::Opaque),
            },
        };
        if read == 0 {
            return Ok(Detected::Opaque);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[test]
    fn http_is_detected_from_as_few_bytes_as_possible() {
        for (bytes, expected) in [
            (&b"GET / HTTP/1.1"[..], Beginning::Http),
            (b"GET /", Beginning::Http),
            (b"GET ", Beginning::Short),
            (b"CONNECT db:5432", Beginning::Unclear),
            (b"CONNECT db:5432 HTTP/1.1", Beginning::Http),
            (b"OPTIONS * HTTP/1.1\r\n", Beginning::Http),
            (b"GET a b HTTP/1.1\r\n", Beginning::Http),
            (b"CONNECT {\"verbose\":false", Beginning::Opaque),
            (b"GET key\r\n", Beginning::Opaque),
            (b"OPTIONS * RTSP/1.0\r\n", Beginning::Opaque),
            (b"OPTIONS sip:a@b SIP/2.0\r\n", Beginning::Opaque),
            (b"PRI * HTTP/2.0\r\n\r\nSM", Beginning::Http),
            (b"\r\n\r\nGET /", Beginning::Http),
            (b"PROPFIND /a HTTP/1.1\r\n", Beginning::Http),
            (b"", Beginning::Short),
            (b"P", Beginning::Short),
            (b"\r\n", Beginning::Unclear),
            (b"PROPFIND /a", Beginning::Unclear),
            (b"\x16\x03\x01", Beginning::Opaque),
            (b"GETTING", Beginning::Opaque),
            (b"hello", Beginning::Opaque),
            (b"set key 1", Beginning::Opaque),
        ] {
            assert_eq!(classify(bytes), expected, "{}", String::from_utf8_lossy(bytes));
        }
    }

    #[test]
    fn servers_of_http2_may_speak_first() {
        assert!(is_http_server(b"\0\0\x06\x04\0\0\0\0\0\0\x03\0\0\0\x64") && is_http_server(b"HTTP/1.1 408 "));
        assert!(!is_http_server(b"220 mail\r\n") && !is_http_server(b"\x4a\0\0\0\x0a8.0") && !is_http_server(b""));
    }

    proptest::proptest! {
        /// Any bytes, in any pieces, are passed on completely.
        #[test]
        fn arbitrary_bytes_cause_no_panic_and_are_kept(sent in proptest::collection::vec(0u8.., 0..64), real in 0usize..10) {
            let prefixes: Vec<&[u8]> = METHODS.iter().copied().chain([PREFACE]).collect();
            for (sent, is_http) in [(sent.clone(), false), ([prefixes[real], b"/".as_slice(), sent.as_slice()].concat(), true)] {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
                let (detected, rest) = runtime.block_on(async {
                    let mut stream = Rewind::new(sent.as_slice());
                    let detected = detect(&mut stream).await.unwrap();
                    let mut rest = vec![];
                    stream.read_to_end(&mut rest).await.unwrap();
                    (detected, rest)
                });
                proptest::prop_assert!(detected == Detected::Http || !is_http);
                proptest::prop_assert_eq!(rest, sent);
            }
        }
    }

    #[tokio::test]
    async fn the_bytes_of_a_silent_client_are_kept() {
        let (mut client, server) = tokio::io::duplex(64);
        tokio::io::AsyncWriteExt::write_all(&mut client, b"P").await.unwrap();
        let (detected, mut stream) = detect_within(server, Duration::from_millis(5)).await.unwrap();
        drop(client);
        let mut all = vec![];
        stream.read_to_end(&mut all).await.unwrap();
        assert_eq!((detected, all.as_slice()), (Detected::Silent, b"P".as_slice()));
    }

    #[tokio::test]
    async fn bytes_that_were_read_for_detection_are_kept() {
        let mut stream = Rewind::new(&b"SSH-2.0-client\r\n"[..]);
        assert_eq!(detect(&mut stream).await.unwrap(), Detected::Opaque);
        let mut all = vec![];
        stream.read_to_end(&mut all).await.unwrap();
        assert_eq!(all, b"SSH-2.0-client\r\n");
    }
}
