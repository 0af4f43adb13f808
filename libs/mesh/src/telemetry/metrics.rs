//! Istio's standard metrics, and what Telemetry objects change of them.

use std::collections::BTreeMap;

use super::expression::Expression;

/// A standard metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Metric {
    /// `istio_requests_total`.
    RequestCount,
    /// `istio_request_duration_milliseconds`.
    RequestDuration,
    /// `istio_request_bytes`.
    RequestSize,
    /// `istio_response_bytes`.
    ResponseSize,
    /// `istio_tcp_connections_opened_total`.
    TcpOpenedConnections,
    /// `istio_tcp_connections_closed_total`.
    TcpClosedConnections,
    /// `istio_tcp_sent_bytes_total`.
    TcpSentBytes,
    /// `istio_tcp_received_bytes_total`.
    TcpReceivedBytes,
    /// `istio_request_messages_total`.
    GrpcRequestMessages,
    /// `istio_response_messages_total`.
    GrpcResponseMessages,
}

impl Metric {
    /// All standard metrics.
    pub const ALL: [Self; 10] = [
        Self::RequestCount,
        Self::RequestDuration,
        Self::RequestSize,
        Self::ResponseSize,
        Self::TcpOpenedConnections,
        Self::TcpClosedConnections,
        Self::TcpSentBytes,
        Self::TcpReceivedBytes,
        Self::GrpcRequestMessages,
        Self::GrpcResponseMessages,
    ];

    /// Returns its names in a Telemetry object: as `metric`, and as `customMetric`.
    #[must_use]
    pub fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::RequestCount => ("REQUEST_COUNT", "requests_total"),
            Self::RequestDuration => ("REQUEST_DURATION", "request_duration_milliseconds"),
            Self::RequestSize => ("REQUEST_SIZE", "request_bytes"),
            Self::ResponseSize => ("RESPONSE_SIZE", "response_bytes"),
            Self::TcpOpenedConnections => ("TCP_OPENED_CONNECTIONS", "tcp_connections_opened_total"),
            Self::TcpClosedConnections => ("TCP_CLOSED_CONNECTIONS", "tcp_connections_closed_total"),
            Self::TcpSentBytes => ("TCP_SENT_BYTES", "tcp_sent_bytes_total"),
            Self::TcpReceivedBytes => ("TCP_RECEIVED_BYTES", "tcp_received_bytes_total"),
            Self::GrpcRequestMessages => ("GRPC_REQUEST_MESSAGES", "request_messages_total"),
            Self::GrpcResponseMessages => ("GRPC_RESPONSE_MESSAGES", "response_messages_total"),
        }
    }
}

/// The changes to one metric.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetricOverride {
    /// True if it is not recorded.
    pub disabled: bool,
    /// The labels to set. `None`: the label is removed.
    pub tags: BTreeMap<String, Option<Expression>>,
}

/// The changes to the metrics of one reporter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetricOverrides {
    /// The metrics that differ from the standard.
    pub metrics: BTreeMap<Metric, MetricOverride>,
}
