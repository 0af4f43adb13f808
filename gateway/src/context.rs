//! What all parts of a gateway share.

use std::{
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use bytes::Bytes;
use isthmus_mesh::name::ClusterName;
use isthmus_runtime::{drain::Drain, feed::RefusalLog, identity::Identity, pod_dialer::PodDialer, slots::Slots};
use isthmus_wire::{datagram::IDLE_TIMEOUT, tunnel::Lanes};
use tokio::{
    io::DuplexStream,
    sync::{Semaphore, mpsc},
};

use crate::{
    connection_counts::ConnectionCounts,
    drain_gate::DrainGate,
    flow::budget::Budget,
    hash_tables::HashTables,
    headroom::HeadroomGauge,
    metrics::Metrics,
    snapshot::SnapshotStore,
    splice::Pipes,
    transfers::Transfers,
    transport::quic::{Listener, Quic},
    tunnel::Tunnel,
    tunnels::Tunnels,
    workers::Workers,
};

/// The state of a gateway. Clones share it.
#[derive(Clone, Debug)]
pub struct Context {
    /// The name of this gateway.
    pub name: Arc<str>,
    /// The local cluster.
    pub cluster: ClusterName,
    /// The zone in its configuration. [`Context::current_zone`] is the one that counts.
    pub zone: Arc<str>,
    /// Its room for more streams.
    pub headroom: Arc<HeadroomGauge>,
    /// A random number other than 0 that tells this process from an earlier one with the same name.
    pub process: u64,
    /// The address of the local federation member.
    pub member: Arc<str>,
    /// The certificate of this gateway, and the roots that it trusts.
    pub identity: Identity,
    /// The configuration in force.
    pub snapshots: SnapshotStore,
    /// All tunnels, and the paths that they form.
    pub tunnels: Tunnels,
    /// Open connections by endpoint.
    pub connection_counts: ConnectionCounts,
    /// Open UDP flows by endpoint. Most of them only wait to expire, so they do not count as load for TCP.
    pub flow_counts: ConnectionCounts,
    /// The tables that map the hashes of streams to endpoints.
    pub hash_tables: HashTables,
    /// Connects to the proxies of local pods.
    pub pod_dialer: Arc<PodDialer>,
    /// The bytes of local callers.
    pub transfers: Arc<Transfers>,
    /// Metric handles.
    pub metrics: Metrics,
    /// The drain of this process.
    pub drain: Drain,
    /// When the gateway began to wait for its successors.
    pub(crate) leaving_since: Arc<OnceLock<Instant>>,
    /// Refuses new streams late in a drain.
    pub drain_gate: Arc<DrainGate>,
    /// The threads that carry tunnels.
    pub workers: Workers,
    /// Creates QUIC endpoints and configurations.
    pub quic: Quic,
    /// The QUIC endpoints that accept tunnels.
    pub listener: Listener,
    /// What the configuration says of lanes.
    pub lanes: Lanes,
    /// The pipes that all lanes share.
    pub(crate) pipes: Arc<Pipes>,
    /// The memory for slow readers.
    pub budget: Arc<Budget>,
    /// Tunnels that arrive in transit, for the part that accepts tunnels.
    pub relayed_tunnels: mpsc::Sender<RelayedTunnel>,
    /// Heartbeats that arrived on tunnels, for control.
    pub heartbeats: mpsc::Sender<Bytes>,
    /// Refused tunnels and streams, for control.
    pub refusals: RefusalLog,
    /// Limits on connections and streams.
    pub limits: Limits,
}

/// A stream on which a gateway of a third cluster passes on a tunnel.
#[derive(Debug)]
pub struct RelayedTunnel {
    /// The bytes of the stream.
    pub socket: DuplexStream,
    /// The tunnel to the third cluster.
    pub carrier: Arc<Tunnel>,
}

impl Context {
    /// Returns the zone of the gateway's node if control knows it, and else the configured zone. Older versions of
    /// Kubernetes do not tell a pod its zone.
    #[must_use]
    pub fn current_zone(&self) -> Arc<str> {
        Arc::clone(self.snapshots.current().node_zone.as_ref().unwrap_or(&self.zone))
    }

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
        if error.kind() == std::io::ErrorKind::OutOfMemory {
            self.metrics.evicted_streams.inc();
        }
        tracing::debug!(tunnel = tunnel.info.id, %error, "a stream broke");
    }
}

/// Limits on what clients and peers can make a gateway hold. Unauthenticated connections have a slot, from which a
/// newer one may evict them; authenticated ones have a permit that they keep. UDP flows have slots too, because
/// most of them are finished long before they expire, and a proxy replaces an evicted flow with its next datagram.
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
    /// Handshakes in progress over QUIC and in transit.
    pub handshakes: Slots,
    /// Streams that peers opened, on all tunnels together.
    pub streams: Arc<Semaphore>,
    /// The permits with which `local` and `streams` each begin.
    pub max_streams: usize,
    /// Lanes in both directions. Each also counts as a stream.
    pub lanes: Arc<Semaphore>,
    /// UDP flows of local proxies, by the proxy's address.
    pub local_flows: Slots,
    /// UDP flows that peers opened, by their cluster.
    pub remote_flows: Slots,
    /// The time without a payload after which a UDP flow ends.
    pub flow_idle_timeout: Duration,
    /// Streams with which peers measure their links.
    pub measurements: Arc<Semaphore>,
    /// Tests of a link that an operator started here.
    pub link_tests: Arc<Semaphore>,
}

/// The most streams in each direction. More would fill the memory of a gateway.
const MAX_STREAMS: usize = 32_768;
/// The most UDP flows in each direction. Even on one tunnel, they leave half of its streams to TCP.
const MAX_FLOWS: usize = 4_096;
/// The most lanes. The kernel keeps megabytes for each.
const MAX_LANES: usize = 1_024;
/// The most connections of other clusters' members, and handshakes over TCP.
const MAX_EDGE_CONNECTIONS: usize = 1_024;

impl Limits {
    /// Returns the part of the streams that is in use, in the direction that has more.
    pub(crate) fn streams_in_use(&self) -> f64 {
        let free = self.local.available_permits().min(self.streams.available_permits());
        1.0 - free as f64 / self.max_streams.max(1) as f64
    }

    /// Returns limits that stay within `open_files`, so that a full gateway refuses a stream with its reason and can still
    /// dial a tunnel. A quarter of the files is left for everything but streams.
    #[must_use]
    pub fn within(open_files: usize) -> Self {
        let semaphore = |count| Arc::new(Semaphore::new(count));
        let streams = MAX_STREAMS.min(open_files / 8 * 3);
        let edge = MAX_EDGE_CONNECTIONS.min(open_files / 16);
        let flows = MAX_FLOWS.min(open_files / 32);
        Self {
            local_pending: Slots::new(edge),
            local: semaphore(streams),
            // Half of the edge connections are left to federation members that have been connected for a while.
            edge_pending: Slots::new(edge / 2),
            edge: semaphore(edge),
            handshakes: Slots::new(256),
            streams: semaphore(streams),
            max_streams: streams,
            lanes: semaphore(MAX_LANES.min(open_files / 64)),
            local_flows: Slots::new(flows),
            remote_flows: Slots::new(flows),
            flow_idle_timeout: IDLE_TIMEOUT,
            measurements: semaphore(16),
            link_tests: semaphore(1),
        }
    }
}
