//! The UDP socket of a QUIC endpoint. It makes fewer system calls than quinn's own, and can share its port with the
//! sockets of other workers.
//!
//! quinn hands over ten packets at a time, and the kernel takes four times as many in one call (GSO). Each call also wakes
//! the peer and is acknowledged, so full batches are joined here. They wait only while their connection keeps sending.
//!
//! Each dialled tunnel has 4.5 MB of receive buffers, most of which are never written. The allocator would fill reused
//! memory with zeros, and so make all of it resident. The program tells it to take fresh pages for allocations above
//! 4 MiB instead. With a lower threshold, busy connections would also fetch their buffers from the kernel.

mod batch;
pub mod steering;

use std::{
    fmt,
    future::poll_fn,
    io::{self, IoSliceMut},
    net::{SocketAddr, UdpSocket},
    pin::Pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use quinn::{
    AsyncUdpSocket, UdpPoller,
    udp::{RecvMeta, Transmit, UdpSocketState},
};
use tokio::{
    io::{Interest, unix::AsyncFd},
    sync::Notify,
};

use self::{batch::Batch, steering::Steering};

/// quinn reserves room for 32 datagrams of this many packets. The kernel joins 64 at most. With 96 the buffer is above 4 MiB,
/// from where the allocator takes fresh pages, of which only the used ones become resident.
const RECEIVE_SEGMENTS: usize = 96;

/// The wait for room in a full socket, if the process has no file left to watch it with.
const BLIND_WAIT: Duration = Duration::from_millis(1);

/// A socket for quinn.
#[derive(Debug)]
pub struct Socket {
    /// It is watched for reading only. The kernel would report it as writable again after every packet.
    io: AsyncFd<UdpSocket>,
    /// True if the last send found no room.
    is_full: AtomicBool,
    state: UdpSocketState,
    batch: Mutex<Batch>,
    /// Wakes the task that sends a batch which has not become full.
    batch_waits: Arc<Notify>,
    steering: Option<Steering>,
}

impl Socket {
    /// Uses a non-blocking socket on the current runtime. `steering` connects it with the others on its port.
    ///
    /// # Errors
    /// If the kernel refuses an option that QUIC needs.
    pub fn new(socket: UdpSocket, steering: Option<Steering>) -> io::Result<Arc<Self>> {
        let socket = Arc::new(Self {
            state: UdpSocketState::new((&socket).into())?,
            io: watch(socket, Interest::READABLE)?,
            is_full: AtomicBool::new(false),
            batch: Mutex::default(),
            batch_waits: Arc::default(),
            steering,
        });
        tokio::spawn(send_waiting_batches(Arc::downgrade(&socket), Arc::clone(&socket.batch_waits)));
        Ok(socket)
    }

    /// Fails only with `WouldBlock`. quinn-udp treats every other error as the loss of the packets.
    fn send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.state.send((&self.io).into(), transmit).inspect_err(|_| self.is_full.store(true, Ordering::Relaxed))
    }

    /// Ends when a full socket probably has room again.
    async fn writable(&self) {
        let twin = self.io.get_ref().try_clone().and_then(|twin| watch(twin, Interest::WRITABLE));
        match twin {
            // It fails only if the runtime is shutting down.
            Ok(twin) => drop(twin.writable().await),
            Err(_) => tokio::time::sleep(BLIND_WAIT).await,
        }
        self.is_full.store(false, Ordering::Relaxed);
    }

    fn send_batch(&self, batch: &mut Batch) -> io::Result<()> {
        if let Some(transmit) = batch.as_transmit() {
            self.send(&transmit)?;
            batch.clear();
        }
        Ok(())
    }

    /// Sends the batch once a whole round of this thread's tasks has added nothing to it.
    async fn send_when_complete(&self) {
        let mut seen = None;
        loop {
            let additions = self.batch.lock().additions();
            if seen.replace(additions) == Some(additions) {
                break;
            }
            let_other_tasks_run().await;
        }
        while self.send_batch(&mut self.batch.lock()).is_err() {
            self.writable().await;
        }
    }

    /// Returns the number of datagrams, which may be 0.
    fn receive(&self, buffers: &mut [IoSliceMut<'_>], metas: &mut [RecvMeta]) -> usize {
        let mut count = 0;
        // An error concerns a single datagram, and the caller tries again.
        let _ = self.io.try_io(Interest::READABLE, |socket| {
            count = self.state.recv(socket.into(), buffers, metas)?;
            // The kernel had no more, so Tokio may wait for the next event without a further call to find that out.
            if count < buffers.len() { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
        });
        count
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.batch_waits.notify_one();
    }
}

/// Registers a socket with the current runtime, for one kind of event only.
#[expect(deprecated, reason = "its successor is unsafe, for types that may close their descriptor; this one owns it")]
fn watch(socket: UdpSocket, interest: Interest) -> io::Result<AsyncFd<UdpSocket>> {
    AsyncFd::with_interest(socket, interest)
}

async fn send_waiting_batches(socket: Weak<Socket>, batch_waits: Arc<Notify>) {
    loop {
        batch_waits.notified().await;
        let Some(socket) = socket.upgrade() else { return };
        socket.send_when_complete().await;
    }
}

/// Puts the task behind those that are ready. Unlike Tokio's `yield_now` it costs no system call.
async fn let_other_tasks_run() {
    let mut has_waited = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Poller { socket: self, writable: Mutex::new(None) })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let mut batch = self.batch.lock();
        if !batch.has_room_for(transmit) {
            self.send_batch(&mut batch)?;
        }
        if batch.is_empty() && !batch::is_followed(transmit) {
            return self.send(transmit);
        }
        batch.add(transmit);
        let may_grow = batch::is_followed(transmit) && batch.has_room_for(transmit);
        // The packets are taken, so a full socket is the business of the task from here on.
        if may_grow || self.send_batch(&mut batch).is_err() {
            self.batch_waits.notify_one();
        }
        Ok(())
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut count = self.steering.as_ref().map_or(0, |steering| steering.take_forwarded(context, buffers, metas));
        while count == 0 {
            ready!(self.io.poll_read_ready(context))?.retain_ready();
            count = self.receive(buffers, metas);
            if let Some(steering) = &self.steering {
                buffers.iter().zip(&mut *metas).take(count).for_each(|(buffer, meta)| steering.forward(buffer, meta));
            }
        }
        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.io.get_ref().local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.state.max_gso_segments()
    }

    fn max_receive_segments(&self) -> usize {
        if self.state.gro_segments() > 1 { RECEIVE_SEGMENTS } else { 1 }
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }
}

/// Lets one connection wait for room in the socket.
struct Poller {
    socket: Arc<Socket>,
    /// The lock only makes the future `Sync`, as quinn demands.
    writable: Mutex<Option<BoxFuture<'static, ()>>>,
}

impl fmt::Debug for Poller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Poller").finish_non_exhaustive()
    }
}

impl UdpPoller for Poller {
    fn poll_writable(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { socket, writable } = self.get_mut();
        let writable = writable.get_mut();
        if writable.is_none() && !socket.is_full.load(Ordering::Relaxed) {
            return Poll::Ready(Ok(()));
        }
        let waiting = writable.get_or_insert_with(|| {
            let socket = Arc::clone(socket);
            async move { socket.writable().await }.boxed()
        });
        ready!(waiting.poll_unpin(context));
        *writable = None;
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn packets_arrive_whole_and_in_order_also_if_nothing_follows_a_full_batch() {
        const SIZE: usize = 1200;
        let receiver = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let sender = Socket::new(isthmus_runtime::listen::udp_std(([127, 0, 0, 1], 0).into(), false).unwrap(), None);
        let sender = sender.unwrap();
        sender.writable().await;
        let mut number = 0;
        let mut expected = Vec::new();
        for lengths in [vec![SIZE; 10], vec![SIZE; 10], vec![SIZE, 7], vec![30], vec![SIZE; 10]] {
            let first = expected.len();
            for length in lengths {
                number += 1;
                expected.push(vec![number; length]);
            }
            let packets = &expected[first..];
            let transmit = Transmit {
                destination: receiver.local_addr().unwrap(),
                ecn: None,
                contents: &packets.concat(),
                segment_size: (packets.len() > 1).then_some(SIZE),
                src_ip: None,
            };
            sender.try_send(&transmit).unwrap();
        }
        let mut buffer = [0; 2 * SIZE];
        for packet in expected {
            let length = receiver.recv(&mut buffer).await.unwrap();
            assert_eq!(buffer[..length], packet);
        }
    }
}
