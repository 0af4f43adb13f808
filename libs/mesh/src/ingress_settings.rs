//! What an ingress assumes about the proxies in front of it, and how it reads paths. The fields are those of Istio's
//! `meshConfig`.

mod names;

use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::names::{IngressIdentity, IngressNames, IngressNamespace, InlineName};

/// The settings of all ingresses of a cluster. Sidecars get them too, to know the identity of the mesh's own ingress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// The topology of ingresses that have none of their own.
    pub topology: Topology,
    /// How paths are normalised.
    pub normalization: Normalization,
    /// How long a draining ingress takes new connections, unless it has a setting of its own.
    #[serde(with = "crate::duration::optional_text", skip_serializing_if = "Option::is_none")]
    pub termination_drain_duration: Option<Duration>,
    /// True if the mesh's own ingress and egress gateway run under Istio's names.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub istio_gateway_names: bool,
    /// The identity that `meshConfig.ingressNames` gives the mesh's own ingress. Proxies before 0.4.0 ignore it, and so
    /// treat that ingress like any other caller.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ingress_identity: Option<IngressIdentity>,
}

impl Settings {
    /// Its key in the feed.
    pub const KEY: &str = "ingress/*";
}

/// Istio's `gatewayTopology`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Topology {
    /// The number of HTTP proxies in front, each of which appends to `x-forwarded-for`.
    pub num_trusted_proxies: u32,
    /// What happens to `x-forwarded-client-cert`.
    pub forward_client_cert_details: ClientCertDetails,
    /// If present, every connection begins with a header of the PROXY protocol.
    pub proxy_protocol: Option<ProxyProtocol>,
}

/// The PROXY protocol has no settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProxyProtocol {}

/// What happens to `x-forwarded-client-cert`. Without a verified client, all but the last one remove it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum ClientCertDetails {
    /// The same as `SanitizeSet`.
    #[default]
    Undefined,
    /// It is removed.
    Sanitize,
    /// It is kept.
    ForwardOnly,
    /// The client's certificate is appended.
    AppendForward,
    /// It is replaced by the client's certificate.
    SanitizeSet,
    /// It is kept, whoever sent it.
    AlwaysForwardOnly,
}

/// Istio's `pathNormalization`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PathNormalization {
    /// The kind.
    pub normalization: Normalization,
}

/// How a path is normalised before it is routed and forwarded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Normalization {
    /// Not set: as `Base`, but sidecars without policies leave paths alone, and policies mind more spellings.
    #[default]
    Default,
    /// Not at all.
    None,
    /// As in RFC 3986, 6.2.2, without changes of case. Backslashes become slashes.
    Base,
    /// Adjacent slashes are merged too.
    MergeSlashes,
    /// Escaped slashes and backslashes are decoded first.
    DecodeAndMergeSlashes,
}
