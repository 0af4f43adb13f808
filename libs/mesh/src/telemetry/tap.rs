//! What `isthmus tap` asks a sidecar for, and what it gets. An event has no query, no body, and no header that could
//! hold a credential.

use serde::{Deserialize, Serialize};

/// Selects requests. All conditions that are set must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Filter {
    /// The direction.
    pub direction: Option<Direction>,
    /// The method, in any letter case.
    pub method: Option<String>,
    /// The start of the path.
    pub path: Option<String>,
    /// The status, with `x` for any digit.
    pub status: Option<String>,
    /// The workload or app of the client.
    pub from: Option<String>,
    /// The workload, app or service of the server.
    pub to: Option<String>,
    /// The cluster of the other end.
    pub peer_cluster: Option<String>,
    /// The least duration.
    pub min_duration_us: u64,
    /// True for failures only: a status from 500, a gRPC error, or a response flag.
    pub failed: bool,
}

/// The direction of a request, seen from the workload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Direction {
    /// The workload receives it.
    #[default]
    Inbound,
    /// The workload sends it.
    Outbound,
}

/// A request or TCP connection that has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Event {
    /// When it began, by RFC 3339.
    pub start_time: String,
    /// Its direction.
    pub direction: Direction,
    /// The client.
    pub source: Peer,
    /// The server.
    pub destination: Peer,
    /// The host of the service.
    pub service: String,
    /// `http`, `grpc` or `tcp`.
    pub protocol: String,
    /// The method.
    pub method: Option<String>,
    /// The path without its query.
    pub path: Option<String>,
    /// The status.
    pub status: Option<u16>,
    /// The gRPC status.
    pub grpc_status: Option<u8>,
    /// The response flag.
    pub response_flag: Option<String>,
    /// The time until its last byte.
    pub duration_us: u64,
    /// Bytes from the client.
    pub bytes_received: u64,
    /// Bytes to the client.
    pub bytes_sent: u64,
    /// The gateways that it went through.
    pub gateway_path: Option<String>,
    /// The ID of its trace, if that is sampled.
    pub trace_id: Option<String>,
    /// Matching requests before this one that were left out, because there were too many.
    pub skipped: u64,
}

/// One end of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Peer {
    /// Its workload.
    pub workload: String,
    /// Its namespace.
    pub namespace: String,
    /// Its label `app`.
    pub app: String,
    /// Its cluster.
    pub cluster: String,
}

impl Filter {
    /// Returns true if it selects the event.
    #[must_use]
    pub fn selects(&self, event: &Event) -> bool {
        let is_named = |peer: &Peer, name: &str| peer.workload == name || peer.app == name;
        let is_service =
            |name: &str| event.service.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
        let has_status = |pattern: &str| {
            let digits = event.status.unwrap_or_default().to_string();
            digits.len() == pattern.len() && pattern.bytes().zip(digits.bytes()).all(|(a, b)| a == b'x' || a == b)
        };
        let peer = if event.direction == Direction::Inbound { &event.source } else { &event.destination };
        let [method, path] = [&event.method, &event.path].map(|text| text.as_deref().unwrap_or_default());
        self.direction.is_none_or(|direction| direction == event.direction)
            && self.method.as_ref().is_none_or(|wanted| wanted.eq_ignore_ascii_case(method))
            && self.path.as_ref().is_none_or(|start| path.starts_with(start))
            && self.status.as_deref().is_none_or(has_status)
            && self.from.as_ref().is_none_or(|name| is_named(&event.source, name))
            && self.to.as_ref().is_none_or(|name| is_named(&event.destination, name) || is_service(name))
            && self.peer_cluster.as_ref().is_none_or(|cluster| *cluster == peer.cluster)
            && event.duration_us >= self.min_duration_us
            && (!self.failed
                || event.status >= Some(500)
                || event.grpc_status > Some(0)
                || event.response_flag.is_some())
    }
}
