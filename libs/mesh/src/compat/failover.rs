//! What earlier releases offered for the decisions on failover.

use crate::ending::Ending;

/// Returns true if a gRPC status is equivalent to a 5xx (`google/rpc/code.proto`), as in Envoy's outlier detection:
/// UNKNOWN, DEADLINE_EXCEEDED, UNIMPLEMENTED, INTERNAL, UNAVAILABLE and DATA_LOSS.
#[must_use]
pub fn is_grpc_failure(status: &str) -> bool {
    Ending::of_response(200, status.parse().ok()).is_failure()
}
