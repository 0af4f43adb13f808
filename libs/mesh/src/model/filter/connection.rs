//! What filters set for whole connections: who the client is, and when an idle connection ends.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::model::ingress::ClientCertDetails;

/// Settings of the connections that a proxy accepts. `None` leaves a setting as it is. A timeout of zero means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ConnectionSettings {
    /// Whether the connections of an ingress begin with a header of the PROXY protocol.
    pub proxy_header: Option<ProxyHeader>,
    /// Replaces `numTrustedProxies` at an ingress.
    pub trusted_proxies: Option<u32>,
    /// True if an ingress takes its peer for one more trusted proxy, and leaves `x-forwarded-for` and `x-request-id` as they
    /// are. This is `use_remote_address: false`. Since wire version 3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trusts_peer: Option<bool>,
    /// True if an ingress does not append its peer to `x-forwarded-for`. Since wire version 3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skips_forwarded_for: Option<bool>,
    /// Replaces `forwardClientCertDetails` at an ingress.
    pub client_certificate: Option<ClientCertDetails>,
    /// True if an ingress keeps the `x-request-id` of its client.
    pub keeps_request_id: Option<bool>,
    /// Time without an open request after which an HTTP connection is closed.
    pub http_idle_timeout: Option<Duration>,
    /// Time without a byte in either direction after which a request is ended.
    pub stream_idle_timeout: Option<Duration>,
    /// Time without a byte in either direction after which a TCP connection is reset.
    pub tcp_idle_timeout: Option<Duration>,
    /// Bytes of a body that scripts can have as a whole. Proxies before release 0.4.0 ignore it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub buffer_limit: Option<usize>,
}

impl ConnectionSettings {
    /// Returns these settings, replaced by those that `later` has.
    #[must_use]
    pub fn merge(self, later: &Self) -> Self {
        Self {
            proxy_header: later.proxy_header.or(self.proxy_header),
            trusted_proxies: later.trusted_proxies.or(self.trusted_proxies),
            trusts_peer: later.trusts_peer.or(self.trusts_peer),
            skips_forwarded_for: later.skips_forwarded_for.or(self.skips_forwarded_for),
            client_certificate: later.client_certificate.or(self.client_certificate),
            keeps_request_id: later.keeps_request_id.or(self.keeps_request_id),
            http_idle_timeout: later.http_idle_timeout.or(self.http_idle_timeout),
            stream_idle_timeout: later.stream_idle_timeout.or(self.stream_idle_timeout),
            tcp_idle_timeout: later.tcp_idle_timeout.or(self.tcp_idle_timeout),
            buffer_limit: later.buffer_limit.or(self.buffer_limit),
        }
    }
}

/// Whether a connection may lack the header of the PROXY protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ProxyHeader {
    /// A connection without it is closed.
    Required,
    /// The peer of a connection without it is the client.
    Optional,
}
