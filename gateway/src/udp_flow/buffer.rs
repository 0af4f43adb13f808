//! The buffers of flows. An idle flow has none: sockets are read into one buffer for each thread, and the bytes of a
//! stream are kept only until their payload is complete.

use std::{cell::RefCell, io};

use bytes::{Bytes, BytesMut};
use isthmus_wire::datagram::{self, MAX_PAYLOAD};

thread_local! {
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; MAX_PAYLOAD]);
}

/// Calls `read` with a buffer that holds any datagram, and returns a copy of the bytes that it has read.
pub(crate) fn read_with(read: impl FnOnce(&mut [u8]) -> io::Result<usize>) -> io::Result<Bytes> {
    SCRATCH.with_borrow_mut(|scratch| {
        let length = read(scratch)?;
        Ok(Bytes::copy_from_slice(scratch.get(..length).ok_or(io::ErrorKind::InvalidData)?))
    })
}

/// Removes the first complete payload from the bytes of a stream, and frees the buffer if nothing else is in it.
pub(crate) fn next_payload(unread: &mut BytesMut) -> Option<Bytes> {
    let payload = datagram::next_payload(unread);
    if unread.is_empty() {
        *unread = BytesMut::new();
    }
    payload
}

/// Returns a payload as it travels on a stream.
pub(crate) fn framed(payload: &[u8]) -> Bytes {
    let mut frame = BytesMut::new();
    datagram::encode_into(payload, &mut frame);
    frame.freeze()
}
