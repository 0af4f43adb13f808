//! The facts of a request or connection. CEL and command operators are two ways to name them.

use std::{borrow::Cow, time::Duration};

/// A fact of a request or connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Attribute {
    /// When the request began.
    StartTime,
    /// The time until the last byte of the response.
    Duration,
    /// The time until the last byte of the request was received.
    RequestDuration,
    /// The time until the last byte of the request could go to the upstream.
    RequestSentDuration,
    /// The time until the head of the upstream's response.
    ResponseDuration,
    /// The time from the head of the response to its last byte.
    ResponseBodyDuration,
    /// The method.
    Method,
    /// The path with its query.
    Path,
    /// The path without its query.
    UrlPath,
    /// The query.
    Query,
    /// The authority or `Host` header.
    Authority,
    /// The scheme.
    Scheme,
    /// The version of HTTP.
    Protocol,
    /// A header of the request.
    RequestHeader(Box<str>),
    /// A header of the response.
    ResponseHeader(Box<str>),
    /// A trailer of the response.
    ResponseTrailer(Box<str>),
    /// Bytes of the request's body.
    BytesReceived,
    /// Bytes of the response's body.
    BytesSent,
    /// Bytes of the request's headers.
    RequestHeaderBytes,
    /// Bytes of the response's headers.
    ResponseHeaderBytes,
    /// Bytes of the request's headers and body.
    RequestTotalBytes,
    /// Bytes of the response's headers and body.
    ResponseTotalBytes,
    /// The status.
    ResponseCode,
    /// Who set the status and why, in Envoy's words.
    ResponseCodeDetails,
    /// The response flag, such as `UH`.
    ResponseFlags,
    /// The response flag, such as `NoHealthyUpstream`.
    ResponseFlagsLong,
    /// The response flag as Envoy's bit mask.
    ResponseFlagBits,
    /// The number of the gRPC status.
    GrpcStatus,
    /// The name of the gRPC status.
    GrpcStatusName,
    /// The number of attempts.
    Attempts,
    /// The name of the route.
    RouteName,
    /// Istio's name of the upstream, such as `outbound|80|v1|a.b.svc.cluster.local`.
    UpstreamCluster,
    /// Why no connection to the upstream could be opened.
    UpstreamFailure,
    /// The text of a response of the proxy itself, while it is formatted.
    LocalReplyBody,
    /// Why a TCP connection was refused.
    TerminationDetails,
    /// What the dry-run policies of an action would have done: `allowed` or `denied`.
    DryRunResult(DryRun),
    /// The rule of those policies that matched.
    DryRunPolicy(DryRun),
    /// True if an AUDIT policy matched.
    Audited,
    /// An address with its port.
    Address(Socket),
    /// An address without its port.
    Ip(Socket),
    /// A port.
    Port(Socket),
    /// The number of the client's connection in this process.
    ConnectionId,
    /// Whether the client's connection has mutual TLS.
    MutualTls,
    /// The TLS server name that the client asked for.
    ServerName,
    /// The TLS version of a connection.
    TlsVersion(Side),
    /// The TLS cipher suite of a connection.
    TlsCipher(Side),
    /// The SPIFFE ID of the other end of a connection.
    PeerIdentity(Side),
    /// The SPIFFE ID of this end of a connection.
    LocalIdentity(Side),
    /// A part of the client's certificate.
    PeerCertificate(CertificateField),
    /// A fact of the workload at one end.
    Workload(End, WorkloadField),
    /// 1 for inbound and 2 for outbound, as in Envoy.
    Direction,
    /// `source` or `destination`.
    Reporter,
    /// The gateways that the request went through.
    GatewayPath,
    /// The ID of the trace.
    TraceId,
    /// The name of the pod or workload.
    Hostname,
    /// A label of this workload.
    Label(Box<str>),
    /// An environment variable of the sidecar.
    Environment(Box<str>),
    /// Dynamic metadata that a script has set: the name of its filter, and the keys within that.
    ScriptMetadata(Box<[String]>),
    /// State that only Envoy has. It never has a value.
    Unset,
}

/// The action of authorization policies in a dry run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DryRun {
    /// ALLOW.
    Allow,
    /// DENY.
    Deny,
}

/// A part of a certificate. Several names are joined by commas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateField {
    /// The subject, as in RFC 2253.
    Subject,
    /// The issuer, as in RFC 2253.
    Issuer,
    /// The serial number in hex.
    Serial,
    /// SHA-256 of the certificate in hex.
    Sha256,
    /// SHA-1 of the certificate in hex.
    Sha1,
    /// The whole certificate in PEM, percent-encoded.
    Pem,
    /// The start of its validity.
    NotBefore,
    /// The end of its validity.
    NotAfter,
    /// Its DNS names.
    DnsNames,
    /// The first of its DNS names.
    FirstDnsName,
    /// Its URIs.
    Uris,
    /// Its e-mail addresses.
    EmailAddresses,
    /// Its IP addresses.
    IpAddresses,
}

/// One of the two connections of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The connection from the client.
    Downstream,
    /// The connection to the server.
    Upstream,
}

/// One end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Socket {
    /// The client. Behind trusted proxies, that is the client which they name.
    DownstreamRemote,
    /// The other end of the client's socket, which may be such a proxy.
    DownstreamDirect,
    /// What the client connected to.
    DownstreamLocal,
    /// The sidecar's end of the connection to the server.
    UpstreamLocal,
    /// The server.
    UpstreamRemote,
}

/// A workload that takes part in a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The client.
    Source,
    /// The server.
    Destination,
    /// The workload of this sidecar.
    Local,
}

/// What workloads know of each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkloadField {
    /// The name of the workload.
    Name,
    /// Its namespace.
    Namespace,
    /// Its SPIFFE ID.
    Principal,
    /// Its label `app`.
    App,
    /// Its label `version`.
    Version,
    /// Its cluster.
    Cluster,
    /// Its canonical service.
    Service,
    /// Its canonical revision.
    Revision,
}

/// The value of an attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    /// A text.
    Text(Cow<'a, str>),
    /// A number.
    Number(u64),
    /// True or false.
    Bool(bool),
    /// A duration.
    Duration(Duration),
    /// A time since the Unix epoch.
    Time(Duration),
}

/// A request or connection that has ended.
pub trait Attributes {
    /// Returns an attribute. `None`: this request does not have it.
    fn value(&self, attribute: &Attribute) -> Option<Value<'_>>;
}

impl<const N: usize> Attributes for [(Attribute, Value<'_>); N] {
    fn value(&self, attribute: &Attribute) -> Option<Value<'_>> {
        self.iter().find(|(known, _)| known == attribute).map(|(_, value)| value.clone())
    }
}

impl Attribute {
    /// Returns the attribute for a header or pseudo-header of the request, in any letter case.
    #[must_use]
    pub fn request_header(name: &str) -> Self {
        match name.to_ascii_lowercase().as_str() {
            ":method" => Self::Method,
            ":path" => Self::Path,
            ":authority" | "host" => Self::Authority,
            ":scheme" => Self::Scheme,
            // Envoy sets it when it rewrites a path. Here only a client could, to hide its path from the log.
            "x-envoy-original-path" => Self::Unset,
            name => Self::RequestHeader(name.into()),
        }
    }

    /// Returns true if the end of the request's body must be timed for this attribute.
    #[must_use]
    pub fn needs_request_end(&self) -> bool {
        matches!(self, Self::RequestDuration | Self::RequestSentDuration)
    }

    /// Returns true if the headers of the response must be kept for this attribute.
    #[must_use]
    pub fn needs_response_headers(&self) -> bool {
        matches!(self, Self::ResponseHeader(_) | Self::ResponseHeaderBytes | Self::ResponseTotalBytes)
    }
}
