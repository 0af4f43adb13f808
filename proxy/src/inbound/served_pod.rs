//! Reads the frame with which a gateway tells the cluster proxy the endpoint that it has picked.
//!
//! The frame proves nothing, and need not: it only chooses among the endpoints of the service that the client then names
//! in its handshake, and which must be exported to the cluster of the client's certificate.

use std::{io, time::Duration};

use isthmus_mesh::name::EndpointId;
use isthmus_runtime::slots::Slots;
use isthmus_wire::{frame::Kind, tunnel::Header};
use tokio::net::TcpStream;

use crate::{security::refusal_reason::RefusalReason, upstream::preface::read_frame};

/// Limit for the frame, which a gateway sends as soon as it is connected.
const FRAME_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the id of the endpoint. The bytes after the frame stay in the stream.
pub(super) async fn read_id(stream: &mut TcpStream, slots: &Slots) -> Result<EndpointId, RefusalReason> {
    let gateway = stream.peer_addr().or(Err(RefusalReason::HalfOpen))?;
    let slot = slots.acquire(gateway.ip());
    let reading = slot.unless_evicted(tokio::time::timeout(FRAME_TIMEOUT, read_frame::<Header>(stream, Kind::Header)));
    match reading.await.ok_or(RefusalReason::Displaced)? {
        Ok(Ok(header)) => header.endpoint_id.parse().or(Err(RefusalReason::Unnamed)),
        Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => Err(RefusalReason::Unnamed),
        _ => Err(RefusalReason::HalfOpen),
    }
}
