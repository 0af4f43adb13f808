//! Reads the QUIC datagrams of a tunnel, and puts each one into the queue of its flow.

use std::sync::Arc;

use bytes::Bytes;
use isthmus_wire::datagram;

use super::turn::Turn;
use crate::{metrics::UdpMetrics, tunnel::Tunnel};

/// Runs until the tunnel is closed. It ends at once if the transport has no datagrams.
pub(crate) async fn run(tunnel: Arc<Tunnel>, metrics: UdpMetrics) {
    let Some(connection) = tunnel.connection.quic() else { return };
    let mut turn = Turn::default();
    while let Ok(datagram) = connection.read_datagram().await {
        let size = datagram.len();
        tunnel.traffic.add_received(size);
        dispatch(&tunnel, datagram, &metrics);
        turn.spend(size).await;
    }
}

fn dispatch(tunnel: &Tunnel, datagram: Bytes, metrics: &UdpMetrics) {
    let Some((stream_id, payload)) = datagram::from_quic(datagram) else { return metrics.count_dropped("malformed") };
    metrics.received_as_datagram.inc();
    let Some(queue) = tunnel.datagrams.queue(stream_id) else { return metrics.count_dropped("no_flow") };
    // The payload is a part of a receive buffer, and would keep all of that buffer.
    if !queue.push(Bytes::copy_from_slice(&payload)) {
        metrics.count_dropped("flow_full");
    }
}
