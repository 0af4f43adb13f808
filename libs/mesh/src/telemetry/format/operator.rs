//! Envoy's command operators ("Access logging" in its documentation), as attributes.

use chrono::format::{Item, StrftimeItems};

use crate::telemetry::{
    attribute::{Attribute as A, CertificateField, Side, Socket},
    expression::{Expression, names},
};

/// What stands between two percent signs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Attribute(A),
    /// The first of two headers that is set.
    Either(A, A),
    /// The same, up to a question mark.
    WithoutQuery(A, A),
    /// The status, which is 0 for TCP.
    ResponseCode,
    /// Envoy has this time in a header, so it is a text in JSON too.
    ServiceTime,
    StartTime(Vec<Item<'static>>),
    Cel(Expression),
}

impl Operator {
    pub(super) fn new(name: &str, argument: Option<&str>) -> Result<Self, String> {
        let unknown = || format!("%{name}% is unknown or has a wrong argument; see docs/reference/attributes.md");
        let Some(argument) = argument.filter(|argument| !argument.is_empty()) else {
            if name == "RESPONSE_CODE" {
                return Ok(Self::ResponseCode);
            }
            return of_request(name).or_else(|| of_connection(name)).map(Self::Attribute).ok_or_else(unknown);
        };
        let headers = |operator: fn(A, A) -> Self, header: fn(&str) -> A| match argument.split_once('?') {
            Some((first, second)) => operator(header(first), header(second)),
            None => operator(header(argument), A::Unset),
        };
        Ok(match (name, argument) {
            ("REQ" | "REQUEST_HEADER", _) => headers(Self::Either, A::request_header),
            ("REQ_WITHOUT_QUERY", _) => headers(Self::WithoutQuery, A::request_header),
            ("RESP" | "RESPONSE_HEADER", _) => match argument.to_ascii_lowercase().as_str() {
                "x-envoy-upstream-service-time" => Self::ServiceTime,
                ":status" => Self::Attribute(A::ResponseCode),
                _ => headers(Self::Either, |name| A::ResponseHeader(name.into())),
            },
            ("TRAILER" | "RESPONSE_TRAILER", _) => headers(Self::Either, |name| A::ResponseTrailer(name.into())),
            ("START_TIME", _) => Self::StartTime(time_format(argument)?),
            ("CEL", _) => Self::Cel(Expression::with_unknown_names(argument)?),
            _ => Self::Attribute(with_argument(name, argument).ok_or_else(unknown)?),
        })
    }

    pub(super) fn reads(&self, test: fn(&A) -> bool) -> bool {
        match self {
            Self::Attribute(attribute) | Self::Either(attribute, _) => test(attribute),
            Self::Cel(expression) => expression.attributes().any(test),
            _ => false,
        }
    }
}

fn with_argument(name: &str, argument: &str) -> Option<A> {
    Some(match (name, argument.split(':').next()?) {
        ("PATH", "WQ") => A::Path,
        ("PATH", "NQ") => A::UrlPath,
        ("GRPC_STATUS", "NUMBER") => A::GrpcStatus,
        ("GRPC_STATUS", "CAMEL_STRING") => A::GrpcStatusName,
        ("ENVIRONMENT", _) => A::Environment(argument.into()),
        ("FILTER_STATE", _) => names::peer(&argument.replace(":FIELD:", ".")).unwrap_or(A::Unset),
        ("DYNAMIC_METADATA", _) => names::dynamic_metadata(&argument.replace(':', "."))
            .or_else(|| names::script_metadata(argument.split(':')))
            .unwrap_or(A::Unset),
        ("CLUSTER_METADATA" | "UPSTREAM_METADATA" | "METADATA", _) => A::Unset,
        _ => return None,
    })
}

fn of_request(name: &str) -> Option<A> {
    Some(match name {
        "START_TIME" => A::StartTime,
        "DURATION" => A::Duration,
        "REQUEST_DURATION" => A::RequestDuration,
        "REQUEST_TX_DURATION" => A::RequestSentDuration,
        "RESPONSE_DURATION" => A::ResponseDuration,
        "RESPONSE_TX_DURATION" => A::ResponseBodyDuration,
        "PROTOCOL" | "UPSTREAM_PROTOCOL" => A::Protocol,
        "PATH" => A::Path,
        "BYTES_RECEIVED" => A::BytesReceived,
        "BYTES_SENT" => A::BytesSent,
        "REQUEST_HEADERS_BYTES" => A::RequestHeaderBytes,
        "RESPONSE_HEADERS_BYTES" => A::ResponseHeaderBytes,
        "LOCAL_REPLY_BODY" => A::LocalReplyBody,
        "RESPONSE_CODE_DETAILS" => A::ResponseCodeDetails,
        "RESPONSE_FLAGS" => A::ResponseFlags,
        "RESPONSE_FLAGS_LONG" => A::ResponseFlagsLong,
        "GRPC_STATUS" => A::GrpcStatusName,
        "GRPC_STATUS_NUMBER" => A::GrpcStatus,
        "UPSTREAM_REQUEST_ATTEMPT_COUNT" => A::Attempts,
        "ROUTE_NAME" => A::RouteName,
        "UPSTREAM_CLUSTER" | "UPSTREAM_CLUSTER_RAW" => A::UpstreamCluster,
        "STREAM_ID" => A::request_header("x-request-id"),
        "TRACE_ID" => A::TraceId,
        "HOSTNAME" => A::Hostname,
        "REPORTER" => A::Reporter,
        "GATEWAY_PATH" => A::GatewayPath,
        "FILTER_CHAIN_NAME" | "VIRTUAL_CLUSTER_NAME" => A::Unset,
        _ => return None,
    })
}

fn of_connection(name: &str) -> Option<A> {
    if let Some(field) = name.strip_prefix("DOWNSTREAM_PEER_").and_then(of_certificate) {
        return Some(A::PeerCertificate(field));
    }
    let (side, remote, local, field) = match name.split_once('_')? {
        ("CONNECTION", "ID") => return Some(A::ConnectionId),
        ("CONNECTION", "TERMINATION_DETAILS") => return Some(A::TerminationDetails),
        ("REQUESTED", "SERVER_NAME") => return Some(A::ServerName),
        ("UPSTREAM", "HOST" | "HOST_NAME") => return Some(A::Address(Socket::UpstreamRemote)),
        ("UPSTREAM", "TRANSPORT_FAILURE_REASON") => return Some(A::UpstreamFailure),
        ("UPSTREAM", field) => (Side::Upstream, Socket::UpstreamRemote, Socket::UpstreamLocal, field),
        ("DOWNSTREAM", field) if field.starts_with("DIRECT_") => {
            (Side::Downstream, Socket::DownstreamDirect, Socket::DownstreamLocal, field)
        }
        ("DOWNSTREAM", field) => (Side::Downstream, Socket::DownstreamRemote, Socket::DownstreamLocal, field),
        _ => return None,
    };
    Some(match field.trim_start_matches("DIRECT_") {
        "REMOTE_ADDRESS" => A::Address(remote),
        "REMOTE_ADDRESS_WITHOUT_PORT" => A::Ip(remote),
        "REMOTE_PORT" => A::Port(remote),
        "LOCAL_ADDRESS" => A::Address(local),
        "LOCAL_ADDRESS_WITHOUT_PORT" => A::Ip(local),
        "LOCAL_PORT" => A::Port(local),
        "PEER_URI_SAN" => A::PeerIdentity(side),
        "LOCAL_URI_SAN" => A::LocalIdentity(side),
        "TLS_VERSION" => A::TlsVersion(side),
        "TLS_CIPHER" => A::TlsCipher(side),
        "PEER_SUBJECT" | "LOCAL_SUBJECT" | "TRANSPORT_FAILURE_REASON" => A::Unset,
        _ => return None,
    })
}

fn of_certificate(name: &str) -> Option<CertificateField> {
    Some(match name {
        "SUBJECT" => CertificateField::Subject,
        "ISSUER" => CertificateField::Issuer,
        "SERIAL" => CertificateField::Serial,
        "FINGERPRINT_256" => CertificateField::Sha256,
        "FINGERPRINT_1" => CertificateField::Sha1,
        "CERT" => CertificateField::Pem,
        "CERT_V_START" => CertificateField::NotBefore,
        "CERT_V_END" => CertificateField::NotAfter,
        "DNS_SAN" => CertificateField::DnsNames,
        "EMAIL_SAN" => CertificateField::EmailAddresses,
        "IP_SAN" => CertificateField::IpAddresses,
        _ => return None,
    })
}

/// Parses a format of strftime(3), with Envoy's additions for parts of a second.
fn time_format(format: &str) -> Result<Vec<Item<'static>>, String> {
    let additions = [("%E3S", "%S%.3f"), ("%E6S", "%S%.6f"), ("%E9S", "%S%.9f"), ("%E*S", "%S%.f"), ("%Ez", "%:z")];
    let plain = additions.iter().fold(format.to_owned(), |format, (from, to)| format.replace(from, to));
    let items = StrftimeItems::new(&plain).parse_to_owned();
    items.map_err(|_| format!("{format:?} is no time format; write it like %Y-%m-%dT%H:%M:%S.%3fZ"))
}
