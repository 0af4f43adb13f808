//! Reads the frame with which a gateway tells the cluster proxy the endpoint that it has picked.
//!
//! The frame proves nothing, and need not: it only chooses among the endpoints of the service that the client then names
//! in its handshake, and which must be exported to the cluster of the client's certificate.

use std::time::Duration;

use bytes::BytesMut;
use isthmus_core::name::EndpointId;
use isthmus_runtime::slots::Slots;
use isthmus_wire::{
    frame::{self, HEADER_LENGTH, Kind},
    tunnel::Header,
};
use tokio::{io::AsyncReadExt, net::TcpStream};

use crate::security::refusal_reason::RefusalReason;

/// Limit for the frame, which a gateway sends as soon as it is connected.
const FRAME_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the id of the endpoint. The bytes after the frame stay in the stream.
pub(super) async fn read_id(stream: &mut TcpStream, slots: &Slots) -> Result<EndpointId, RefusalReason> {
    let gateway = stream.peer_addr().or(Err(RefusalReason::HalfOpen))?;
    let slot = slots.acquire(gateway.ip());
    let reading = slot.unless_evicted(tokio::time::timeout(FRAME_TIMEOUT, read_frame(stream)));
    let header = reading.await.ok_or(RefusalReason::Displaced)?.or(Err(RefusalReason::HalfOpen))??;
    header.endpoint_id.parse().or(Err(RefusalReason::Unnamed))
}

async fn read_frame(stream: &mut TcpStream) -> Result<Header, RefusalReason> {
    let mut head = [0; HEADER_LENGTH];
    stream.read_exact(&mut head).await.or(Err(RefusalReason::HalfOpen))?;
    let mut buffer = BytesMut::from(head.as_slice());
    // The head alone shows another protocol, or a length beyond the limit. A frame without a message names no endpoint.
    if frame::next_frame(&mut buffer) != Ok(None) {
        return Err(RefusalReason::Unnamed);
    }
    let [_, _, high, low] = head;
    let mut message = vec![0; usize::from(u16::from_be_bytes([high, low]))];
    stream.read_exact(&mut message).await.or(Err(RefusalReason::HalfOpen))?;
    buffer.extend_from_slice(&message);
    let frame = frame::next_frame(&mut buffer).ok().flatten().ok_or(RefusalReason::Unnamed)?;
    frame::decode(Kind::Header, frame).or(Err(RefusalReason::Unnamed))
}
