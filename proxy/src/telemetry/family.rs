//! The names, types and buckets of Istio's standard metrics.

use isthmus_core::telemetry::metrics::Metric::{self, *};

/// Istio's buckets, in milliseconds.
const DURATION_BUCKETS: [f64; 19] =
    [0.5, 1.0, 5.0, 10.0, 25.0, 50.0, 100.0, 250.0, 500.0, 1e3, 2.5e3, 5e3, 1e4, 3e4, 6e4, 3e5, 6e5, 1.8e6, 3.6e6];
/// In bytes.
const SIZE_BUCKETS: [f64; 8] = [1.0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7];

/// Metrics that are recorded together, and have the same standard labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Group {
    Request,
    Connection,
    Messages,
}

impl Group {
    pub(super) fn metrics(self) -> &'static [Metric] {
        match self {
            Self::Request => &[RequestCount, RequestDuration, RequestSize, ResponseSize],
            Self::Connection => &[TcpReceivedBytes, TcpSentBytes, TcpOpenedConnections, TcpClosedConnections],
            Self::Messages => &[GrpcRequestMessages, GrpcResponseMessages],
        }
    }
}

/// A metric.
pub(super) struct Family {
    pub(super) name: &'static str,
    pub(super) metric: Metric,
    pub(super) help: &'static str,
    /// The upper bounds of a histogram's buckets. A counter has none.
    pub(super) bounds: &'static [f64],
    /// The recorded amount that makes one unit of the metric.
    pub(super) scale: f64,
}

impl Family {
    const fn new(name: &'static str, metric: Metric, help: &'static str) -> Self {
        let (bounds, scale): (&[f64], _) = match metric {
            // It is recorded in microseconds.
            RequestDuration => (&DURATION_BUCKETS, 1e3),
            RequestSize | ResponseSize => (&SIZE_BUCKETS, 1.0),
            _ => (&[], 1.0),
        };
        Self { name, metric, help, bounds, scale }
    }

    pub(super) fn is_counter(&self) -> bool {
        self.bounds.is_empty()
    }
}

pub(super) static FAMILIES: [Family; Metric::ALL.len()] = [
    Family::new("istio_requests_total", RequestCount, "Requests."),
    Family::new("istio_request_duration_milliseconds", RequestDuration, "Duration of requests."),
    Family::new("istio_request_bytes", RequestSize, "Bytes of request bodies."),
    Family::new("istio_response_bytes", ResponseSize, "Bytes of response bodies."),
    Family::new("istio_request_messages_total", GrpcRequestMessages, "gRPC messages from clients."),
    Family::new("istio_response_messages_total", GrpcResponseMessages, "gRPC messages to clients."),
    Family::new("istio_tcp_connections_opened_total", TcpOpenedConnections, "Connections opened."),
    Family::new("istio_tcp_connections_closed_total", TcpClosedConnections, "Connections closed."),
    Family::new("istio_tcp_received_bytes_total", TcpReceivedBytes, "Bytes from clients."),
    Family::new("istio_tcp_sent_bytes_total", TcpSentBytes, "Bytes to clients."),
];
