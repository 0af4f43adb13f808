//! Receives datagrams into a buffer that belongs to the thread. A buffer for the largest datagram at each socket would
//! take 64 KiB for every idle flow.

use std::{cell::RefCell, io, net::SocketAddr};

use bytes::Bytes;
use isthmus_wire::datagram::MAX_PAYLOAD;
use tokio::{io::Interest, net::UdpSocket};

thread_local! {
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; MAX_PAYLOAD]);
}

/// Returns the next datagram with its source. On a connected socket, an ICMP error of the peer is an error here.
pub(super) async fn receive(socket: &UdpSocket) -> io::Result<(Bytes, SocketAddr)> {
    // A socket that always has a datagram must not keep the other tasks of the worker from running.
    tokio::task::coop::consume_budget().await;
    loop {
        let ready = socket.ready(Interest::READABLE | Interest::ERROR).await?;
        if ready.is_error() {
            // Without a pending error the readiness is stale, and `WouldBlock` clears it.
            let take = || socket.take_error()?.ok_or(io::ErrorKind::WouldBlock.into());
            if let Ok(error) = socket.try_io(Interest::ERROR, take) {
                return Err(error);
            }
        }
        let received = BUFFER.with_borrow_mut(|buffer| {
            let (length, source) = socket.try_recv_from(buffer)?;
            Ok((Bytes::copy_from_slice(buffer.get(..length).unwrap_or_default()), source))
        });
        if !received.as_ref().is_err_and(|error: &io::Error| error.kind() == io::ErrorKind::WouldBlock) {
            return received;
        }
    }
}
