//! Sends and receives the payloads of a flow on its tunnel: as QUIC datagrams where possible, and else on its stream.

use std::{convert::Infallible, time::Instant};

use bytes::{Bytes, BytesMut};
use isthmus_wire::datagram;

use super::{End, buffer};
use crate::{
    flow::{credits::SendCredit, payload_queue::PayloadQueue},
    metrics::UdpMetrics,
    stream::Grants,
    transport::stream::{ReceiveHalf, SendHalf},
    tunnel::{Tunnel, datagrams::Inbox},
};

/// The chunks that are read from a stream at once.
const CHUNKS: usize = 4;

/// Sends the payloads of a flow.
pub(super) struct Sender<'a> {
    tunnel: &'a Tunnel,
    credit: Option<&'a SendCredit>,
    metrics: &'a UdpMetrics,
    /// The framed payloads that wait for the stream.
    queue: PayloadQueue,
}

impl<'a> Sender<'a> {
    pub(super) fn new(tunnel: &'a Tunnel, credit: Option<&'a SendCredit>, metrics: &'a UdpMetrics) -> Self {
        Self { tunnel, credit, metrics, queue: PayloadQueue::new(&tunnel.budget) }
    }

    /// Sends a payload, queues it for the stream, or drops it.
    pub(super) fn send(&self, payload: &[u8]) {
        if self.send_as_datagram(payload) {
            self.metrics.sent_as_datagram.inc();
        } else if self.queue.push(buffer::framed(payload)) {
            self.metrics.sent_on_stream.inc();
        } else {
            self.metrics.count_dropped("tunnel_full");
        }
    }

    /// Returns false if the payload has to travel on the stream.
    fn send_as_datagram(&self, payload: &[u8]) -> bool {
        let Some((connection, credit)) = self.tunnel.connection.quic().zip(self.credit) else { return false };
        if connection.max_datagram_size().is_none_or(|max| payload.len() >= max) {
            return false;
        }
        let datagram = datagram::to_quic(credit.id(), payload);
        let size = datagram.len();
        // Without this check quinn would make room by dropping the datagrams of other flows, uncounted.
        let may_send = self.tunnel.datagrams.may_send(size, connection.datagram_send_buffer_space(), Instant::now());
        let is_sent = may_send && connection.send_datagram(datagram).is_ok();
        if is_sent {
            self.tunnel.traffic.add_sent(size);
        }
        is_sent
    }

    /// Writes the queued payloads to the stream, as far as it has credit.
    pub(super) async fn write_queue(&self, to: &mut SendHalf) -> Result<Infallible, End> {
        // Both gateways refuse flows on a tunnel of version 1, and only such a tunnel has no credits.
        let credit = self.credit.ok_or(End::NoTunnel)?;
        loop {
            let mut frame = self.queue.wait_for_front().await;
            // A window may be smaller than a payload, so the payload cannot wait for credit for all its bytes.
            while !frame.is_empty() {
                credit.granted().await;
                let piece = frame.split_to(frame.len().min(credit.available()));
                credit.spend(piece.len());
                self.tunnel.traffic.add_sent(piece.len());
                to.write(piece).await.map_err(|_| broken(self.tunnel))?;
            }
            self.queue.remove_front();
        }
    }
}

/// Receives the payloads of a flow.
pub(super) struct Receiver<'a> {
    tunnel: &'a Tunnel,
    from: &'a mut ReceiveHalf,
    grants: &'a mut Grants,
    inbox: Option<&'a Inbox>,
    unread: BytesMut,
}

impl<'a> Receiver<'a> {
    /// `unread` is what has arrived behind the header or the answer.
    pub(super) fn new(
        tunnel: &'a Tunnel,
        from: &'a mut ReceiveHalf,
        grants: &'a mut Grants,
        inbox: Option<&'a Inbox>,
        unread: BytesMut,
    ) -> Self {
        grants.on_consumed(tunnel, unread.len());
        Self { tunnel, from, grants, inbox, unread }
    }

    /// Returns the next payload. A cancelled call loses nothing.
    pub(super) async fn next(&mut self, metrics: &UdpMetrics) -> Result<Bytes, End> {
        loop {
            if let Some(payload) = buffer::next_payload(&mut self.unread) {
                metrics.received_on_stream.inc();
                return Ok(payload);
            }
            let mut chunks = [const { Bytes::new() }; CHUNKS];
            let read = tokio::select! {
                payload = next_datagram(self.inbox) => return Ok(payload),
                read = self.from.read_chunks(&mut chunks) => read,
            };
            let count = read.map_err(|_| broken(self.tunnel))?.ok_or(End::Closed)?;
            for chunk in chunks.iter().take(count) {
                self.unread.extend_from_slice(chunk);
                // Credit is granted for a part of a payload too, or a payload larger than the window would never arrive.
                self.grants.on_consumed(self.tunnel, chunk.len());
            }
        }
    }
}

async fn next_datagram(inbox: Option<&Inbox>) -> Bytes {
    let Some(inbox) = inbox else { return std::future::pending().await };
    let payload = inbox.queue.wait_for_front().await;
    inbox.queue.remove_front();
    payload
}

/// Returns the reason for which a stream has failed. A gateway that ends a flow also stops reading its stream.
fn broken(tunnel: &Tunnel) -> End {
    if tunnel.connection.close_reason().is_some() { End::NoTunnel } else { End::Closed }
}
