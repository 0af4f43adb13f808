//! Which fields a script may write. It must not speak for a proxy, and must not break the framing of a message.

use isthmus_http::{
    Headers,
    headers::{CLIENT_CERTIFICATE, is_spelling},
};
use isthmus_lua::Change;
use isthmus_mesh::{header_name::is_token, request::headers::is_changeable};

use crate::protocol::{headers::EXTERNAL_ADDRESS, mesh_headers};

pub(super) const CONTENT_LENGTH: &str = "content-length";
/// The fields by which a proxy tells the next one or the application who the client is.
const IDENTITIES: [&str; 2] = [CLIENT_CERTIFICATE, EXTERNAL_ADDRESS];
/// The beginnings of the names of the fields that proxies send each other.
const PROXY_PREFIXES: [&str; 2] = [mesh_headers::PREFIX, "x-envoy-peer-metadata"];

/// Why a change is not made.
pub(super) enum Refusal {
    /// The field belongs to one connection, and the proxy sets it for the next.
    HopByHop,
    /// Only a proxy may say that.
    Protected,
    /// The message would be invalid.
    Invalid(String),
}

/// Checks the change of a field that is no pseudo-header.
pub(super) fn check(name: &str, change: Change<'_>) -> Result<(), Refusal> {
    let bytes = name.as_bytes();
    if PROXY_PREFIXES.iter().any(|prefix| bytes.get(..prefix.len()).is_some_and(|start| is_spelling(start, prefix))) {
        return Err(Refusal::Protected);
    }
    if is_token(name) && !is_changeable(name) && name != CONTENT_LENGTH {
        return Err(Refusal::HopByHop);
    }
    let (Change::Add(value) | Change::Replace(value)) = change else {
        // Without the address, a sidecar's policies would not know the client. Nobody gains from a missing certificate.
        return if name == EXTERNAL_ADDRESS { Err(Refusal::Protected) } else { Ok(()) };
    };
    if IDENTITIES.iter().any(|identity| is_spelling(bytes, identity)) {
        return Err(Refusal::Protected);
    }
    if !is_token(name) {
        return Err(Refusal::Invalid(format!("{name:.80?} is not the name of a header")));
    }
    if !is_valid_value(value) {
        return Err(Refusal::Invalid(format!("the value of {name:.80} has a line break or another control character")));
    }
    Ok(())
}

pub(super) fn is_valid_value(value: &[u8]) -> bool {
    !value.iter().any(|byte| byte.is_ascii_control() && *byte != b'\t')
}

/// Makes a change that has been checked. HTTP/2 allows no white space around a value.
pub(super) fn apply(headers: &mut Headers, name: &str, change: Change<'_>) {
    // A server that reads `x_user` as `x-user` would otherwise get the client's value in place of the script's.
    if !matches!(change, Change::Add(_)) {
        headers.remove_spellings(name);
    }
    if let Change::Add(value) | Change::Replace(value) = change {
        headers.append(name, value.trim_ascii());
    }
}

/// Returns the headers of a message that a script has made, without those that it may not write or that frame a body.
pub(super) fn of_new_message(fields: &[(String, Vec<u8>)]) -> Result<Headers, String> {
    let mut headers = Headers::new();
    for (name, value) in fields.iter().filter(|(name, _)| !name.starts_with(':') && name != CONTENT_LENGTH) {
        match check(name, Change::Add(value)) {
            Ok(()) => apply(&mut headers, name, Change::Add(value)),
            Err(Refusal::HopByHop | Refusal::Protected) => {}
            Err(Refusal::Invalid(reason)) => return Err(reason),
        }
    }
    Ok(headers)
}

/// Returns the fields with their names in lower case.
pub(super) fn listed(headers: &Headers) -> impl Iterator<Item = (String, Vec<u8>)> {
    headers.iter().map(|(name, value)| (String::from_utf8_lossy(name).to_ascii_lowercase(), value.to_vec()))
}
