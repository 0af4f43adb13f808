//! Brings a request into the form in which it is judged and forwarded, and refuses what a policy and a server might read
//! differently.

use std::borrow::Cow;

use isthmus_http::{Method, RequestHead, Target, Version};
use isthmus_mesh::{
    model::ingress::Normalization,
    request::{path, route::split_authority},
};

use crate::protocol::headers::set_authority;

/// Leaves a request with a normalised path as its target, and at most one host. The error is the reason for a 400.
pub(crate) fn canonicalize(head: &mut RequestHead, mode: Normalization) -> Result<(), &'static str> {
    // Some frameworks take `delete` for DELETE.
    if head.method.as_str().bytes().any(|byte| byte.is_ascii_lowercase()) {
        return Err("its method must be in upper case");
    }
    // After a server's careless 200, the next requests would reach it as opaque bytes.
    if head.method == Method::CONNECT {
        return Err("CONNECT is not served here; declare the port as TCP");
    }
    if !is_single(head, "content-length", |length| !length.is_empty() && length.iter().all(u8::is_ascii_digit)) {
        return Err("its Content-Length must be one number");
    }
    // The target counts, whatever `Host` says (RFC 9112, 3.2.2).
    if let Some(authority) = url_authority(&head.target) {
        set_authority(head, &authority);
    }
    if !is_single(head, "host", is_authority) || !head.headers.contains("host") && head.version != Version::Http10 {
        return Err("it must name one valid host");
    }
    let target = head.target.as_bytes();
    if head.method == Method::OPTIONS && target == b"*" {
        return Ok(());
    }
    if !target.starts_with(b"/") || target.contains(&b'#') {
        return Err("its target is not a path");
    }
    let normal = path::normalize(target, mode).ok_or("its path has an escaped NUL or a disguised dot segment")?;
    if let Cow::Owned(normal) = normal {
        head.target = Target::new(&normal);
    }
    Ok(())
}

/// Returns true if a field is missing, or is there once and valid.
fn is_single(head: &RequestHead, name: &str, is_valid: fn(&[u8]) -> bool) -> bool {
    head.headers.values_of(name).enumerate().all(|(index, value)| index == 0 && is_valid(value))
}

/// Returns the authority of a target that is an HTTP URL.
fn url_authority(target: &Target) -> Option<String> {
    let authority = target.authority()?;
    let begins = |start: &[u8]| target.as_bytes().get(..start.len()).is_some_and(|own| own.eq_ignore_ascii_case(start));
    (begins(b"http://") || begins(b"https://")).then(|| authority.to_owned())
}

/// Returns true for a name or an address, with or without a port.
fn is_authority(authority: &[u8]) -> bool {
    let Ok((host, _)) = str::from_utf8(authority).map(split_authority) else { return false };
    match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte)),
    }
}
