//! The fields that belong to one connection (RFC 9110, 7.6.1). They end at the proxy, and say how the message ends and
//! whether its connection persists.

use http::StatusCode;

use super::section::HeadError;
use crate::{
    Headers, Version,
    headers::{CLIENT_CERTIFICATE, is_named},
};

/// What the fields of a message say about its connection and its body.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ConnectionFields {
    pub(super) persists: bool,
    pub(super) is_upgrade: bool,
    pub(super) is_chunked: bool,
    /// It does not count if the body is chunked.
    pub(super) content_length: Option<u64>,
}

/// Fields that `Connection` cannot remove. Otherwise a client could hide from the next hop what the proxy relies on.
const PROTECTED: [&str; 5] = ["host", "content-length", "transfer-encoding", CLIENT_CERTIFICATE, "x-forwarded-for"];

/// Reads the fields of the connection, and removes them from the others.
pub(super) fn take_connection_fields(headers: &mut Headers, version: Version) -> Result<ConnectionFields, HeadError> {
    let mut named: Vec<Box<str>> = vec![];
    let mut found = ConnectionFields { persists: version != Version::Http10, ..ConnectionFields::default() };
    let (mut has_own_fields, mut wants_upgrade, mut offers) = (false, false, false);
    for (name, value) in headers.iter() {
        match name.len() {
            10 if is_named(name, "connection") => {
                has_own_fields = true;
                for token in tokens(value) {
                    match &*token {
                        "close" => found.persists = false,
                        "keep-alive" => found.persists = true,
                        "upgrade" => wants_upgrade = true,
                        "te" => {}
                        other if PROTECTED.contains(&other) => {}
                        _ => named.push(token),
                    }
                }
            }
            14 if is_named(name, "content-length") => {
                for length in tokens(value) {
                    let length = parse_length(&length)?;
                    if found.content_length.replace(length).is_some_and(|other| other != length) {
                        return Err(HeadError::bad("it has several different Content-Length"));
                    }
                }
            }
            17 if is_named(name, "transfer-encoding") => {
                has_own_fields = true;
                // Some frameworks say "chunked" twice though the body is chunked once.
                for coding in tokens(value).iter().filter(|coding| &***coding != "identity") {
                    if &**coding != "chunked" {
                        let detail = format!("its transfer coding {coding} is not supported");
                        return Err(HeadError { status: StatusCode::NOT_IMPLEMENTED, ..HeadError::bad(detail) });
                    }
                    found.is_chunked = true;
                }
            }
            7 if is_named(name, "upgrade") => (has_own_fields, offers) = (true, true),
            2 if is_named(name, "te") => has_own_fields = true,
            10 if is_named(name, "keep-alive") => has_own_fields = true,
            16 if is_named(name, "proxy-connection") => has_own_fields = true,
            _ => {}
        }
    }
    found.is_upgrade = wants_upgrade && offers && drop_http2_offer(headers);
    if has_own_fields {
        let (is_upgrade, is_chunked) = (found.is_upgrade, found.is_chunked);
        headers.retain(|name, value| match name.len() {
            10 => !(is_named(name, "connection") || is_named(name, "keep-alive") || is_any(name, &named)),
            17 if is_named(name, "transfer-encoding") => false,
            16 if is_named(name, "proxy-connection") => false,
            14 if is_named(name, "content-length") => !is_chunked,
            7 if is_named(name, "upgrade") => is_upgrade,
            // The whole way has trailers, but no other transfer coding.
            2 if is_named(name, "te") => value.eq_ignore_ascii_case(b"trailers"),
            _ => !is_any(name, &named),
        });
    }
    Ok(found)
}

/// Removes the offer to go on in HTTP/2 (RFC 7540, 3.2, obsolete since RFC 9113): all later requests of the client would
/// be opaque bytes for one endpoint. Returns true if other protocols are offered.
fn drop_http2_offer(headers: &mut Headers) -> bool {
    let offered: Vec<_> = headers.values_of("upgrade").flat_map(split_list).map(<[u8]>::to_vec).collect();
    let others: Vec<_> = offered.iter().filter(|protocol| !is_http2(protocol)).cloned().collect();
    if others.len() < offered.len() {
        headers.remove("http2-settings");
        headers.remove("upgrade");
        if !others.is_empty() {
            headers.append("upgrade", &others.join(&b", "[..]));
        }
    }
    !others.is_empty()
}

/// Removes the optional offer to go on in TLS (RFC 2817, 3.1), which some clients make with every request. Policies would
/// have to judge such a request as a tunnel. Returns true if other protocols are offered.
pub(super) fn drop_tls_offer(headers: &mut Headers) -> bool {
    let is_tls =
        |protocol: &&[u8]| protocol.split(|byte| *byte == b'/').next().is_some_and(|name| is_named(name, "tls"));
    let offered: Vec<_> = headers.values_of("upgrade").flat_map(split_list).collect();
    if !offered.iter().any(is_tls) {
        return true;
    }
    // `TLS/1.0, HTTP/1.1` is one offer of two layers.
    let others: Vec<_> = offered.into_iter().filter(|other| !is_tls(other) && !is_named(other, "http/1.1")).collect();
    let others = others.join(&b", "[..]);
    headers.remove("upgrade");
    if !others.is_empty() {
        headers.append("upgrade", &others);
    }
    !others.is_empty()
}

/// Some servers also take the names of drafts, such as `h2c-14`, or look only at the start.
fn is_http2(protocol: &[u8]) -> bool {
    let protocol = protocol.to_ascii_lowercase();
    protocol == b"h2" || protocol.starts_with(b"h2c") || protocol.starts_with(b"http/2")
}

fn is_any(name: &[u8], named: &[Box<str>]) -> bool {
    named.iter().any(|other| is_named(name, other))
}

/// Returns the members of a list, without empty ones (RFC 9110, 5.6.1).
fn split_list(value: &[u8]) -> impl Iterator<Item = &[u8]> {
    value.split(|byte| *byte == b',').map(<[u8]>::trim_ascii).filter(|member| !member.is_empty())
}

fn tokens(value: &[u8]) -> Vec<Box<str>> {
    let lower = |token: &[u8]| String::from_utf8_lossy(token).to_ascii_lowercase().into_boxed_str();
    split_list(value).map(lower).collect()
}

fn parse_length(text: &str) -> Result<u64, HeadError> {
    let length = text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok()).flatten();
    length.ok_or_else(|| HeadError::bad("its Content-Length is not a number"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(fields: &[(&str, &str)]) -> Result<(ConnectionFields, Vec<String>), HeadError> {
        let mut headers = Headers::new();
        fields.iter().for_each(|(name, value)| headers.append(name, value.as_bytes()));
        let taken = take_connection_fields(&mut headers, Version::Http11)?;
        let left = headers
            .iter()
            .map(|(name, value)| format!("{}: {}", String::from_utf8_lossy(name), String::from_utf8_lossy(value)));
        Ok((taken, left.collect()))
    }

    #[test]
    fn fields_of_the_connection_end_here_and_others_stay() {
        let (taken, left) = take(&[
            ("Host", "a"),
            ("X-Hop", "1"),
            ("Connection", "close, X-Hop,, host"),
            ("Keep-Alive", "timeout=5"),
            ("Proxy-Connection", "keep-alive"),
            ("TE", "trailers"),
            ("Accept", "*/*"),
        ])
        .unwrap();
        assert_eq!(left, ["Host: a", "TE: trailers", "Accept: */*"]);
        assert!(!taken.persists && !taken.is_upgrade && !taken.is_chunked);
    }

    #[test]
    fn an_upgrade_stays_unless_it_is_to_http2() {
        let (taken, left) = take(&[("Connection", "Upgrade"), ("Upgrade", "websocket")]).unwrap();
        assert!(taken.is_upgrade && left == ["Upgrade: websocket"]);
        let settings = ("HTTP2-Settings", "AAMAAABkAAQAoAAAAAIAAAAA");
        let (taken, left) = take(&[("Connection", "Upgrade, HTTP2-Settings"), ("Upgrade", "h2c"), settings]).unwrap();
        assert!(!taken.is_upgrade && left.is_empty());
    }

    #[test]
    fn an_offer_of_tls_is_dropped_and_those_beside_it_stay() {
        for (offer, left) in
            [("TLS/1.2", ""), ("tls, TLS/1.0, HTTP/1.1", ""), ("TLS/1.3, websocket", "websocket"), ("tlsx", "tlsx")]
        {
            let mut headers = Headers::new();
            headers.append("Upgrade", offer.as_bytes());
            assert_eq!(drop_tls_offer(&mut headers), !left.is_empty());
            assert_eq!(headers.text_of("upgrade"), left);
        }
    }

    #[test]
    fn a_length_is_ignored_in_a_chunked_body_and_else_must_be_one_number() {
        let (taken, left) = take(&[("Content-Length", "5"), ("Transfer-Encoding", "chunked, chunked")]).unwrap();
        assert!(taken.is_chunked && left.is_empty());
        assert_eq!(take(&[("Content-Length", "5, 5")]).unwrap().0.content_length, Some(5));
        for wrong in [&[("Content-Length", "5"), ("Content-Length", "6")][..], &[("Content-Length", "+5")]] {
            assert_eq!(take(wrong).unwrap_err().status, StatusCode::BAD_REQUEST);
        }
    }
}
