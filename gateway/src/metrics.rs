//! The metrics of a gateway. Label values are states, outcomes and names of known clusters, never text from a peer, so
//! their number is bounded.

use prometheus::{
    GaugeVec, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
};

use crate::tunnel::Tunnel;

/// Handles of all `isthmus_gateway_*` metrics.
#[derive(Clone, Debug)]
pub struct Metrics {
    /// Streams, by direction (`out`, `in`), cluster and outcome (`accepted`, or the reason of the refusal).
    pub streams: IntCounterVec,
    /// Streams that were closed at the deadline of a drain, of this gateway or of its peer, by direction and cluster.
    pub closed_at_drain: IntCounterVec,
    /// Open streams, by direction and cluster.
    pub open_streams: IntGaugeVec,
    /// Bytes of streams, by direction of the stream, cluster, and direction on the tunnel (`sent`, `received`).
    pub bytes: IntCounterVec,
    /// Seconds from the header of a local sidecar to the answer of the remote gateway, by cluster.
    pub answer_seconds: HistogramVec,
    /// Tunnels that are up, by cluster.
    pub tunnels: IntGaugeVec,
    /// 1 for the current state of each path, 0 for the others, by cluster and state.
    pub path_state: IntGaugeVec,
    /// The round trip of each path that has a tunnel, in seconds, by cluster.
    pub path_rtt: GaugeVec,
    /// The packet loss of each path that has a tunnel, 0 to 1, by cluster.
    pub path_loss: GaugeVec,
    /// Attempts to dial a tunnel, by cluster and outcome.
    pub dials: IntCounterVec,
    /// Connections on 15443/tcp, by outcome.
    pub edge_connections: IntCounterVec,
    /// Connections on 15444/tcp that were refused, by reason.
    pub rejected_connections: IntCounterVec,
    /// Tunnels that peers dialled, by outcome.
    pub incoming_tunnels: IntCounterVec,
    /// Sidecars that are subscribed to path updates.
    pub subscribers: IntGauge,
    /// The time since which a transport carries new streams, in Unix seconds, by cluster, transport and reason.
    pub transport_since: IntGaugeVec,
    /// 1 for each finding about a path, by cluster and kind.
    pub path_findings: IntGaugeVec,
    /// Tunnels that this gateway gives transit to, by source and destination cluster.
    pub transit_tunnels: IntGaugeVec,
    /// Streams whose local reader has stopped, by cluster.
    pub stalled_streams: IntGaugeVec,
    /// Bytes of the memory for slow readers, `used` and `limit`.
    pub stream_memory: IntGaugeVec,
    /// Streams that were reset because that memory was used up.
    pub evicted_streams: IntCounter,
    /// The buffers that the kernel has granted to UDP sockets, `receive` and `send`.
    pub socket_buffer: IntGaugeVec,
    /// The metrics of UDP flows.
    pub udp: UdpMetrics,
}

/// Handles of the `isthmus_gateway_udp_*` metrics.
#[derive(Clone, Debug)]
pub struct UdpMetrics {
    /// Flows, by direction (`out`, `in`), cluster and outcome (`accepted`, or the reason of the refusal).
    pub flows: IntCounterVec,
    /// Open flows, by direction and cluster.
    pub open_flows: IntGaugeVec,
    /// Accepted flows that have ended, by direction and reason.
    pub ended_flows: IntCounterVec,
    /// Payloads that were sent as QUIC datagrams.
    pub sent_as_datagram: IntCounter,
    /// Payloads that were sent on the stream of their flow.
    pub sent_on_stream: IntCounter,
    /// Payloads that arrived as QUIC datagrams.
    pub received_as_datagram: IntCounter,
    /// Payloads that arrived on the stream of their flow.
    pub received_on_stream: IntCounter,
    /// Payloads that were dropped, by reason.
    pub dropped: IntCounterVec,
}

impl UdpMetrics {
    fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let datagrams = counters("udp_datagrams_total", "UDP payloads on tunnels", &["way", "carrier"])?;
        let metrics = Self {
            flows: counters("udp_flows_total", "UDP flows", &["direction", "cluster", "outcome"])?,
            open_flows: gauges("udp_flows_open", "Open UDP flows", &["direction", "cluster"])?,
            ended_flows: counters("udp_flows_ended_total", "UDP flows that have ended", &["direction", "reason"])?,
            sent_as_datagram: datagrams.with_label_values(&["sent", "quic_datagram"]),
            sent_on_stream: datagrams.with_label_values(&["sent", "stream"]),
            received_as_datagram: datagrams.with_label_values(&["received", "quic_datagram"]),
            received_on_stream: datagrams.with_label_values(&["received", "stream"]),
            dropped: counters("udp_datagrams_dropped_total", "UDP payloads that were dropped", &["reason"])?,
        };
        for counter in [&datagrams, &metrics.flows, &metrics.ended_flows, &metrics.dropped] {
            registry.register(Box::new(counter.clone()))?;
        }
        registry.register(Box::new(metrics.open_flows.clone()))?;
        Ok(metrics)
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
        let answer = HistogramOpts::new(
            "isthmus_gateway_answer_seconds",
            "Time from the header of a local sidecar to the answer of the remote gateway",
        )
        .buckets(vec![0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0]);
        let subscribers = IntGauge::new("isthmus_gateway_notice_subscribers", "Sidecars subscribed to path updates")?;
        let metrics = Self {
            streams: counters("streams_total", "Streams", &["direction", "cluster", "outcome"])?,
            closed_at_drain: counters(
                "streams_closed_at_drain_total",
                "Streams closed at the deadline of a gateway's drain",
                &["direction", "cluster"],
            )?,
            open_streams: gauges("streams_open", "Open streams", &["direction", "cluster"])?,
            bytes: counters("bytes_total", "Bytes of streams over tunnels", &["direction", "cluster", "way"])?,
            answer_seconds: HistogramVec::new(answer, &["cluster"])?,
            tunnels: gauges("tunnels", "Tunnels that are up", &["cluster"])?,
            path_state: gauges(
                "path_state",
                "1 for the current state of a path, 0 for the others",
                &["cluster", "state"],
            )?,
            path_rtt: GaugeVec::new(Opts::new("isthmus_gateway_path_rtt_seconds", "Round trip"), &["cluster"])?,
            path_loss: GaugeVec::new(Opts::new("isthmus_gateway_path_loss_ratio", "Packet loss"), &["cluster"])?,
            dials: counters("dials_total", "Attempts to dial a tunnel", &["cluster", "outcome"])?,
            edge_connections: counters("edge_connections_total", "Connections on 15443/tcp", &["outcome"])?,
            rejected_connections: counters(
                "local_turned_away_total",
                "Connections on 15444/tcp that were refused",
                &["reason"],
            )?,
            incoming_tunnels: counters("incoming_tunnels_total", "Tunnels that peers dialled", &["outcome"])?,
            subscribers,
            transport_since: gauges(
                "path_transport_since_seconds",
                "The Unix time since which a transport carries new streams, and the reason",
                &["cluster", "transport", "reason"],
            )?,
            path_findings: gauges("path_findings", "1 for each finding about a path", &["cluster", "kind"])?,
            transit_tunnels: gauges("transit_tunnels", "Tunnels between other clusters", &["source", "destination"])?,
            stalled_streams: gauges("streams_stalled", "Streams whose local reader has stopped", &["cluster"])?,
            stream_memory: gauges("stream_memory_bytes", "The memory for slow readers", &["kind"])?,
            evicted_streams: IntCounter::new(
                "isthmus_gateway_streams_evicted_total",
                "Streams reset because the memory for slow readers was used up",
            )?,
            socket_buffer: gauges("socket_buffer_bytes", "The buffers of UDP sockets", &["kind"])?,
            udp: UdpMetrics::new(registry)?,
        };
        let counters =
            [&metrics.streams, &metrics.closed_at_drain, &metrics.bytes, &metrics.dials, &metrics.edge_connections];
        for counter in counters.into_iter().chain([&metrics.rejected_connections, &metrics.incoming_tunnels]) {
            registry.register(Box::new(counter.clone()))?;
        }
        let of_paths = [&metrics.tunnels, &metrics.path_state, &metrics.transport_since, &metrics.path_findings];
        let of_streams = [&metrics.open_streams, &metrics.stalled_streams, &metrics.transit_tunnels];
        for gauge in of_paths.into_iter().chain(of_streams).chain([&metrics.stream_memory, &metrics.socket_buffer]) {
            registry.register(Box::new(gauge.clone()))?;
        }
        for gauge in [&metrics.path_rtt, &metrics.path_loss] {
            registry.register(Box::new(gauge.clone()))?;
        }
        registry.register(Box::new(metrics.answer_seconds.clone()))?;
        registry.register(Box::new(metrics.subscribers.clone()))?;
        registry.register(Box::new(metrics.evicted_streams.clone()))?;
        Ok(metrics)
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

fn gauges(name: &str, help: &str, labels: &[&str]) -> Result<IntGaugeVec, prometheus::Error> {
    IntGaugeVec::new(Opts::new(format!("isthmus_gateway_{name}"), help), labels)
}

fn counters(name: &str, help: &str, labels: &[&str]) -> Result<IntCounterVec, prometheus::Error> {
    IntCounterVec::new(Opts::new(format!("isthmus_gateway_{name}"), help), labels)
}
