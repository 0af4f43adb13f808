//! Asks a DNS server whether it serves the zone.

use std::{io, net::SocketAddr};

use isthmus_mesh::family;
use tokio::net::UdpSocket;

/// A query for the TXT record `dns-version.clusterset.local`, which control always has (RFC 1035, 4.1).
pub const VERSION: &[u8] = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x0bdns-version\x0aclusterset\x05local\0\0\x10\0\x01";
/// A query for the SOA record of `svc.clusterset.local`, which the proxy of a pod always has.
pub const SOA: &[u8] = b"\0\x02\x01\0\0\x01\0\0\0\0\0\0\x03svc\x0aclusterset\x05local\0\0\x06\0\x01";
const SERVFAIL: u8 = 2;

/// What a server responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Answer {
    /// It has the record.
    Record,
    /// It does not have the record.
    NoRecord,
    /// It could not find out.
    Failure,
}

/// Sends a query once. The caller limits the time.
///
/// # Errors
/// If the server cannot be reached.
pub async fn ask(server: SocketAddr, query: &[u8]) -> io::Result<Answer> {
    let socket = UdpSocket::bind((family::unspecified(server.ip()), 0)).await?;
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut response = [0_u8; 512];
    socket.recv(&mut response).await?;
    let [_, _, _, flags, _, _, _, answer_count, ..] = response;
    Ok(match flags & 0xF {
        SERVFAIL => Answer::Failure,
        _ if answer_count > 0 => Answer::Record,
        _ => Answer::NoRecord,
    })
}
