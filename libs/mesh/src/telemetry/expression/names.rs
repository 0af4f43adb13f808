//! The names of attributes in CEL: Envoy's ("Attributes" in its documentation), and Istio's for the peers.

use crate::telemetry::attribute::{
    Attribute as A, CertificateField, DryRun, End, Side, Socket, WorkloadField as Field,
};

/// The type of an attribute or literal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Type {
    Text,
    Number,
    Bool,
    Duration,
    Time,
}

impl Type {
    pub(super) fn describe(self) -> &'static str {
        match self {
            Self::Text => "a text",
            Self::Number => "a number",
            Self::Bool => "true or false",
            Self::Duration => "a duration such as duration('1s')",
            Self::Time => "a time such as timestamp('2030-01-01T00:00:00Z')",
        }
    }
}

/// Returns the attribute with this name. Fields and keys of the name are joined by dots.
pub(super) fn attribute(name: &str) -> Option<(A, Type)> {
    let name = name.strip_prefix("xds.").unwrap_or(name);
    if let Some(key) = name.strip_prefix("metadata.filter_metadata.") {
        let of_script = || key.rsplit_once('.').and_then(|(filter, key)| script_metadata([filter, key]));
        let attribute = dynamic_metadata(key).or_else(of_script)?;
        let kind = if attribute == A::Audited { Type::Bool } else { Type::Text };
        return Some((attribute, kind));
    }
    Some(match name {
        "request.time" => (A::StartTime, Type::Time),
        "request.duration" => (A::Duration, Type::Duration),
        "response.backend_latency" => (A::ResponseDuration, Type::Duration),
        "connection.mtls" => (A::MutualTls, Type::Bool),
        _ => match number(name) {
            Some(attribute) => (attribute, Type::Number),
            None => (text(name).or_else(|| entry(name)).or_else(|| peer(name))?, Type::Text),
        },
    })
}

fn number(name: &str) -> Option<A> {
    Some(match name {
        "request.size" => A::BytesReceived,
        "request.total_size" => A::RequestTotalBytes,
        "response.code" => A::ResponseCode,
        "response.flags" => A::ResponseFlagBits,
        "response.grpc_status" => A::GrpcStatus,
        "response.size" => A::BytesSent,
        "response.total_size" => A::ResponseTotalBytes,
        "source.port" => A::Port(Socket::DownstreamRemote),
        "destination.port" => A::Port(Socket::DownstreamLocal),
        "upstream.port" => A::Port(Socket::UpstreamRemote),
        "upstream.request_attempt_count" => A::Attempts,
        "connection.id" => A::ConnectionId,
        "listener_direction" => A::Direction,
        _ => return None,
    })
}

fn text(name: &str) -> Option<A> {
    Some(match name {
        "request.path" => A::Path,
        "request.url_path" => A::UrlPath,
        "request.query" => A::Query,
        "request.host" => A::Authority,
        "request.scheme" => A::Scheme,
        "request.method" => A::Method,
        "request.protocol" => A::Protocol,
        "request.referer" => A::request_header("referer"),
        "request.useragent" => A::request_header("user-agent"),
        "request.id" => A::request_header("x-request-id"),
        "response.code_details" => A::ResponseCodeDetails,
        "source.address" => A::Address(Socket::DownstreamRemote),
        "destination.address" => A::Address(Socket::DownstreamLocal),
        "connection.requested_server_name" => A::ServerName,
        "connection.tls_version" => A::TlsVersion(Side::Downstream),
        "connection.uri_san_local_certificate" => A::LocalIdentity(Side::Downstream),
        "connection.uri_san_peer_certificate" => A::PeerIdentity(Side::Downstream),
        "connection.subject_peer_certificate" => A::PeerCertificate(CertificateField::Subject),
        "connection.dns_san_peer_certificate" => A::PeerCertificate(CertificateField::FirstDnsName),
        "connection.sha256_peer_certificate_digest" => A::PeerCertificate(CertificateField::Sha256),
        "connection.termination_details" => A::TerminationDetails,
        "upstream.address" => A::Address(Socket::UpstreamRemote),
        "upstream.local_address" => A::Address(Socket::UpstreamLocal),
        "upstream.tls_version" => A::TlsVersion(Side::Upstream),
        "upstream.uri_san_local_certificate" => A::LocalIdentity(Side::Upstream),
        "upstream.uri_san_peer_certificate" => A::PeerIdentity(Side::Upstream),
        "upstream.transport_failure_reason" => A::UpstreamFailure,
        "cluster_name" => A::UpstreamCluster,
        "route_name" => A::RouteName,
        "node.id" | "node.metadata.NAME" => A::Hostname,
        "node.metadata.NAMESPACE" => A::Workload(End::Local, Field::Namespace),
        "node.metadata.WORKLOAD_NAME" => A::Workload(End::Local, Field::Name),
        "node.metadata.CLUSTER_ID" => A::Workload(End::Local, Field::Cluster),
        _ => return None,
    })
}

/// Returns what Envoy's RBAC filters leave in the dynamic metadata, by `FILTER.KEY`.
pub(in crate::telemetry) fn dynamic_metadata(name: &str) -> Option<A> {
    Some(match name.rsplit_once('.')? {
        ("envoy.common", "access_log_hint") => A::Audited,
        ("envoy.filters.http.rbac" | "envoy.filters.network.rbac", key) => match key.strip_prefix("istio_dry_run_")? {
            "allow_shadow_engine_result" => A::DryRunResult(DryRun::Allow),
            "allow_shadow_effective_policy_id" => A::DryRunPolicy(DryRun::Allow),
            "deny_shadow_engine_result" => A::DryRunResult(DryRun::Deny),
            "deny_shadow_effective_policy_id" => A::DryRunPolicy(DryRun::Deny),
            _ => return None,
        },
        _ => return None,
    })
}

/// Returns what a script may have set. The names of Envoy's and Istio's other filters are not among that.
pub(in crate::telemetry) fn script_metadata<'a>(path: impl IntoIterator<Item = &'a str>) -> Option<A> {
    let path: Box<[String]> = path.into_iter().map(String::from).collect();
    let filter = path.first()?;
    let is_built_in = ["envoy.", "istio"].iter().any(|prefix| filter.starts_with(prefix)) && !filter.contains(".lua");
    (!is_built_in).then_some(A::ScriptMetadata(path))
}

/// Returns an entry of a map.
fn entry(name: &str) -> Option<A> {
    let key = |map: &str| name.strip_prefix(map);
    (key("request.headers.").map(A::request_header))
        .or_else(|| key("response.headers.").map(|key| A::ResponseHeader(key.into())))
        .or_else(|| key("response.trailers.").map(|key| A::ResponseTrailer(key.into())))
        .or_else(|| key("node.metadata.LABELS.").map(|key| A::Label(key.into())))
}

/// Returns a field of a peer. Releases of Istio differ in how they name them.
pub(in crate::telemetry) fn peer(name: &str) -> Option<A> {
    let name = name.trim_start_matches("filter_state.").trim_start_matches("wasm.").trim_end_matches(".value");
    let (end, field) = match name.split_once('.')? {
        ("downstream_peer" | "source", field) => (End::Source, field),
        ("upstream_peer" | "destination", field) => (End::Destination, field),
        _ => return None,
    };
    let field = match field {
        "workload" | "workload_name" => Field::Name,
        "namespace" => Field::Namespace,
        "principal" | "identity" => Field::Principal,
        "app" | "labels.app" => Field::App,
        "version" | "labels.version" => Field::Version,
        "cluster" | "cluster_id" => Field::Cluster,
        "service" | "labels.service.istio.io/canonical-name" => Field::Service,
        "revision" | "labels.service.istio.io/canonical-revision" => Field::Revision,
        _ => return None,
    };
    Some(A::Workload(end, field))
}
