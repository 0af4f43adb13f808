//! Istio's standard metrics. They have no fixed labels, because Telemetry objects remove and add labels.

use isthmus_runtime::metrics::metric_catalog;

metric_catalog! {
    /// HTTP and gRPC requests.
    ISTIO_REQUESTS: IntCounterVec = "istio_requests_total";
    /// Time until the last byte of the response.
    ISTIO_REQUEST_DURATION_MILLISECONDS: HistogramVec = "istio_request_duration_milliseconds";
    /// Size of request bodies. Istio also counts the headers.
    ISTIO_REQUEST_BYTES: HistogramVec = "istio_request_bytes";
    /// Size of response bodies. Istio also counts the headers.
    ISTIO_RESPONSE_BYTES: HistogramVec = "istio_response_bytes";
    /// gRPC messages from clients, counted from the start of the response.
    ISTIO_REQUEST_MESSAGES: IntCounterVec = "istio_request_messages_total";
    /// gRPC messages to clients.
    ISTIO_RESPONSE_MESSAGES: IntCounterVec = "istio_response_messages_total";
    /// Opened TCP connections.
    ISTIO_TCP_CONNECTIONS_OPENED: IntCounterVec = "istio_tcp_connections_opened_total";
    /// Closed TCP connections.
    ISTIO_TCP_CONNECTIONS_CLOSED: IntCounterVec = "istio_tcp_connections_closed_total";
    /// Bytes from clients, counted as they pass.
    ISTIO_TCP_RECEIVED_BYTES: IntCounterVec = "istio_tcp_received_bytes_total";
    /// Bytes to clients, counted as they pass.
    ISTIO_TCP_SENT_BYTES: IntCounterVec = "istio_tcp_sent_bytes_total";
}
