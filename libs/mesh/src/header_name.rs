//! The names of headers, and which of them configuration may change.

/// Fields that frame a message or belong to one connection (RFC 9110, 7.6.1).
const RESERVED: [&str; 7] =
    ["connection", "content-length", "keep-alive", "proxy-connection", "te", "transfer-encoding", "upgrade"];

/// Returns true if configuration may change the header with this lower-case name.
#[must_use]
pub fn is_changeable(name: &str) -> bool {
    is_token(name) && !RESERVED.contains(&name) && !name.starts_with("x-isthmus-")
}

/// Returns true if a text is a token (RFC 9110, 5.6.2).
#[must_use]
pub fn is_token(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(is_token_byte)
}

/// Returns true if a token may have this byte.
#[must_use]
pub fn is_token_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte)
}

/// Says why the header with this lower-case name cannot be changed.
///
/// # Errors
/// The reason, as a part of a sentence.
pub fn check(name: &str) -> Result<(), String> {
    if !is_token(name) {
        return Err(format!("{name:?} is not the name of a header; use letters, digits and '-'"));
    }
    if !is_changeable(name) {
        return Err(format!("proxies set {name} themselves for each connection, so it cannot be changed"));
    }
    Ok(())
}
