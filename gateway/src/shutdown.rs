//! The end of a gateway: waiting for its streams during the drain, and closing what is left.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use crate::{
    context::Context,
    transport::{Transport, connection::CloseCode},
};

/// How often a draining gateway checks for open streams.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The longest time that peers get to learn that this gateway closed its tunnels.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Ends when the gateway has drained and no stream is open, or when everything must end. Sidecars and peers learn of
/// the drain at its start; the gateway refuses new streams only after that.
pub async fn drained(context: &Context) {
    context.drain.draining().await;
    let streams_closed = async {
        context.drain_gate.shut().await;
        // A tunnel in transit is itself an open stream of another tunnel.
        for tunnel in context.tunnels.all().iter().filter(|tunnel| tunnel.info.transport == Transport::Transit) {
            tunnel.retire(Instant::now());
        }
        while context.tunnels.all().iter().any(|tunnel| tunnel.streams() > 0) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        () = streams_closed => {}
        () = context.drain.closed() => {}
    }
}

/// Counts and logs the streams that the end of the drain closes. A gateway cannot look inside them: a slow request, a
/// WebSocket and a TCP connection are one stream each.
pub fn count_open_streams(context: &Context) {
    let mut open_streams = BTreeMap::<(&str, String), usize>::new();
    for tunnel in context.tunnels.all() {
        for (direction, streams) in [("out", tunnel.opened()), ("in", tunnel.accepted_streams())] {
            *open_streams.entry((direction, tunnel.info.cluster.to_string())).or_default() += streams;
        }
    }
    open_streams.retain(|_, streams| *streams > 0);
    for ((direction, cluster), streams) in &open_streams {
        let closed = context.metrics.closed_at_drain.with_label_values(&[*direction, cluster.as_str()]);
        closed.inc_by(u64::try_from(*streams).unwrap_or(u64::MAX));
    }
    let total = |wanted: &str| {
        open_streams.iter().filter(|((direction, _), _)| *direction == wanted).map(|(_, count)| count).sum()
    };
    let outbound: usize = total("out");
    let inbound: usize = total("in");
    if outbound + inbound > 0 {
        tracing::warn!(
            streams = outbound + inbound,
            out = outbound,
            r#in = inbound,
            "drain deadline reached; open streams are closed"
        );
    }
}

/// Closes all tunnels and waits until the peers had time to learn it.
pub async fn close_tunnels(context: &Context) {
    let tunnels = context.tunnels.all();
    tunnels.iter().for_each(|tunnel| tunnel.connection.close(CloseCode::Drained, "the gateway stops"));
    let endpoints = &context.listener.endpoints;
    endpoints.iter().for_each(|endpoint| endpoint.close(CloseCode::Drained.into(), b"the gateway stops"));
    let connections_closed = async {
        for tunnel in &tunnels {
            tunnel.connection.flushed().await;
        }
        for endpoint in endpoints.iter() {
            endpoint.wait_idle().await;
        }
    };
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, connections_closed).await;
}
