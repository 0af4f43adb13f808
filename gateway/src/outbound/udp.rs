//! Serves the UDP flows of local proxies. Each flow is one TCP connection with framed payloads.

use std::{io, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use isthmus_mesh::name::ServiceName;
use isthmus_runtime::slots::Slot;
use isthmus_wire::{
    datagram,
    tunnel::{Reason, Refuse},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, Interest},
    net::TcpStream,
};

use super::{VerifiedHeader, destination, send_refusal};
use crate::{
    context::Context,
    flow::payload_queue::PayloadQueue,
    open_stream::{self, OpenedStream},
    refusal::{reason_name, refuse},
    udp_flow::{self, End, LocalSide, buffer},
    workers,
};

/// The longest time for which the header waits for the rest of the first payload.
const FIRST_PAYLOAD_TIMEOUT: Duration = Duration::from_millis(50);

/// Opens a flow. `unread` is what has arrived behind the header.
pub(super) async fn serve(
    context: &Context,
    mut tcp: TcpStream,
    signed: VerifiedHeader,
    mut unread: BytesMut,
    slot: Slot,
) {
    let count =
        |cluster: &str, outcome: &str| context.metrics.udp.flows.with_label_values(&["out", cluster, outcome]).inc();
    let destination = match destination(context, signed) {
        Ok(destination) => destination,
        Err(refused) => {
            count("", reason_name(refused.reason()));
            return turn_away(tcp, refused, &slot).await;
        }
    };
    let cluster = destination.cluster.as_str();
    let opening = async {
        let payloads = first_payloads(&mut tcp, &mut unread).await;
        let mut first = BytesMut::new();
        payloads.iter().for_each(|payload| datagram::encode_into(payload, &mut first));
        let opened = open_stream::open(context, &destination, &first).await;
        opened.inspect(|_| context.metrics.udp.sent_on_stream.inc_by(payloads.len() as u64))
    };
    let opened = match slot.unless_evicted(opening).await {
        Some(Ok(opened)) => opened,
        Some(Err(refused)) => {
            count(cluster, reason_name(refused.reason()));
            return turn_away(tcp, refused, &slot).await;
        }
        None => {
            count(cluster, reason_name(Reason::Overloaded));
            let refused = refuse(Reason::Overloaded, "the local gateway is at its limit of UDP flows");
            // The connection has no slot any more, so it must not stay until the proxy has read the reason.
            let _ = send_refusal(tcp, refused).now_or_never();
            return;
        }
    };
    count(cluster, "accepted");
    let worker = opened.stream.tunnel.worker.clone();
    match workers::move_to(&worker, tcp) {
        Ok(tcp) => {
            let proxy = Proxy { tcp, unread, queue: PayloadQueue::new(&context.budget), written: 0 };
            drop(worker.spawn(forward(context.clone(), proxy, opened, destination.service, slot)));
        }
        Err(error) => context.record_broken_stream("out", &opened.stream.tunnel, &error),
    }
}

async fn turn_away(tcp: TcpStream, refused: Refuse, slot: &Slot) {
    slot.unless_evicted(send_refusal(tcp, refused)).await;
}

/// Takes the payloads that travel with the header. Only complete ones do, because the next may travel as a datagram.
async fn first_payloads(tcp: &mut TcpStream, unread: &mut BytesMut) -> Vec<Bytes> {
    let mut payloads = Vec::new();
    let read = async {
        loop {
            payloads.extend(std::iter::from_fn(|| buffer::next_payload(unread)));
            if !payloads.is_empty() || unread.is_empty() {
                return;
            }
            // The first payload is larger than the read that brought the header. The flow notices a broken connection later.
            unread.reserve(4096);
            if !matches!(tcp.read_buf(unread).await, Ok(1..)) {
                return;
            }
        }
    };
    let _ = tokio::time::timeout(FIRST_PAYLOAD_TIMEOUT, read).await;
    payloads
}

/// Carries an open flow. It has a task of its own on the worker of its tunnel.
async fn forward(context: Context, mut proxy: Proxy, opened: OpenedStream, service: ServiceName, slot: Slot) {
    let OpenedStream { stream, answer } = opened;
    // If the connection has broken, the flow ends at its first read.
    if slot.unless_evicted(proxy.tcp.write_all(&answer)).await.is_none() {
        return;
    }
    drop(answer);
    let tunnel = Arc::clone(&stream.tunnel);
    let forbidden = async {
        let Some(via) = tunnel.info.via() else { return std::future::pending().await };
        context.snapshots.transit_forbidden(&service, via).await;
    };
    // A stream waits for a silent tunnel, because its bytes can still arrive. A flow loses less on another tunnel.
    let silent = async { drop(tunnel.needs_replacement.subscribe().wait_for(|needs| *needs).await) };
    let abort = async {
        tokio::select! {
            () = forbidden => End::TransitForbidden,
            () = silent => End::NoTunnel,
        }
    };
    udp_flow::run(&context, stream, proxy, slot, abort).await;
}

/// The connection of a local proxy.
struct Proxy {
    tcp: TcpStream,
    unread: BytesMut,
    /// The framed payloads that the connection has not taken yet.
    queue: PayloadQueue,
    /// The bytes of the first frame in the queue that the connection has taken.
    written: usize,
}

impl Proxy {
    /// Writes as much of the queue as the connection takes now. Returns true if that was all.
    fn flush(&mut self) -> Result<bool, End> {
        while let Some(frame) = self.queue.front() {
            match self.tcp.try_write(&frame.slice(self.written..)) {
                Ok(written @ 1..) => self.written += written,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Ok(_) | Err(_) => return Err(End::Closed),
            }
            if self.written == frame.len() {
                self.written = 0;
                self.queue.remove_front();
            }
        }
        Ok(true)
    }
}

impl LocalSide for Proxy {
    const DIRECTION: &'static str = "out";

    async fn receive(&mut self, _: &Context) -> Result<Bytes, End> {
        loop {
            if let Some(payload) = buffer::next_payload(&mut self.unread) {
                return Ok(payload);
            }
            let interest = if self.flush()? { Interest::READABLE } else { Interest::READABLE | Interest::WRITABLE };
            self.tcp.ready(interest).await.map_err(|_| End::Closed)?;
            match buffer::read_with(|scratch| self.tcp.try_read(scratch)) {
                Ok(bytes) if !bytes.is_empty() => self.unread.extend_from_slice(&bytes),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Ok(_) | Err(_) => return Err(End::Closed),
            }
        }
    }

    fn deliver(&mut self, context: &Context, payload: &[u8]) -> Result<(), End> {
        if !self.queue.push(buffer::framed(payload)) {
            context.metrics.udp.count_dropped("proxy_full");
        }
        self.flush().map(drop)
    }
}
