//! The syntax of names in Kubernetes objects. The API server refuses a whole object for one invalid name, and names that
//! come from other clusters may never have passed an API server.

use std::fmt::Write;

use aws_lc_rs::digest::{SHA256, digest};

/// The most bytes of a DNS label, of a label's value, and of a key without its prefix.
const MAX_NAME: usize = 63;
/// The most bytes of a key's prefix.
const MAX_DOMAIN: usize = 253;
/// The bytes of the hash in a generated name. With 80 bits, no tenant finds a name that takes another tenant's object.
const HASH_BYTES: usize = 10;

/// Returns true for an RFC 1123 label, such as the name of a port.
pub(super) fn is_dns_label(text: &str) -> bool {
    is_name(text) && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
}

/// Returns true for the key of a label, or an `appProtocol`: a name, which may have a domain and a slash before it.
pub(super) fn is_qualified_name(text: &str) -> bool {
    match text.split_once('/') {
        Some((domain, name)) => domain.len() <= MAX_DOMAIN && domain.split('.').all(is_dns_label) && is_name(name),
        None => is_name(text),
    }
}

/// Returns true for the value of a label.
pub(super) fn is_label_value(text: &str) -> bool {
    text.is_empty() || is_name(text)
}

fn is_name(text: &str) -> bool {
    let is_alphanumeric = |character: char| character.is_ascii_alphanumeric();
    text.len() <= MAX_NAME
        && text.starts_with(is_alphanumeric)
        && text.ends_with(is_alphanumeric)
        && text.chars().all(|character| is_alphanumeric(character) || "-_.".contains(character))
}

/// Returns a DNS label that begins with as much of `readable` as fits, and ends with a hash of `identity`. Objects keep
/// their names across releases, so the result must not change.
pub(super) fn hashed_name(readable: &str, identity: &str) -> String {
    let mut name: String = readable.chars().take(MAX_NAME - 1 - 2 * HASH_BYTES).collect();
    name.push('-');
    for byte in digest(&SHA256, identity.as_bytes()).as_ref().iter().take(HASH_BYTES) {
        // Writing to a String cannot fail.
        let _ = write!(name, "{byte:02x}");
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_checked_as_the_api_server_checks_them() {
        for key in ["team", "Team_1.a", "example.com/Owner"] {
            assert!(is_qualified_name(key), "{key}");
        }
        for key in ["", "/a", "a/", "a/b/c", "Example.com/a", "a..b/c", "-a", "a b", "ä", &"a".repeat(64)] {
            assert!(!is_qualified_name(key), "{key}");
        }
        assert!(is_label_value("") && !is_label_value("a/b"));
        assert!(is_dns_label("tcp-2") && !is_dns_label("TCP") && !is_dns_label(""));
    }

    #[test]
    fn a_hashed_name_is_a_stable_dns_label() {
        assert_eq!(hashed_name("cart", "abc"), "cart-ba7816bf8f01cfea4141");
        assert!(is_dns_label(&hashed_name(&"a".repeat(100), "abc")));
    }
}
