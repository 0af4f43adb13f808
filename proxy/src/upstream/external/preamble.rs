//! What a client sends before the bytes of a connection: the PROXY protocol, and CONNECT to an HTTP proxy.

use std::{
    io,
    net::{IpAddr, SocketAddr},
};

use isthmus_http::Transport;
use isthmus_mesh::model::{ProxyProtocol, Tunnel};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// The first bytes of version 2.
const SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// The longest response to CONNECT, in bytes.
const MAX_RESPONSE: usize = 8192;

/// Returns the header of the PROXY protocol for a client's source and destination, if they are known.
pub(crate) fn proxy_header(version: ProxyProtocol, addresses: Option<(SocketAddr, SocketAddr)>) -> Vec<u8> {
    let octets = |address: SocketAddr| match address.ip() {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    match (version, addresses.filter(|(from, to)| from.is_ipv4() == to.is_ipv4())) {
        (ProxyProtocol::V1, None) => b"PROXY UNKNOWN\r\n".to_vec(),
        (ProxyProtocol::V1, Some((from, to))) => {
            let family = if from.is_ipv4() { "TCP4" } else { "TCP6" };
            format!("PROXY {family} {} {} {} {}\r\n", from.ip(), to.ip(), from.port(), to.port()).into_bytes()
        }
        // The command LOCAL.
        (ProxyProtocol::V2, None) => [SIGNATURE, &[0x20, 0, 0, 0]].concat(),
        (ProxyProtocol::V2, Some((from, to))) => {
            // The command PROXY, the family with TCP, and the length.
            let fields = if from.is_ipv4() { [0x21, 0x11, 0, 12] } else { [0x21, 0x21, 0, 36] };
            let ports = [from, to].map(|address| address.port().to_be_bytes()).concat();
            [SIGNATURE, &fields, &octets(from), &octets(to), &ports].concat()
        }
    }
}

/// Asks an HTTP proxy for a tunnel (RFC 9110, 9.3.6). `authorization` is the value of `Proxy-Authorization`.
pub(crate) async fn open_tunnel(
    stream: &mut impl Transport,
    Tunnel { host, port }: &Tunnel,
    authorization: Option<&str>,
) -> io::Result<()> {
    let target = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    let authorization = authorization.map(|value| format!("Proxy-Authorization: {value}\r\n")).unwrap_or_default();
    stream.write_all(format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{authorization}\r\n").as_bytes()).await?;
    stream.flush().await?;
    let mut head = vec![];
    // Byte by byte, because what follows belongs to the client.
    while !head.ends_with(b"\r\n\r\n") {
        if head.len() == MAX_RESPONSE {
            return Err(io::Error::other(format!("its response to CONNECT has more than {MAX_RESPONSE} bytes")));
        }
        head.push(stream.read_u8().await?);
    }
    if matches!(head.strip_prefix(b"HTTP/1."), Some([_, b' ', b'2', ..])) {
        return Ok(());
    }
    let head = String::from_utf8_lossy(&head);
    Err(io::Error::other(format!("it refuses a tunnel to {target}: {:?}", head.lines().next().unwrap_or_default())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_of_the_header_have_source_and_destination() {
        let addresses = Some(("10.0.0.1:258".parse().unwrap(), "10.0.0.2:80".parse().unwrap()));
        assert_eq!(proxy_header(ProxyProtocol::V1, addresses), b"PROXY TCP4 10.0.0.1 10.0.0.2 258 80\r\n");
        let fields = [0x21, 0x11, 0, 12, 10, 0, 0, 1, 10, 0, 0, 2, 1, 2, 0, 80];
        assert_eq!(proxy_header(ProxyProtocol::V2, addresses)[12..], fields);
    }

    #[tokio::test]
    async fn only_a_successful_response_opens_a_tunnel_and_what_follows_stays() {
        let long = "a".repeat(MAX_RESPONSE);
        for (status, opens) in [("200 OK\r\nVia: a", true), ("403 Forbidden", false), ("", false), (&long, false)] {
            let (mut client, mut proxy) = tokio::io::duplex(2 * MAX_RESPONSE);
            proxy.write_all(format!("HTTP/1.1 {status}\r\n\r\n!").as_bytes()).await.unwrap();
            let opened = open_tunnel(&mut client, &Tunnel { host: "a.test".into(), port: 25 }, None).await;
            assert_eq!(opened.is_ok(), opens, "{status}");
            assert!(!opens || client.read_u8().await.unwrap() == b'!');
        }
    }
}
