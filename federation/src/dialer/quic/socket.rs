//! A UDP socket that passes one packet at a time.
//!
//! quinn's own socket lets the kernel join packets, and reserves 3 MB for them. A member that is cut off dials all other
//! clusters at once, each from its own socket, and would run out of memory.

use std::{
    io::{self, IoSliceMut},
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use quinn::{
    AsyncUdpSocket, UdpPoller,
    udp::{RecvMeta, Transmit},
};
use tokio::{io::ReadBuf, net::UdpSocket};

/// The socket of one connection.
#[derive(Debug)]
pub(super) struct Socket(pub(super) UdpSocket);

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Poller(self))
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        match self.0.try_send_to(transmit.contents, transmit.destination) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(error),
            // Any other error, such as a missing route, counts as the loss of the packet.
            _ => Ok(()),
        }
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let Some((buffer, meta)) = buffers.first_mut().zip(metas.first_mut()) else { return Poll::Ready(Ok(0)) };
        let mut packet = ReadBuf::new(buffer);
        *meta = RecvMeta::default();
        meta.addr = ready!(self.0.poll_recv_from(context, &mut packet))?;
        meta.len = packet.filled().len();
        meta.stride = meta.len;
        Poll::Ready(Ok(1))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

/// Waits for room in the socket. Tokio wakes only one task, which is enough for one connection.
#[derive(Debug)]
struct Poller(Arc<Socket>);

impl UdpPoller for Poller {
    fn poll_writable(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.0.poll_send_ready(context)
    }
}
