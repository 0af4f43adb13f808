//! The options of a leg's socket, which matter only once its stream has lasted for a tick or has sent much.
//!
//! They take six system calls, so the first leg gets them only then.

use isthmus_http::{Transport, batching::PIECE_SIZE};
use isthmus_runtime::keepalive;
use socket2::SockRef;

/// The most bytes that wait unsent in the kernel. It would queue megabytes for a slow reader, and the stream would have to
/// keep all of them too.
pub(super) const MAX_UNSENT: u32 = 4 * PIECE_SIZE as u32;

pub(super) fn apply(leg: &impl Transport) {
    let Some(tcp) = leg.tcp() else { return };
    let _ = SockRef::from(tcp).set_tcp_notsent_lowat(MAX_UNSENT);
    keepalive::enable(tcp);
}
