//! The metrics of a gateway. Label values are states, outcomes and names of known clusters, never text from a peer, so
//! their number is bounded.

use prometheus::{GaugeVec, HistogramOpts, HistogramVec, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};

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
        };
        let counters =
            [&metrics.streams, &metrics.closed_at_drain, &metrics.bytes, &metrics.dials, &metrics.edge_connections];
        for counter in counters.into_iter().chain([&metrics.rejected_connections, &metrics.incoming_tunnels]) {
            registry.register(Box::new(counter.clone()))?;
        }
        for gauge in [&metrics.open_streams, &metrics.tunnels, &metrics.path_state] {
            registry.register(Box::new(gauge.clone()))?;
        }
        for gauge in [&metrics.path_rtt, &metrics.path_loss] {
            registry.register(Box::new(gauge.clone()))?;
        }
        registry.register(Box::new(metrics.answer_seconds.clone()))?;
        registry.register(Box::new(metrics.subscribers.clone()))?;
        Ok(metrics)
    }
}

fn gauges(name: &str, help: &str, labels: &[&str]) -> Result<IntGaugeVec, prometheus::Error> {
    IntGaugeVec::new(Opts::new(format!("isthmus_gateway_{name}"), help), labels)
}

fn counters(name: &str, help: &str, labels: &[&str]) -> Result<IntCounterVec, prometheus::Error> {
    IntCounterVec::new(Opts::new(format!("isthmus_gateway_{name}"), help), labels)
}
