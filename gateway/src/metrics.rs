//! The metrics of a gateway. Label values are states, outcomes and names of known clusters, never text from a peer, so
//! their number is bounded. Callers and services have a limit of their own.

pub mod catalog;

use prometheus::{GaugeVec, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Registry};

use crate::tunnel::Tunnel;

/// Handles of all `isthmus_gateway_*` metrics.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the catalog describes each metric")]
pub struct Metrics {
    pub streams: IntCounterVec,
    pub closed_at_drain: IntCounterVec,
    pub open_streams: IntGaugeVec,
    pub bytes: IntCounterVec,
    pub caller_bytes: IntCounterVec,
    pub zone_bytes: IntCounterVec,
    pub lanes: IntCounterVec,
    pub open_lanes: IntGaugeVec,
    pub lane_bytes: IntCounterVec,
    pub answer_seconds: HistogramVec,
    pub tunnels: IntGaugeVec,
    pub path_state: IntGaugeVec,
    pub path_rtt: GaugeVec,
    pub path_loss: GaugeVec,
    pub dials: IntCounterVec,
    pub edge_connections: IntCounterVec,
    pub rejected_connections: IntCounterVec,
    pub incoming_tunnels: IntCounterVec,
    pub subscribers: IntGauge,
    pub transport_since: IntGaugeVec,
    pub path_findings: IntGaugeVec,
    pub transit_tunnels: IntGaugeVec,
    pub stalled_streams: IntGaugeVec,
    pub stream_memory: IntGaugeVec,
    pub evicted_streams: IntCounter,
    pub socket_buffer: IntGaugeVec,
    pub udp: UdpMetrics,
}

/// Handles of the `isthmus_gateway_udp_*` metrics.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the catalog describes each metric")]
pub struct UdpMetrics {
    pub flows: IntCounterVec,
    pub open_flows: IntGaugeVec,
    pub ended_flows: IntCounterVec,
    pub sent_as_datagram: IntCounter,
    pub sent_on_stream: IntCounter,
    pub received_as_datagram: IntCounter,
    pub received_on_stream: IntCounter,
    pub dropped: IntCounterVec,
}

impl UdpMetrics {
    fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let datagrams = catalog::UDP_DATAGRAMS.register(registry)?;
        Ok(Self {
            flows: catalog::UDP_FLOWS.register(registry)?,
            open_flows: catalog::UDP_FLOWS_OPEN.register(registry)?,
            ended_flows: catalog::UDP_FLOWS_ENDED.register(registry)?,
            sent_as_datagram: datagrams.with_label_values(&["sent", "quic_datagram"]),
            sent_on_stream: datagrams.with_label_values(&["sent", "stream"]),
            received_as_datagram: datagrams.with_label_values(&["received", "quic_datagram"]),
            received_on_stream: datagrams.with_label_values(&["received", "stream"]),
            dropped: catalog::UDP_DATAGRAMS_DROPPED.register(registry)?,
        })
    }

    /// Counts a payload that was dropped.
    pub fn count_dropped(&self, reason: &'static str) {
        self.dropped.with_label_values(&[reason]).inc();
    }
}

impl Metrics {
    /// Creates and registers all metrics.
    ///
    /// # Errors
    /// If a name is registered already.
    pub fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let buckets = &[0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0];
        Ok(Self {
            streams: catalog::STREAMS.register(registry)?,
            closed_at_drain: catalog::STREAMS_CLOSED_AT_DRAIN.register(registry)?,
            open_streams: catalog::STREAMS_OPEN.register(registry)?,
            bytes: catalog::BYTES.register(registry)?,
            caller_bytes: catalog::CALLER_BYTES.register(registry)?,
            zone_bytes: catalog::ZONE_BYTES.register(registry)?,
            lanes: catalog::LANES.register(registry)?,
            open_lanes: catalog::LANES_OPEN.register(registry)?,
            lane_bytes: catalog::LANE_BYTES.register(registry)?,
            answer_seconds: catalog::ANSWER_SECONDS.with_buckets(buckets).register(registry)?,
            tunnels: catalog::TUNNELS.register(registry)?,
            path_state: catalog::PATH_STATE.register(registry)?,
            path_rtt: catalog::PATH_RTT_SECONDS.register(registry)?,
            path_loss: catalog::PATH_LOSS_RATIO.register(registry)?,
            dials: catalog::DIALS.register(registry)?,
            edge_connections: catalog::EDGE_CONNECTIONS.register(registry)?,
            rejected_connections: catalog::LOCAL_TURNED_AWAY.register(registry)?,
            incoming_tunnels: catalog::INCOMING_TUNNELS.register(registry)?,
            subscribers: catalog::NOTICE_SUBSCRIBERS.register(registry)?,
            transport_since: catalog::PATH_TRANSPORT_SINCE_SECONDS.register(registry)?,
            path_findings: catalog::PATH_FINDINGS.register(registry)?,
            transit_tunnels: catalog::TRANSIT_TUNNELS.register(registry)?,
            stalled_streams: catalog::STREAMS_STALLED.register(registry)?,
            stream_memory: catalog::STREAM_MEMORY_BYTES.register(registry)?,
            evicted_streams: catalog::STREAMS_EVICTED.register(registry)?,
            socket_buffer: catalog::SOCKET_BUFFER_BYTES.register(registry)?,
            udp: UdpMetrics::new(registry)?,
        })
    }

    /// Adds the bytes that a tunnel has carried since the last call.
    pub fn record_bytes(&self, tunnel: &Tunnel) {
        let bytes = tunnel.traffic.take_unrecorded();
        for (way, bytes) in [("sent", bytes.sent), ("received", bytes.received)] {
            self.bytes.with_label_values(&[tunnel.info.direction(), tunnel.info.cluster.as_str(), way]).inc_by(bytes);
        }
    }
}

/// Returns a count as the value of a gauge.
pub fn gauge_value(count: impl TryInto<i64>) -> i64 {
    count.try_into().unwrap_or(i64::MAX)
}
