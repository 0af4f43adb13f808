//! Recognises the requests of web pages whose own host name resolves to a loopback address (DNS rebinding).

use std::net::IpAddr;

use http::{HeaderMap, Uri, header};

/// Returns the host of a request if it is a name other than `localhost`.
#[must_use]
pub fn foreign_host(uri: &Uri, headers: &HeaderMap) -> Option<String> {
    let header = headers.get(header::HOST).map(|host| String::from_utf8_lossy(host.as_bytes()).into_owned());
    let hosts = uri.authority().map(|authority| authority.as_str().to_owned()).into_iter().chain(header);
    hosts.into_iter().find(|host| !is_local_name(host))
}

fn is_local_name(host: &str) -> bool {
    let without_port = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) && !name.ends_with(':') => name,
        _ => host,
    };
    let name = without_port.trim_start_matches('[').trim_end_matches(']');
    name.is_empty() || name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_and_localhost_are_local_names() {
        for host in
            ["127.0.0.1", "127.1.2.1:15000", "localhost:8080", "LOCALHOST", "[::1]:15000", "::1", "10.0.0.7", ""]
        {
            assert!(is_local_name(host), "{host}");
        }
        for host in ["evil.example", "evil.example:15000", "localhost.evil.example", "127.0.0.1.nip.io", "a:b"] {
            assert!(!is_local_name(host), "{host}");
        }
    }
}
