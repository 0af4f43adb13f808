//! The spans of a sampled request: the sidecar's own with Envoy's and Istio's attributes, and those of the gateways.

use std::{collections::BTreeMap, time::Duration};

use isthmus_mesh::{
    name::cluster_domain,
    request::response_flag::ResponseFlag,
    telemetry::{
        attribute::{Attribute as A, Attributes, DryRun, End, Socket, Value},
        effective::Tracer,
        spec::CustomTag,
        trace_context::SpanId,
    },
};

use super::{
    details::Workload,
    head::Head,
    record::{Record, Reporter},
    sampling::{RemoteAttempt, Trace},
};

/// Bytes of an attribute. Clients choose many of them.
const MAX_VALUE: usize = 4096;
const GATEWAY_SERVICE: &str = "isthmus-gateway.isthmus-system";

/// Attributes by name.
pub(super) type Tags = BTreeMap<String, String>;

/// A finished span. Times count from the Unix epoch.
pub(super) struct Span {
    pub(super) id: SpanId,
    pub(super) parent: Option<u64>,
    pub(super) name: String,
    pub(super) is_server: bool,
    pub(super) start: Duration,
    pub(super) end: Duration,
    pub(super) error: Option<String>,
    pub(super) resource: Tags,
    pub(super) tags: Tags,
}

fn tags<const N: usize>(pairs: [(&str, &str); N]) -> Tags {
    pairs.into_iter().map(|(name, value)| (name.into(), value.into())).collect()
}

/// Returns the attributes that describe this workload. Kiali expects the service as `name.namespace`.
pub(super) fn resource(record: &Record, workload: &Workload) -> Tags {
    let own = record.labels_of(End::Local);
    tags([
        ("service.name", &format!("{}.{}", own.canonical_service, own.namespace)),
        ("service.instance.id", &workload.name),
        ("k8s.cluster.name", own.cluster()),
        ("k8s.namespace.name", &own.namespace),
    ])
}

/// Returns the spans of a request that has ended.
pub(super) fn spans(record: &Record, trace: &Trace, workload: &Workload) -> Vec<Span> {
    let tracer = &trace.output.tracer;
    let mut own = Span {
        id: trace.id,
        parent: trace.parent,
        name: match record.details.port.get() {
            0 => "PassthroughCluster".into(),
            port => format!("{}:{port}/*", record.destination_service.host),
        },
        is_server: record.reporter == Reporter::Destination,
        start: trace.start,
        end: trace.now(),
        error: error(record),
        resource: resource(record, workload),
        tags: request_tags(record, tracer),
    };
    if tracer.has_istio_tags {
        own.tags.extend(istio_tags(record, workload));
    }
    own.tags.extend(tracer.custom_tags.iter().filter_map(|(name, tag)| Some((name.clone(), custom_tag(record, tag)?))));
    own.tags.values_mut().for_each(|value| value.truncate(value.floor_char_boundary(MAX_VALUE)));
    if tracer.reads_environment {
        let variable = std::env::var("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default();
        let pairs = variable.split(',').filter_map(|pair| pair.split_once('='));
        own.resource.extend(pairs.map(|(name, value)| (name.trim().into(), value.trim().into())));
    }
    let attempts = trace.remote_attempts.borrow();
    let mut spans: Vec<_> =
        attempts.iter().flat_map(|attempt| gateway_spans(&own, attempt, record, workload)).collect();
    spans.push(own);
    spans
}

fn error(record: &Record) -> Option<String> {
    let grpc_status = record.grpc_status.as_str();
    match (&record.details.failure, record.flag) {
        (Some(reason), _) => Some(reason.to_string()),
        (_, Some(flag)) if flag != ResponseFlag::DelayInjected => Some(format!("{flag:?}")),
        _ if record.code >= 500 => Some(format!("status {}", record.code)),
        // The statuses that OpenTelemetry's conventions count as errors of a server.
        _ => ["2", "4", "12", "13", "14", "15"].contains(&grpc_status).then(|| format!("gRPC status {grpc_status}")),
    }
}

fn text(record: &Record, attribute: &A) -> Option<String> {
    match record.value(attribute)? {
        Value::Text(text) => Some(text.into_owned()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

fn request_tags(record: &Record, tracer: &Tracer) -> Tags {
    let mut url =
        format!("{}://{}{}", record.head_text(Head::scheme), record.head_text(Head::authority), record.path());
    url.truncate(url.floor_char_boundary(tracer.max_tag_length));
    let attributes = [
        ("http.method", A::Method),
        ("http.protocol", A::Protocol),
        ("http.status_code", A::ResponseCode),
        ("grpc.status_code", A::GrpcStatus),
        ("guid:x-request-id", A::request_header("x-request-id")),
        ("user_agent", A::request_header("user-agent")),
        ("peer.address", A::Ip(Socket::DownstreamRemote)),
        ("request_size", A::BytesReceived),
        ("response_size", A::BytesSent),
        ("response_flags", A::ResponseFlags),
        ("upstream_address", A::Address(Socket::UpstreamRemote)),
        ("upstream_cluster", A::UpstreamCluster),
        ("isthmus.attempts", A::Attempts),
        ("istio.authorization.dry_run.allow_policy.name", A::DryRunPolicy(DryRun::Allow)),
        ("istio.authorization.dry_run.allow_policy.result", A::DryRunResult(DryRun::Allow)),
        ("istio.authorization.dry_run.deny_policy.name", A::DryRunPolicy(DryRun::Deny)),
        ("istio.authorization.dry_run.deny_policy.result", A::DryRunResult(DryRun::Deny)),
    ];
    let known = attributes.into_iter().filter_map(|(name, attribute)| Some((name.into(), text(record, &attribute)?)));
    known.chain(tags([("component", "proxy"), ("http.url", &url)])).collect()
}

fn istio_tags(record: &Record, workload: &Workload) -> Tags {
    let own = record.labels_of(End::Local);
    tags([
        ("istio.canonical_service", &own.canonical_service),
        ("istio.canonical_revision", &own.canonical_revision),
        ("istio.namespace", &own.namespace),
        ("istio.cluster_id", own.cluster()),
        ("istio.mesh_id", &workload.mesh),
        (
            "node_id",
            &format!(
                "sidecar~{}~{}.{2}~{2}{3}",
                workload.address,
                workload.name,
                own.namespace,
                cluster_domain::suffix()
            ),
        ),
    ])
}

fn custom_tag(record: &Record, tag: &CustomTag) -> Option<String> {
    let (attribute, default) = match tag {
        CustomTag::Literal { value } => return Some(value.clone()),
        CustomTag::Formatter { value } => return Some(value.text(record)),
        CustomTag::Environment(variable) => (A::Environment(variable.name.as_str().into()), &variable.default_value),
        CustomTag::Header(header) => (A::request_header(&header.name), &header.default_value),
    };
    text(record, &attribute).or_else(|| (!default.is_empty()).then(|| default.clone()))
}

/// Returns the spans of both gateways of an attempt. The local one lasts as long as the attempt on its connection. The
/// remote one is shorter by the round trip of the path, half of it at each end.
fn gateway_spans(own: &Span, attempt: &RemoteAttempt, record: &Record, workload: &Workload) -> [Span; 2] {
    let RemoteAttempt { spans: [local, remote], accept, rtt, start, failure, .. } = attempt;
    let end = failure.as_ref().map_or(own.end, |(at, _)| *at);
    let span = |span: u64, gateway: &str, cluster: &str, timing: &str| Span {
        id: SpanId { span, ..own.id },
        parent: Some(own.id.span),
        name: format!("egress to {}", attempt.cluster),
        is_server: false,
        start: *start,
        end,
        error: failure.as_ref().map(|(_, reason)| reason.clone()),
        resource: tags([
            ("service.name", GATEWAY_SERVICE),
            ("service.instance.id", gateway),
            ("k8s.cluster.name", cluster),
        ]),
        tags: tags([
            ("component", "gateway"),
            // Collectors merge the resources of Zipkin spans that have the same service.
            ("istio.cluster_id", cluster),
            ("isthmus.reported_by", &workload.name),
            ("isthmus.timing", timing),
            ("isthmus.tunnel", &accept.tunnel),
            ("isthmus.rtt_us", &rtt.as_micros().to_string()),
            ("upstream_address", &accept.endpoint_id),
        ]),
    };
    let (source, one_way) = (record.source.cluster(), end.saturating_sub(*start).min(*rtt) / 2);
    let ingress = Span {
        parent: Some(*local),
        name: format!("ingress from {source}"),
        is_server: true,
        start: *start + one_way,
        end: end.saturating_sub(one_way),
        ..span(*remote, &accept.gateway, &attempt.cluster, "estimated")
    };
    [span(*local, &accept.local_gateway, source, "measured_at_sidecar"), ingress]
}
