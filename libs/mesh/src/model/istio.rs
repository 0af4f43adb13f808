//! What proxies know of an Istio that runs in the same cluster, while workloads move from it. Without such an Istio, the
//! feed has none of these resources. `docs/architecture/istio-coexistence.md` says how they are used.

use std::{collections::BTreeMap, net::IpAddr};

use serde::{Deserialize, Serialize};

use super::{CapturedPorts, is_default};
use crate::name::{EndpointId, ServiceName, SpiffeId, TrustDomain};

/// The beginning of all keys in the feed.
pub const KEY_PREFIX: &str = "istio/";
/// The projected service account token that Istio's certificate authority accepts.
pub const TOKEN_FILE: &str = "/var/run/secrets/isthmus-istio/token";
/// The trust domain of an Istio whose `meshConfig` names none.
pub const DEFAULT_TRUST_DOMAIN: &str = "cluster.local";
/// The label by which a pod tells Istio's sidecars to use mutual TLS, and its value.
pub const TLS_MODE_LABEL: (&str, &str) = ("security.istio.io/tlsMode", "istio");
/// The label by which a pod says that it accepts HBONE, and its value.
pub const TUNNEL_LABEL: (&str, &str) = ("networking.istio.io/tunnel", "http");

/// Returns true if the labels have a label with its value.
#[must_use]
pub fn has_label(labels: &BTreeMap<String, String>, (name, value): (&str, &str)) -> bool {
    labels.get(name).is_some_and(|own| own == value)
}

/// The installation of Istio.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Installation {
    /// The address of its certificate authority, `host:port`.
    pub ca_address: String,
    /// Its name of this cluster.
    pub cluster_id: String,
    /// True if it has ambient mode, so that its proxies may call by HBONE.
    pub ambient: bool,
    /// `None`: control has not read them since its start. A proxy keeps those that it has.
    pub roots: Option<Roots>,
}

/// What vouches for Istio's workloads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roots {
    /// The root certificates, as PEM.
    pub certificates: String,
    /// The certificate revocation lists, as PEM.
    pub revocation_lists: String,
}

/// The resource whose presence turns the coexistence on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The installation.
    pub installation: Installation,
    /// The trust domains for which its roots count, its own first. None of them belongs to a cluster of this mesh.
    pub trust_domains: Vec<TrustDomain>,
}

impl Settings {
    /// The key in the feed.
    pub const KEY: &str = "istio/settings";

    /// Returns the identities that Istio may have given to a service account.
    pub fn identities<'a>(&'a self, account: &'a Account) -> impl Iterator<Item = SpiffeId> + 'a {
        self.trust_domains.iter().flat_map(|domain| SpiffeId::new(domain.clone(), &account.namespace, &account.name))
    }
}

/// A service account.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Account {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
}

impl From<&SpiffeId> for Account {
    fn from(identity: &SpiffeId) -> Self {
        Self { namespace: identity.namespace().to_owned(), name: identity.service_account().to_owned() }
    }
}

/// The proxy of Istio's that a pod has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Proxy {
    /// A sidecar, which expects mutual TLS at these ports of the application.
    Sidecar(CapturedPorts),
    /// The ztunnel of its node, which accepts HBONE for all ports.
    Ztunnel,
    /// The pod is a gateway or a waypoint. Clients use mutual TLS only if a DestinationRule asks for it.
    Gateway,
}

/// How a pod takes part in Istio's mesh, as far as the pod itself tells.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// Its proxy. The ports of a sidecar are those that it captures, whatever their mTLS mode is.
    pub proxy: Proxy,
    /// The name of its workload. Empty if no object controls it.
    pub workload: String,
}

/// A pod in Istio's mesh.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pod {
    /// Its name.
    pub id: EndpointId,
    /// Its addresses, at most one of each family.
    pub addresses: Vec<IpAddr>,
    /// Its service account.
    pub account: Account,
    /// Its proxy.
    pub proxy: Proxy,
    /// The name of its workload, for metrics. Empty if no object controls it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub workload: String,
    /// Those of its labels that metrics use.
    #[serde(default, skip_serializing_if = "is_default")]
    pub labels: BTreeMap<String, String>,
}

impl Pod {
    /// The labels that name the application and its version.
    pub const METRIC_LABELS: [&str; 6] = [
        "app",
        "version",
        "app.kubernetes.io/name",
        "app.kubernetes.io/version",
        "service.istio.io/canonical-name",
        "service.istio.io/canonical-revision",
    ];

    /// Returns the key of a pod in the feed.
    #[must_use]
    pub fn key(namespace: &str, id: &EndpointId) -> String {
        format!("{KEY_PREFIX}pod/{namespace}/{id}")
    }
}

/// A Service whose calls must pass a waypoint that Istio runs, because its policies are enforced only there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waypoint {
    /// The Service.
    pub service: ServiceName,
    /// Its cluster IPs.
    pub addresses: Vec<IpAddr>,
    /// The service account of the waypoint.
    pub account: Account,
    /// The addresses of the waypoint's ready pods. While there are none, calls fail, as they do in Istio.
    pub pods: Vec<IpAddr>,
    /// True if the calls of ingresses pass it too.
    #[serde(default, skip_serializing_if = "is_default")]
    pub serves_ingress: bool,
    /// The addresses of the pods that are bound to the waypoint themselves. The Service is then the waypoint's own.
    #[serde(default, skip_serializing_if = "is_default")]
    pub bound_pods: Vec<IpAddr>,
}

impl Waypoint {
    /// The beginning of the keys in the feed.
    pub const KEY_PREFIX: &str = "istio/waypoint/";

    /// Returns the key in the feed.
    #[must_use]
    pub fn key(service: &ServiceName) -> String {
        format!("{}{service}", Self::KEY_PREFIX)
    }
}
