//! Who may call a workload: the compiled objects of `security.istio.io`.
//!
//! A proxy gets the [`Security`] of the mesh and that of its namespace, and makes the selection itself with [`Applied`].
//! So it has its policies before control knows its pod.

mod applied;
pub mod authorization;
#[doc(hidden)]
pub mod internal;
mod peer;
pub mod waypoint;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use self::authorization::AuthorizationPolicy;
pub use self::{
    applied::Applied,
    peer::{Mtls, MtlsMode, PeerPolicy},
};
use crate::{
    ext_authz::Authorizer,
    ingress_settings::Normalization,
    jwt::{JwtRule, ProxySettings},
    name::ServiceName,
};

type Labels = BTreeMap<String, String>;

/// The policies of a namespace or of the mesh. In each list the oldest object comes first.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Security {
    /// `None`: they are for all namespaces.
    pub namespace: Option<String>,
    /// Only the resource of the mesh has them.
    pub settings: Option<Settings>,
    /// The PeerAuthentications.
    pub peers: Vec<PeerPolicy>,
    /// The AuthorizationPolicies, and a denial for each policy of any kind that has no valid version.
    pub authorization: Vec<Targeted<AuthorizationPolicy>>,
    /// The rules of each RequestAuthentication.
    pub jwt: Vec<Targeted<Vec<JwtRule>>>,
    /// The waypoints in front of the workloads of the namespace.
    #[serde(skip_serializing_if = "super::is_default")]
    pub waypoints: waypoint::Waypoints,
}

impl Security {
    /// The beginning of all keys in the feed.
    pub const KEY_PREFIX: &str = "security/";

    /// Returns the key in the feed.
    #[must_use]
    pub fn key(namespace: Option<&str>) -> String {
        format!("{}{}", Self::KEY_PREFIX, namespace.unwrap_or("*"))
    }

    /// Returns true if [`Applied::new`] may use this resource for a workload of a namespace.
    #[must_use]
    pub fn concerns(&self, namespace: &str) -> bool {
        self.namespace.as_deref().is_none_or(|own| own == namespace)
    }

    /// Returns what a proxy uses in place of a resource that it cannot read: it denies everything. `None` for the key of
    /// another kind.
    #[must_use]
    pub fn unreadable(key: &str) -> Option<Self> {
        let scope = key.strip_prefix(Self::KEY_PREFIX)?;
        let denial =
            Targeted { targets: vec![Target::default()], policy: AuthorizationPolicy::deny_all(scope, "unreadable") };
        Some(Self { namespace: (scope != "*").then(|| scope.into()), authorization: vec![denial], ..Self::default() })
    }
}

/// The fields of the mesh configuration that concern policies.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    /// How paths are normalised before they are matched.
    pub normalization: Normalization,
    /// The trust domains that stand for those of this mesh in a principal, as `cluster.local` does.
    pub trust_domain_aliases: Vec<String>,
    /// The providers of CUSTOM policies, by name.
    pub authorizers: BTreeMap<String, Authorizer>,
    /// The HTTP proxy for the keys of JWT rules. `None`: the environment of each proxy decides.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jwks_proxy: Option<ProxySettings>,
}

/// A policy with the workloads that it is for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Targeted<T> {
    /// It applies where one of these matches.
    pub targets: Vec<Target>,
    /// The policy.
    pub policy: T,
}

/// A selector, or what an item of `targetRefs` stands for. The default is every port of every workload.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Target {
    /// The namespace of the workloads. `None`: any that gets the resource.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The labels that they must have.
    pub labels: Labels,
    /// The names of labels that they must lack. Only the targets in [`Security::waypoints`] have any.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub without_labels: BTreeSet<String>,
    /// Their ports. Empty: all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<u16>,
    /// The names of the bound Service or ServiceEntry whose calls it is for. Only the targets in [`Security::waypoints`]
    /// have any. A target there without names is for bound pods.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub services: BTreeSet<ServiceName>,
    /// The port of that service, if a policy tells it from another one with the same target port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_port: Option<u16>,
}

impl Target {
    /// Returns true if it matches some port of this workload.
    #[must_use]
    pub fn selects(&self, namespace: &str, labels: &Labels) -> bool {
        self.namespace.as_ref().is_none_or(|own| own == namespace)
            && has_all(labels, &self.labels)
            && !self.without_labels.iter().any(|name| labels.contains_key(name))
    }
}

fn has_all(labels: &Labels, selector: &Labels) -> bool {
    selector.iter().all(|(name, value)| labels.get(name) == Some(value))
}
