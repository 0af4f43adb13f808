//! The attributes of a record, for log formats and expressions.

use std::{
    borrow::Cow,
    net::SocketAddr,
    time::{Duration, UNIX_EPOCH},
};

use isthmus_http::{Headers, TlsParameters};
use isthmus_mesh::{
    request::response_flag::ResponseFlag,
    telemetry::{
        Expression,
        attribute::{Attribute as A, Attributes, CertificateField, End, Side, Socket, Value, WorkloadField as Field},
        trace_context::Incoming,
    },
};

use super::{
    certificate::PeerCertificate,
    head::Head,
    labels::PeerLabels,
    record::{Record, Reporter},
};

/// Bytes of a label's value.
const MAX_TAG: usize = 253;
const GRPC_STATUS_NAMES: &str = "OK Canceled Unknown InvalidArgument DeadlineExceeded NotFound AlreadyExists \
    PermissionDenied ResourceExhausted FailedPrecondition Aborted OutOfRange Unimplemented Internal Unavailable DataLoss \
    Unauthenticated";

impl Attributes for Record {
    fn value(&self, attribute: &A) -> Option<Value<'_>> {
        let details = &self.details;
        let request_bytes = || self.head.as_ref().map(|head| size(head.headers()));
        let response_bytes = || details.response_headers.as_deref().map(size);
        Some(match attribute {
            A::Unset => return None,
            A::StartTime => Value::Time(self.start_time()),
            A::Duration => Value::Duration(self.duration),
            A::RequestDuration => Value::Duration(details.request_duration?),
            A::RequestSentDuration => Value::Duration(details.request_duration?.max(details.connect_duration?)),
            A::ResponseDuration => Value::Duration(details.response_duration?),
            A::ResponseBodyDuration => Value::Duration(self.duration.saturating_sub(details.response_duration?)),
            A::BytesReceived => Value::Number(self.received),
            A::BytesSent => Value::Number(self.sent),
            A::RequestHeaderBytes => Value::Number(request_bytes()?),
            A::ResponseHeaderBytes => Value::Number(response_bytes()?),
            A::RequestTotalBytes => Value::Number(request_bytes()?.saturating_add(self.received)),
            A::ResponseTotalBytes => Value::Number(response_bytes()?.saturating_add(self.sent)),
            A::ResponseCode => Value::Number((self.protocol != "tcp").then_some(self.code)?.into()),
            A::ResponseFlagBits => Value::Number(self.flag.map_or(0, |flag| in_envoy(flag).0)),
            A::GrpcStatus => Value::Number(self.grpc_status.as_str().parse().ok()?),
            A::Attempts => Value::Number(details.attempts.get().max((!self.upstream.is_empty()).into()).into()),
            A::Port(socket) => Value::Number(self.address(*socket)?.rsplit_once(':')?.1.parse().ok()?),
            A::ConnectionId => Value::Number(details.downstream.as_ref()?.id),
            A::Direction => Value::Number(if self.reporter == Reporter::Destination { 1 } else { 2 }),
            A::Audited => Value::Bool(details.decisions.as_ref()?.audit.get().is_some()),
            A::MutualTls => Value::Bool(self.has_mutual_tls(Side::Downstream) || self.certificate().is_some()),
            A::PeerCertificate(field) => self.certificate()?.value(*field)?,
            // The client of an ingress, or of a port with TLS of its own, has no labels with a principal.
            A::PeerIdentity(Side::Downstream) if !self.has_mutual_tls(Side::Downstream) => {
                self.certificate()?.value(CertificateField::Uris)?
            }
            A::RequestHeader(name) => Value::Text(header(self.head.as_ref()?.headers(), name)?),
            A::ResponseHeader(name) => Value::Text(header(details.response_headers.as_ref()?, name)?),
            A::ResponseTrailer(name) => Value::Text(header(details.trailers.as_ref()?, name)?),
            A::Query => Value::Text(self.head.as_ref()?.path().split_once('?').unwrap_or_default().1.to_owned().into()),
            _ => Value::Text(self.text(attribute)?),
        })
    }
}

impl Record {
    /// Returns the value of a label that a Telemetry object sets.
    pub(crate) fn tag(&self, expression: &Expression) -> String {
        let mut value = expression.text(self).unwrap_or_else(|| "unknown".into());
        value.truncate(value.floor_char_boundary(MAX_TAG));
        value
    }

    /// Returns the ID of the trace, if the request has a span in it.
    pub(crate) fn trace_id(&self) -> Option<u128> {
        self.details.trace.as_ref().map(|trace| trace.id.trace)
    }

    /// Returns when it began, since the Unix epoch.
    pub(super) fn start_time(&self) -> Duration {
        *self.details.start_time.get_or_init(|| UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(self.duration))
    }

    pub(super) fn labels_of(&self, end: End) -> &PeerLabels {
        match (end, self.reporter) {
            (End::Source, _) | (End::Local, Reporter::Source) => &self.source,
            _ => &self.destination,
        }
    }

    /// Returns an attribute that is a text, but no header. An empty one counts as missing.
    pub(super) fn text(&self, attribute: &A) -> Option<Cow<'_, str>> {
        let text: Cow<'_, str> = match attribute {
            A::Path => self.path(),
            A::UrlPath => self.path().split('?').next()?.to_owned().into(),
            A::ResponseFlagsLong => format!("{:?}", self.flag?).into(),
            A::UpstreamCluster => self.upstream_cluster()?,
            A::Address(socket) => self.address(*socket)?,
            A::Ip(socket) => self.address(*socket)?.rsplit_once(':')?.0.trim_matches(['[', ']']).to_owned().into(),
            // As in Envoy, these have no spaces, because formats have them without quotes.
            A::TerminationDetails if self.protocol == "tcp" => {
                self.details.denial().or(self.details.failure.as_deref())?.replace(' ', "_").into()
            }
            A::UpstreamFailure if self.flag == Some(ResponseFlag::UpstreamConnectionFailure) => {
                self.details.failure.as_ref()?.replace(' ', "_").into()
            }
            A::TraceId => {
                let headers = self.head.as_ref()?.headers();
                let passed = || Some(Incoming::read(|name| headers.text_of(name)).parent?.trace);
                format!("{:032x}", self.trace_id().or_else(passed)?).into()
            }
            A::ScriptMetadata(path) => self.details.script_metadata.as_ref()?.text(path)?.into(),
            A::Environment(name) => std::env::var(&**name).ok()?.into(),
            _ => self.stored_text(attribute)?.into(),
        };
        (!text.is_empty()).then_some(text)
    }

    fn stored_text(&self, attribute: &A) -> Option<&str> {
        let (details, downstream) = (&self.details, self.details.downstream.as_deref());
        Some(match attribute {
            A::Method => self.head_text(Head::method),
            A::Authority => self.head_text(Head::authority),
            A::Scheme => self.head_text(Head::scheme),
            A::Protocol => self.head.as_ref()?.version(),
            A::ResponseFlags => self.flag(),
            A::ResponseCodeDetails if self.protocol != "tcp" => {
                details.denial().unwrap_or(self.flag.map_or("via_upstream", |flag| in_envoy(flag).1))
            }
            A::DryRunResult(action) => details.decisions.as_ref()?.dry_run(*action).get()?.result,
            A::DryRunPolicy(action) => details.decisions.as_ref()?.dry_run(*action).get()?.rule.as_deref()?,
            A::GrpcStatusName => GRPC_STATUS_NAMES.split_whitespace().nth(self.grpc_status.as_str().parse().ok()?)?,
            A::RouteName if self.reporter == Reporter::Destination && self.head.is_some() => "default",
            A::RouteName => &self.route,
            A::ServerName => &downstream?.server_name,
            A::TlsVersion(side) => self.tls(*side)?.version,
            A::TlsCipher(side) => self.tls(*side)?.cipher,
            A::LocalIdentity(side) if self.has_mutual_tls(*side) => self.labels_of(End::Local).principal(),
            A::PeerIdentity(Side::Downstream) if self.has_mutual_tls(Side::Downstream) => self.source.principal(),
            A::PeerIdentity(Side::Upstream) if self.has_mutual_tls(Side::Upstream) => self.destination.principal(),
            A::Workload(end, field) => workload_field(self.labels_of(*end), *field),
            A::Reporter => self.reporter.as_str(),
            A::GatewayPath => &details.upstream.as_ref()?.gateway_path,
            A::Hostname => &downstream?.workload.name,
            A::Label(name) => downstream?.workload.labels.get(&**name)?,
            _ => return None,
        })
    }

    pub(crate) fn certificate(&self) -> Option<&PeerCertificate> {
        self.details.downstream.as_ref()?.certificate.as_deref()
    }

    fn tls(&self, side: Side) -> Option<TlsParameters> {
        match side {
            Side::Downstream => self.details.downstream.as_ref()?.tls,
            Side::Upstream => self.details.upstream.as_ref()?.tls,
        }
    }

    fn has_mutual_tls(&self, side: Side) -> bool {
        match (side, self.reporter) {
            (Side::Downstream, Reporter::Destination) => self.mutual_tls,
            (Side::Upstream, Reporter::Source) => self.mutual_tls && self.details.upstream.is_some(),
            _ => false,
        }
    }

    fn address(&self, socket: Socket) -> Option<Cow<'_, str>> {
        let details = &self.details;
        Some(Cow::Borrowed(match socket {
            Socket::DownstreamRemote => match details.forwarded_client {
                // As in Envoy, the port is 0, because the header has none.
                Some(client) => return Some(SocketAddr::new(client, 0).to_string().into()),
                None => &details.downstream.as_ref()?.remote,
            },
            Socket::DownstreamDirect => {
                let downstream = details.downstream.as_ref()?;
                downstream.load_balancer.as_deref().unwrap_or(&downstream.remote)
            }
            Socket::DownstreamLocal => &details.downstream.as_ref()?.local,
            Socket::UpstreamLocal => &details.upstream.as_ref()?.local,
            // An endpoint outside the mesh may be a name, which has several addresses.
            Socket::UpstreamRemote if !self.upstream.is_empty() => match &details.upstream {
                Some(socket) if !self.mutual_tls && !socket.remote.is_empty() => &socket.remote,
                _ => &self.upstream,
            },
            Socket::UpstreamRemote => return Some(details.attempted.borrow().as_deref()?.to_owned().into()),
        }))
    }

    fn upstream_cluster(&self) -> Option<Cow<'_, str>> {
        let subset = self.details.subset.get().map_or("", |subset| subset);
        Some(match (self.reporter, self.details.port.get()) {
            (Reporter::Destination, port) => format!("inbound|{port}||").into(),
            (Reporter::Source, 0) if self.upstream.is_empty() => return None,
            (Reporter::Source, 0) => "PassthroughCluster".into(),
            (Reporter::Source, port) => format!("outbound|{port}|{subset}|{}", self.destination_service.host).into(),
        })
    }
}

fn workload_field(labels: &PeerLabels, field: Field) -> &str {
    match field {
        Field::Name => &labels.workload,
        Field::Namespace => &labels.namespace,
        Field::Principal => labels.principal(),
        Field::App => &labels.app,
        Field::Version => &labels.version,
        Field::Cluster => labels.cluster(),
        Field::Service => &labels.canonical_service,
        Field::Revision => &labels.canonical_revision,
    }
}

/// Returns all values of a header, joined by commas.
fn header<'a>(headers: &'a Headers, name: &str) -> Option<Cow<'a, str>> {
    let named = headers.iter().filter(|(own, _)| own.eq_ignore_ascii_case(name.as_bytes()));
    let text = |value| str::from_utf8(value).map_or_else(|_| String::from_utf8_lossy(value), Cow::Borrowed);
    named.map(|(_, value)| text(value)).reduce(|all, next| all + "," + next)
}

fn size(headers: &Headers) -> u64 {
    headers.iter().map(|(name, value)| (name.len() + value.len()) as u64).sum()
}

/// Returns Envoy's bit for a flag, and its details of the response code.
fn in_envoy(flag: ResponseFlag) -> (u64, &'static str) {
    use ResponseFlag as Flag;
    match flag {
        Flag::NoHealthyUpstream => (0x2, "no_healthy_upstream"),
        Flag::UpstreamRequestTimeout => (0x4, "response_timeout"),
        Flag::UpstreamRemoteReset => (0x10, "upstream_reset_before_response_started{remote_reset}"),
        Flag::UpstreamConnectionFailure => (0x20, "upstream_reset_before_response_started{remote_connection_failure}"),
        Flag::UpstreamConnectionTermination => (0x40, "upstream_reset_before_response_started{connection_termination}"),
        Flag::UpstreamOverflow => (0x80, "upstream_reset_before_response_started{overflow}"),
        Flag::NoRouteFound => (0x100, "route_not_found"),
        Flag::DownstreamConnectionTermination => (0x4000, "downstream_remote_disconnect"),
        Flag::UpstreamRetryLimitExceeded => (0x8000, "via_upstream"),
        Flag::DownstreamProtocolError => (0x40000, "http1.codec_error"),
        Flag::DelayInjected => (0x200, "via_upstream"),
        Flag::FaultInjected => (0x400, "fault_filter_abort"),
        Flag::RateLimited => (0x800, "request_rate_limited"),
        Flag::UnauthorizedExternalService => (0x1000, "ext_authz_denied"),
        Flag::RateLimitServiceError => (0x2000, "rate_limiter_error"),
        Flag::UpstreamProtocolError => (0x80_0000, "upstream_reset_after_response_started{protocol_error}"),
        Flag::NoClusterFound => (0x100_0000, "cluster_not_found"),
    }
}
