//! Brings each packet on a shared port to the worker that has its connection.
//!
//! The kernel distributes packets by the address of their sender, and the worker that gets the first packet keeps the
//! connection. When a NAT gives the sender another address, its packets may reach another worker. So the first byte of a
//! connection id names the worker, and the other workers forward what is not theirs.

use std::{
    io::IoSliceMut,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use parking_lot::Mutex;
use quinn::udp::RecvMeta;
use quinn_proto::{ConnectionId, ConnectionIdGenerator, HashedConnectionIdGenerator, InvalidCid};
use tokio::sync::mpsc;

/// The most datagrams that wait for a worker, of up to 64 KiB each. Further ones are lost, as at a full socket.
const QUEUE: usize = 128;
/// The bit that marks the packets of a handshake (RFC 9000, 17.2). The sender keeps its address until that is complete.
const LONG_HEADER: u8 = 0x80;

#[derive(Debug)]
struct Datagram {
    meta: RecvMeta,
    bytes: Vec<u8>,
}

/// The part of one socket in the steering of its port.
#[derive(Debug)]
pub struct Steering {
    worker: usize,
    queues: Arc<[mpsc::Sender<Datagram>]>,
    forwarded: Mutex<mpsc::Receiver<Datagram>>,
}

impl Steering {
    /// Returns the parts of this many workers, in their order.
    #[must_use]
    pub fn among(workers: usize) -> Vec<Self> {
        let (queues, receivers): (Vec<_>, Vec<_>) = (0..workers).map(|_| mpsc::channel(QUEUE)).unzip();
        let queues: Arc<[_]> = queues.into();
        let part = |(worker, receiver)| Self { worker, queues: Arc::clone(&queues), forwarded: Mutex::new(receiver) };
        receivers.into_iter().enumerate().map(part).collect()
    }

    /// Returns a source of the connection ids of this worker. All sources with the same `key` recognise each other's ids.
    pub fn connection_ids(&self, key: u64) -> impl Fn() -> Box<dyn ConnectionIdGenerator> + Send + Sync + use<> {
        let worker = self.worker;
        let workers = self.queues.len();
        move || Box::new(ConnectionIds { ids: HashedConnectionIdGenerator::from_key(key), worker, workers })
    }

    /// Forwards a received datagram if it belongs to another worker, and leaves an empty one in its place.
    pub(super) fn forward(&self, buffer: &[u8], meta: &mut RecvMeta) {
        let Some(bytes @ [flags, first_of_id, ..]) = buffer.get(..meta.len) else { return };
        let owner = owner(*first_of_id, self.queues.len());
        if flags & LONG_HEADER != 0 || owner == self.worker {
            return;
        }
        if let Some(Ok(place)) = self.queues.get(owner).map(mpsc::Sender::try_reserve) {
            place.send(Datagram { meta: *meta, bytes: bytes.to_vec() });
        }
        meta.len = 0;
    }

    /// Fills the buffers with what other workers have forwarded, and returns the number of datagrams.
    pub(super) fn take_forwarded(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> usize {
        let mut forwarded = self.forwarded.lock();
        let mut count = 0;
        for (buffer, meta) in buffers.iter_mut().zip(metas) {
            let Poll::Ready(Some(datagram)) = forwarded.poll_recv(context) else { break };
            // The buffers of all workers have the same size.
            let Some(room) = buffer.get_mut(..datagram.bytes.len()) else { break };
            room.copy_from_slice(&datagram.bytes);
            *meta = datagram.meta;
            count += 1;
        }
        count
    }
}

fn owner(first_byte_of_id: u8, workers: usize) -> usize {
    usize::from(first_byte_of_id) % workers
}

/// quinn's connection ids, of which one worker uses those that name it. Their first bytes are random.
struct ConnectionIds {
    ids: HashedConnectionIdGenerator,
    worker: usize,
    workers: usize,
}

impl ConnectionIdGenerator for ConnectionIds {
    fn generate_cid(&mut self) -> ConnectionId {
        loop {
            let id = self.ids.generate_cid();
            if id.first().is_some_and(|first| owner(*first, self.workers) == self.worker) {
                return id;
            }
        }
    }

    fn validate(&self, id: &ConnectionId) -> Result<(), InvalidCid> {
        self.ids.validate(id)
    }

    fn cid_len(&self) -> usize {
        self.ids.cid_len()
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        self.ids.cid_lifetime()
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    fn take_one(steering: &Steering) -> Option<Vec<u8>> {
        let mut buffer = [0; 64];
        let mut metas = [RecvMeta::default()];
        let mut context = Context::from_waker(Waker::noop());
        let count = steering.take_forwarded(&mut context, &mut [IoSliceMut::new(&mut buffer)], &mut metas);
        (count == 1).then(|| buffer[..metas[0].len].to_vec())
    }

    #[test]
    fn a_packet_reaches_the_worker_that_issued_its_id_unless_it_is_of_a_handshake() {
        let workers = Steering::among(3);
        let id = workers[2].connection_ids(7)().generate_cid();
        assert!(workers[0].connection_ids(7)().validate(&id).is_ok());
        for (flags, receiver, is_forwarded) in [(0x40, 0, true), (0x40, 2, false), (0xc0, 0, false)] {
            let packet = [&[flags][..], &id, b"payload"].concat();
            let mut meta = RecvMeta { len: packet.len(), ..RecvMeta::default() };
            workers[receiver].forward(&packet, &mut meta);
            assert_eq!(meta.len == 0, is_forwarded);
            assert_eq!(take_one(&workers[2]), is_forwarded.then_some(packet));
            assert_eq!(take_one(&workers[1]), None);
        }
    }
}
