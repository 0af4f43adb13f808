//! The groups and buckets of Istio's standard metrics.

use isthmus_mesh::telemetry::metrics::Metric::{self, *};
use isthmus_runtime::metrics::Description;

use crate::metrics::standard;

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
    const fn new(description: Description, metric: Metric) -> Self {
        let (bounds, scale): (&[f64], _) = match metric {
            // It is recorded in microseconds.
            RequestDuration => (&DURATION_BUCKETS, 1e3),
            RequestSize | ResponseSize => (&SIZE_BUCKETS, 1.0),
            _ => (&[], 1.0),
        };
        Self { name: description.name, metric, help: description.help, bounds, scale }
    }

    pub(super) fn is_counter(&self) -> bool {
        self.bounds.is_empty()
    }
}

pub(super) static FAMILIES: [Family; Metric::ALL.len()] = [
    Family::new(standard::ISTIO_REQUESTS.description, RequestCount),
    Family::new(standard::ISTIO_REQUEST_DURATION_MILLISECONDS.description, RequestDuration),
    Family::new(standard::ISTIO_REQUEST_BYTES.description, RequestSize),
    Family::new(standard::ISTIO_RESPONSE_BYTES.description, ResponseSize),
    Family::new(standard::ISTIO_REQUEST_MESSAGES.description, GrpcRequestMessages),
    Family::new(standard::ISTIO_RESPONSE_MESSAGES.description, GrpcResponseMessages),
    Family::new(standard::ISTIO_TCP_CONNECTIONS_OPENED.description, TcpOpenedConnections),
    Family::new(standard::ISTIO_TCP_CONNECTIONS_CLOSED.description, TcpClosedConnections),
    Family::new(standard::ISTIO_TCP_RECEIVED_BYTES.description, TcpReceivedBytes),
    Family::new(standard::ISTIO_TCP_SENT_BYTES.description, TcpSentBytes),
];
