//! What all parts of a gateway share.

use std::sync::Arc;

use bytes::Bytes;
use isthmus_core::name::ClusterName;
use isthmus_runtime::{drain::Drain, feed::RefusalLog, identity::Identity, slots::Slots};
use tokio::sync::{Semaphore, mpsc};

use crate::{
    connection_counts::ConnectionCounts,
    drain_gate::DrainGate,
    metrics::Metrics,
    snapshot::SnapshotStore,
    tunnel::{Tunnel, quic::Transport},
    tunnels::Tunnels,
};

/// The state of a gateway. Clones share it.
#[derive(Clone, Debug)]
pub struct Context {
    /// The name of this gateway.
    pub name: Arc<str>,
    /// The local cluster.
    pub cluster: ClusterName,
    /// The zone of this gateway.
    pub zone: Arc<str>,
    /// The certificate of this gateway, and the roots that it trusts.
    pub identity: Identity,
    /// The configuration in force.
    pub snapshots: SnapshotStore,
    /// All tunnels, and the paths that they form.
    pub tunnels: Tunnels,
    /// Open connections by endpoint.
    pub connection_counts: ConnectionCounts,
    /// Metric handles.
    pub metrics: Metrics,
    /// The drain of this process.
    pub drain: Drain,
    /// Refuses new streams late in a drain.
    pub drain_gate: Arc<DrainGate>,
    /// Creates QUIC endpoints and configurations.
    pub transport: Transport,
    /// The QUIC endpoint that accepts tunnels.
    pub endpoint: quinn::Endpoint,
    /// Heartbeats that arrived on tunnels, for control.
    pub heartbeats: mpsc::Sender<Bytes>,
    /// Refused tunnels and streams, for control.
    pub refusals: RefusalLog,
    /// Limits on connections and streams.
    pub limits: Limits,
}

impl Context {
    /// Returns true if new streams are refused, because the gateway drains and its peers had time to learn it.
    #[must_use]
    pub fn refuses_streams(&self) -> bool {
        self.drain_gate.is_closed()
    }

    /// Records that a stream (`in` or `out`) broke. If the peer closed it at the end of its drain, it is counted here,
    /// because nobody scrapes the peer any more.
    pub fn record_broken_stream(&self, direction: &str, tunnel: &Tunnel, error: &std::io::Error) {
        if tunnel.closed_by_drain() {
            let labels = [direction, tunnel.info.cluster.as_str()];
            self.metrics.closed_at_drain.with_label_values(&labels).inc();
        }
        tracing::debug!(tunnel = tunnel.info.id, %error, "a stream broke");
    }
}

/// Limits on what clients and peers can make a gateway hold. Unauthenticated connections have a slot, from which a
/// newer one may evict them; authenticated ones have a permit that they keep.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Connections on 15444/tcp that have not shown a gateway credential yet.
    pub local_pending: Slots,
    /// Connections on 15444/tcp that have shown one.
    pub local: Arc<Semaphore>,
    /// Connections on 15443/tcp that may still be from anyone, because their protocol is unknown or they are too young.
    pub edge_pending: Slots,
    /// All connections on 15443/tcp.
    pub edge: Arc<Semaphore>,
    /// QUIC handshakes in progress.
    pub handshakes: Slots,
    /// Streams that peers opened, on all tunnels together.
    pub streams: Arc<Semaphore>,
}

impl Default for Limits {
    /// More than the usual limit of file descriptors of a process, and less than would fill its memory. Half of the
    /// edge connections are left to federation members that have been connected for a while.
    fn default() -> Self {
        let semaphore = |count| Arc::new(Semaphore::new(count));
        Self {
            local_pending: Slots::new(1_024),
            local: semaphore(32_768),
            edge_pending: Slots::new(512),
            edge: semaphore(1_024),
            handshakes: Slots::new(256),
            streams: semaphore(32_768),
        }
    }
}
