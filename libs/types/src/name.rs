//! Names: one type for each role, so that two cannot be swapped. Each is parsed once, where it enters the process.

pub mod cluster_domain;
mod spiffe;
mod text;

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

pub use self::spiffe::{SYSTEM_NAMESPACE, SpiffeId, TOKEN_AUDIENCE};
use self::text::Text;

/// The ending of the names that reach every exporting cluster.
const CLUSTERSET_SUFFIX: &str = ".svc.clusterset.local";

/// The error for a text that is not a valid name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not {what}: {reason}")]
pub struct InvalidName {
    /// What the text was parsed as, such as `a cluster name`.
    pub what: &'static str,
    /// The rejected text.
    pub text: String,
    /// What is wrong with the text.
    pub reason: &'static str,
}

fn invalid(what: &'static str, text: &str, reason: &'static str) -> InvalidName {
    let text = text.chars().take(300).collect();
    InvalidName { what, text, reason }
}

/// Checks an RFC 1123 label: 1 to 63 characters of a-z, 0-9 and '-', and no '-' at either end.
fn check_label(what: &'static str, text: &str) -> Result<(), InvalidName> {
    if text.is_empty() || text.len() > 63 {
        return Err(invalid(what, text, "it must have 1 to 63 characters"));
    }
    if !text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-') {
        return Err(invalid(what, text, "only a-z, 0-9 and '-' are allowed"));
    }
    if text.starts_with('-') || text.ends_with('-') {
        return Err(invalid(what, text, "it may neither begin nor end with '-'"));
    }
    Ok(())
}

fn check_domain(what: &'static str, text: &str) -> Result<(), InvalidName> {
    if text.len() > 253 {
        return Err(invalid(what, text, "it must have at most 253 characters"));
    }
    text.split('.').try_for_each(|label| check_label(what, label).map_err(|e| invalid(what, text, e.reason)))
}

macro_rules! text_name {
    ($(#[$doc:meta])* $name:ident, $what:literal, $check:ident) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(try_from = "String", into = "String")]
        pub struct $name(Text);

        impl $name {
            /// Returns the name as text.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }
        impl FromStr for $name {
            type Err = InvalidName;
            fn from_str(text: &str) -> Result<Self, InvalidName> {
                $check($what, text)?;
                Ok(Self(text.into()))
            }
        }
        impl TryFrom<String> for $name {
            type Error = InvalidName;
            fn try_from(text: String) -> Result<Self, InvalidName> {
                text.parse()
            }
        }
        impl From<$name> for String {
            fn from(name: $name) -> Self {
                name.as_str().to_owned()
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:?}", &*self.0)
            }
        }
    };
}

text_name!(
    /// A cluster's name: an RFC 1123 label, unique in the mesh.
    ClusterName,
    "a cluster name",
    check_label
);
text_name!(
    /// The parent domain of all trust domains of a mesh, such as `mesh.example`.
    MeshDomain,
    "a mesh domain",
    check_domain
);
text_name!(
    /// A SPIFFE trust domain. A cluster's is `<cluster>.<mesh domain>`.
    TrustDomain,
    "a trust domain",
    check_domain
);
text_name!(
    /// The id of an endpoint: the name of its workload, unique in its cluster.
    EndpointId,
    "an endpoint id",
    check_domain
);
text_name!(
    /// The name of a pod within a headless Service: an RFC 1123 label.
    Hostname,
    "a hostname",
    check_label
);
text_name!(
    /// The DNS domain of a cluster, such as `cluster.local`. See [`cluster_domain`].
    ClusterDomain,
    "a cluster domain",
    check_domain
);

impl ClusterDomain {
    /// The environment variable that names the domain for a process.
    pub const VARIABLE: &str = "ISTHMUS_CLUSTER_DOMAIN";

    /// Returns the domain that the kubelet has written into a pod's `resolv.conf`.
    #[must_use]
    pub fn in_resolv_conf(text: &str) -> Option<Self> {
        cluster_domain::in_resolv_conf(text)?.to_ascii_lowercase().parse().ok()
    }

    /// Returns the domain of this process, if it is not `cluster.local`.
    #[must_use]
    pub fn of_process() -> Option<Self> {
        cluster_domain::own().map(|domain| Self(domain.into()))
    }

    /// Makes this the domain of the process. Call it before any host name is read.
    pub fn set_for_process(&self) {
        cluster_domain::set(self.as_str());
    }
}

impl ClusterName {
    /// Returns the trust domain of this cluster in `mesh`.
    #[must_use]
    pub fn trust_domain(&self, mesh: &MeshDomain) -> TrustDomain {
        TrustDomain(format!("{self}.{mesh}").into())
    }
}

/// A service: `namespace/name`, each an RFC 1123 label. The host of a ServiceEntry is a service too ([`Self::of_host`]).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ServiceName {
    /// Namespace and name with a NUL between them, so that it sorts by namespace first.
    text: Text,
    namespace_length: usize,
}

impl ServiceName {
    fn from_parts(namespace: &str, name: &str) -> Self {
        Self { text: [namespace, "\0", name].concat().into(), namespace_length: namespace.len() }
    }

    /// Returns where the names of a namespace begin in a sorted collection. It is not the name of any service.
    #[must_use]
    pub fn lower_bound(namespace: &str) -> Self {
        Self::from_parts(namespace, "")
    }

    /// Makes a name of its two parts.
    ///
    /// # Errors
    /// Fails if either part is not an RFC 1123 label.
    pub fn new(namespace: &str, name: &str) -> Result<Self, InvalidName> {
        check_label("a namespace", namespace)?;
        check_label("a service name", name)?;
        Ok(Self::from_parts(namespace, name))
    }
    /// Makes a name of a host outside Kubernetes, by splitting it at its first dot: `*.example.com` is `example.com/*`.
    ///
    /// # Errors
    /// Fails unless the host is a domain name of two or more labels, of which the first may be `*`.
    pub fn of_host(host: &str) -> Result<Self, InvalidName> {
        let lower = host.trim_end_matches('.').to_ascii_lowercase();
        check_domain("a host name", lower.strip_prefix("*.").unwrap_or(&lower))?;
        let (name, domain) = lower.split_once('.').ok_or_else(|| invalid("a host name", host, "it has no domain"))?;
        Ok(Self::from_parts(domain, name))
    }
    /// Returns true if a Service can have this name. Older releases and other clusters know no other names.
    #[must_use]
    pub fn is_kubernetes(&self) -> bool {
        self.name() != "*" && !self.namespace().contains('.')
    }
    /// The namespace.
    #[must_use]
    pub fn namespace(&self) -> &str {
        self.text.get(..self.namespace_length).unwrap_or_default()
    }
    /// The name inside the namespace.
    #[must_use]
    pub fn name(&self) -> &str {
        self.text.get(self.namespace_length + 1..).unwrap_or_default()
    }
    /// Returns `<name>.<namespace>.svc.clusterset.local`, the name that reaches every exporting cluster (MCS API,
    /// KEP-1645).
    #[must_use]
    pub fn clusterset_host(&self) -> String {
        format!("{}.{}{CLUSTERSET_SUFFIX}", self.name(), self.namespace())
    }
    /// Returns `<name>.<namespace>.svc.cluster.local`, or that name in the [cluster's own domain](cluster_domain).
    #[must_use]
    pub fn cluster_host(&self) -> String {
        format!("{}.{}{}", self.name(), self.namespace(), cluster_domain::suffix())
    }
    /// Returns all full host names of the service.
    #[must_use]
    pub fn hosts(&self) -> Vec<String> {
        let suffixes = cluster_domain::suffixes().chain([CLUSTERSET_SUFFIX]);
        suffixes.map(|suffix| format!("{}.{}{suffix}", self.name(), self.namespace())).collect()
    }
    /// Parses a full host name of a service. Case and a final dot do not matter.
    #[must_use]
    pub fn from_host(host: &str) -> Option<(Self, HostScope)> {
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        let (labels, scope) = HostScope::split(&host)?;
        let (name, namespace) = labels.split_once('.')?;
        Some((Self::new(namespace, name).ok()?, scope))
    }
    /// Parses `db`, `db.shop` or `db.shop.svc`, as the search domains of a pod in `own_namespace` complete them.
    #[must_use]
    pub fn from_short_host(host: &str, own_namespace: &str) -> Option<Self> {
        let host = host.trim_end_matches('.');
        // Proxies ask this of every full name too, which must not cost an allocation.
        if host.split('.').nth(3).is_some() {
            return None;
        }
        let host = host.to_ascii_lowercase();
        let (name, rest) = host.split_once('.').unwrap_or((&host, own_namespace));
        Self::new(rest.strip_suffix(".svc").unwrap_or(rest), name).ok()
    }
    /// Parses a `svc.clusterset.local` name of a service.
    #[must_use]
    pub fn from_clusterset_host(host: &str) -> Option<Self> {
        Self::from_host(host).and_then(|(name, scope)| (scope == HostScope::ClusterSet).then_some(name))
    }
}

/// The DNS name by which a client called a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HostScope {
    /// `svc.cluster.local`: requests stay in the cluster unless the service is global.
    Cluster,
    /// `svc.clusterset.local`: requests may go to other clusters.
    ClusterSet,
}

impl HostScope {
    /// Returns the labels before `.svc` and the scope of a host name, which is in lower case and has no final dot.
    #[must_use]
    pub fn split(host: &str) -> Option<(&str, Self)> {
        if let Some(labels) = host.strip_suffix(CLUSTERSET_SUFFIX) {
            return Some((labels, Self::ClusterSet));
        }
        let labels = cluster_domain::suffixes().find_map(|suffix| host.strip_suffix(suffix))?;
        Some((labels, Self::Cluster))
    }
}

impl FromStr for ServiceName {
    type Err = InvalidName;
    fn from_str(text: &str) -> Result<Self, InvalidName> {
        let (namespace, name) =
            text.split_once('/').ok_or_else(|| invalid("a service", text, "it must read namespace/name"))?;
        Self::new(namespace, name).or_else(|error| {
            let host = Self::of_host(&format!("{name}.{namespace}")).ok();
            host.filter(|host| host.name() == name && host.namespace() == namespace).ok_or(error)
        })
    }
}
impl TryFrom<String> for ServiceName {
    type Error = InvalidName;
    fn try_from(text: String) -> Result<Self, InvalidName> {
        text.parse()
    }
}
impl From<ServiceName> for String {
    fn from(service: ServiceName) -> Self {
        service.to_string()
    }
}
impl fmt::Display for ServiceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace(), self.name())
    }
}
impl fmt::Debug for ServiceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// Returns `<pod>.<namespace>`, which is unique in the cluster. A pod's own name is unique only in its namespace.
#[must_use]
pub fn qualify_pod(pod: &str, namespace: &str) -> String {
    format!("{pod}.{namespace}")
}

/// Returns the pod's own name of a name made by [`qualify_pod`]. `None` if the name is not of a pod in `namespace`.
#[must_use]
pub fn unqualify_pod<'a>(name: &'a str, namespace: &str) -> Option<&'a str> {
    name.strip_suffix(namespace)?.strip_suffix('.').filter(|pod| !pod.is_empty())
}

/// Region and zone, as in the labels `topology.kubernetes.io/region` and `/zone`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Locality {
    /// The region; empty if unknown.
    #[serde(default)]
    pub region: String,
    /// The zone; empty if unknown.
    #[serde(default)]
    pub zone: String,
}

impl fmt::Display for Locality {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.region, self.zone)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_names_are_refused_with_a_reason() {
        assert!("us-east".parse::<ClusterName>().is_ok());
        for bad in ["", "-a", "A", "a.b", &"a".repeat(64)] {
            assert!(bad.parse::<ClusterName>().is_err(), "{bad}");
        }
        let id: SpiffeId = "spiffe://us-east.mesh.local/ns/bookinfo/sa/details".parse().unwrap();
        assert_eq!(id.to_string(), "spiffe://us-east.mesh.local/ns/bookinfo/sa/details");
        assert!("spiffe://x/ns/a/sa/b/c".parse::<SpiffeId>().is_err());
        assert_eq!(
            ServiceName::from_host("Reviews.bookinfo.svc.clusterset.local."),
            Some((ServiceName::new("bookinfo", "reviews").unwrap(), HostScope::ClusterSet))
        );
        assert_eq!(ServiceName::from_host("a.b.c.svc.cluster.local"), None);
    }

    #[test]
    fn services_sort_by_namespace_first() {
        let names = ["a/b", "a/b-c", "a/z", "a-b/a", "a.b/*", "ab/a"].map(|name| name.parse::<ServiceName>().unwrap());
        assert!(names.is_sorted() && names.is_sorted_by_key(|name| (name.namespace(), name.name())));
    }

    #[test]
    fn the_name_of_a_host_survives_its_text() {
        for (host, text) in [("API.example.com.", "example.com/api"), ("*.com", "com/*")] {
            let name = ServiceName::of_host(host).unwrap();
            assert!(!name.is_kubernetes());
            assert_eq!((name.to_string().as_str(), text.parse()), (text, Ok(name)));
        }
        for bad in ["*", "a", "a.*.com", "*a.com", "a..com", "a.com:80"] {
            assert!(ServiceName::of_host(bad).is_err(), "{bad}");
        }
        assert!("com/a.b".parse::<ServiceName>().is_err() && "A.com/b".parse::<ServiceName>().is_err());
    }
}
