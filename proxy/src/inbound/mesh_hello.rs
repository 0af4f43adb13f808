//! Recognises a proxy of this mesh at a port of the application, which it dials if a NetworkPolicy closes port 15006.
//! The bytes stay in the socket, so every other client is served as if nobody had looked.

use std::{io, mem::MaybeUninit, net::SocketAddr, time::Duration};

use isthmus_http::Rewind;
use isthmus_mesh::{model::security::MtlsMode, statement::Protocol};
use isthmus_wire::movable::begins_resume;
use socket2::SockRef;
use tokio::{net::TcpStream, time::timeout};

use super::{HANDSHAKE_TIMEOUT, application::application_at};
use crate::{protocol::detect::read_client_hello, upstream::inner_protocol::InnerProtocol, worker::Worker};

/// The length of the header of a TLS record (RFC 8446, 5.1).
const RECORD_HEADER: usize = 5;
/// The ClientHello of a proxy is one record, and shorter than this.
const MAX_RECORD: usize = 8 * 1024;

/// Returns true if the client begins with a ClientHello that offers an inner protocol, or continues a movable stream.
/// Fails if the client has left.
pub(super) async fn is_next(
    worker: &Worker,
    stream: &TcpStream,
    to: SocketAddr,
    first_bytes_timeout: Duration,
) -> io::Result<bool> {
    let mut head = [0; RECORD_HEADER + 1];
    // The kernel is asked, because the runtime has not learned yet whether a new socket is readable.
    let limit = match SockRef::from(stream).peek(&mut [MaybeUninit::uninit()]) {
        Ok(_) => HANDSHAKE_TIMEOUT,
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            allowed_silence(worker, stream.peer_addr()?, to, first_bytes_timeout)
        }
        Err(error) => return Err(error),
    };
    if limit.is_zero() {
        return Ok(false);
    }
    timeout(limit, stream.peek(&mut head)).await.unwrap_or(Ok(0))?;
    if begins_resume(head) {
        return Ok(true);
    }
    let Some(length) = hello_length(head) else { return Ok(false) };
    // It is boxed, so that plaintext connections reserve no room for a parser.
    Box::pin(timeout(HANDSHAKE_TIMEOUT, offers_inner_protocol(stream, length))).await.unwrap_or(Ok(false))
}

/// Returns how long to wait for a silent client. A proxy's ClientHello arrives with its connection unless the proxy stalls
/// ([`isthmus_runtime::pod_dialer`]), so there is a wait only where it delays no server that speaks first.
fn allowed_silence(worker: &Worker, client: SocketAddr, to: SocketAddr, first_bytes_timeout: Duration) -> Duration {
    let snapshot = worker.shared.snapshot.load();
    // A gateway never sends plaintext, and the ClientHello may still be on its way from the other cluster.
    if snapshot.mesh.iter().flat_map(|mesh| &mesh.gateways).any(|gateway| gateway.ip() == client.ip()) {
        return HANDSHAKE_TIMEOUT;
    }
    let is_strict = worker.shared.policies.of_port(to.port()).is_some_and(|port| port.mtls == MtlsMode::Strict);
    let is_opaque = application_at(worker, to, client.ip()).protocol == Protocol::Tcp;
    if is_opaque && !is_strict { Duration::ZERO } else { first_bytes_timeout }
}

/// Returns the length of the record that begins with these bytes, if it can be the ClientHello of a proxy.
fn hello_length(head: [u8; RECORD_HEADER + 1]) -> Option<usize> {
    // The record is of a handshake and names TLS 1.0, and its message has the type of a ClientHello.
    let [22, 3, 1, high, low, 1] = head else { return None };
    Some(RECORD_HEADER + usize::from(u16::from_be_bytes([high, low]))).filter(|length| *length <= MAX_RECORD)
}

async fn offers_inner_protocol(stream: &TcpStream, length: usize) -> io::Result<bool> {
    let mut record = vec![0; length];
    let mut pause = Duration::from_millis(1);
    // A socket with unread bytes stays readable, so no event tells that the rest has arrived.
    while stream.peek(&mut record).await? < length {
        tokio::time::sleep(pause).await;
        pause *= 2;
    }
    let hello = read_client_hello(&mut Rewind::new(record.as_slice())).await;
    let inner = InnerProtocol::all_alpn();
    Ok(hello.is_some_and(|hello| hello.protocols.iter().any(|name| inner.contains(&name.as_slice()))))
}
