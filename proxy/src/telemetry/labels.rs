//! The labels of Istio's standard metrics. What peers and applications choose is bounded in length, and the number of label
//! sets by [`super::metrics`].

use std::{
    hash::{BuildHasher, Hash, RandomState},
    sync::{Arc, LazyLock},
};

use isthmus_mesh::name::{HostScope, ServiceName, SpiffeId, cluster_domain};
use isthmus_wire::tunnel::Metadata;

/// Bytes of a label that a peer chose. Names in Kubernetes have at most 253.
const MAX_LABEL: usize = 253;
/// The value of a label that is not known.
pub(super) const UNKNOWN: &str = "unknown";
/// Istio's name for all destinations outside the mesh.
const PASSTHROUGH: &str = "PassthroughCluster";

/// Cuts a text to the length of a label.
pub(super) fn truncate(text: &str) -> &str {
    text.get(..text.floor_char_boundary(MAX_LABEL)).unwrap_or_default()
}

/// Returns a number that stands for some labels. Its key is random, so peers cannot choose labels that collide.
pub(super) fn fingerprint(labels: &impl Hash) -> u64 {
    static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    KEY.hash_one(labels)
}

/// The labels of one end.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PeerLabels {
    pub(super) workload: Box<str>,
    pub(super) namespace: Box<str>,
    pub(super) principal: Box<str>,
    pub(super) app: Box<str>,
    pub(super) version: Box<str>,
    pub(super) cluster: Box<str>,
    pub(super) canonical_service: Box<str>,
    pub(super) canonical_revision: Box<str>,
    pub(super) fingerprint: u64,
}

impl PeerLabels {
    pub(crate) fn new(metadata: Metadata, id: Option<&SpiffeId>) -> Self {
        let label = |text: String, missing: &str| -> Box<str> {
            if text.is_empty() { missing.into() } else { truncate(&text).into() }
        };
        let labels = Self {
            workload: label(metadata.workload, UNKNOWN),
            namespace: label(metadata.namespace, UNKNOWN),
            principal: id.map_or_else(|| UNKNOWN.into(), |id| id.to_string().into()),
            app: label(metadata.app, UNKNOWN),
            version: label(metadata.version, UNKNOWN),
            cluster: label(metadata.cluster, UNKNOWN),
            canonical_service: label(metadata.canonical_service, UNKNOWN),
            canonical_revision: label(metadata.canonical_revision, "latest"),
            fingerprint: 0,
        };
        Self { fingerprint: fingerprint(&labels), ..labels }
    }

    /// Returns the SPIFFE ID, or an empty text if it is not known.
    pub(crate) fn principal(&self) -> &str {
        if &*self.principal == UNKNOWN { "" } else { &self.principal }
    }

    /// Returns the name of the cluster, or an empty text if it is not known.
    pub(crate) fn cluster(&self) -> &str {
        if &*self.cluster == UNKNOWN { "" } else { &self.cluster }
    }
}

impl Default for PeerLabels {
    fn default() -> Self {
        Self::new(Metadata::default(), None)
    }
}

/// The labels of the requested service.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct DestinationService {
    pub(crate) host: Arc<str>,
    pub(super) name: Arc<str>,
    pub(super) namespace: Arc<str>,
    pub(super) fingerprint: u64,
}

impl DestinationService {
    /// Returns the labels of a service that was called by a name of this scope.
    pub(crate) fn service(service: &ServiceName, scope: HostScope) -> Self {
        let host = match scope {
            HostScope::ClusterSet => service.clusterset_host(),
            HostScope::Cluster => service.cluster_host(),
        };
        Self::new(&host, service.name(), service.namespace())
    }

    /// Returns the labels of the host of a ServiceEntry.
    pub(crate) fn service_entry(host: &str, namespace: &str) -> Self {
        Self::new(host, host, namespace)
    }

    /// Returns the labels of a destination that `REGISTRY_ONLY` refuses.
    pub(crate) fn black_hole() -> Arc<Self> {
        Arc::new(Self::new("BlackHoleCluster", "BlackHoleCluster", UNKNOWN))
    }

    /// Returns the labels of a host outside the mesh.
    pub(super) fn external(host: &str) -> Self {
        Self::new(host, PASSTHROUGH, UNKNOWN)
    }

    /// Returns the labels of a destination outside the mesh whose host is not known.
    pub(crate) fn passthrough() -> Self {
        Self::external(PASSTHROUGH)
    }

    fn new(host: &str, name: &str, namespace: &str) -> Self {
        let fingerprint = fingerprint(&(host, name, namespace));
        Self { host: host.into(), name: name.into(), namespace: namespace.into(), fingerprint }
    }

    /// Returns the scope of a host by which this service was called. `None`: it is an address, or no name of the mesh.
    pub(crate) fn scope_of(&self, host: &str) -> Option<HostScope> {
        let has_end = |end: &str| {
            let host = host.trim_end_matches('.');
            host.get(host.len().saturating_sub(end.len())..).is_some_and(|tail| tail.eq_ignore_ascii_case(end))
        };
        if has_end(".svc.clusterset.local") {
            return Some(HostScope::ClusterSet);
        }
        // A pod's resolver completes a short name to that of its cluster.
        let mut parts = host.split('.').zip([&*self.name, &self.namespace, "svc"]);
        (cluster_domain::suffixes().any(has_end) || parts.all(|(part, own)| part.eq_ignore_ascii_case(own)))
            .then_some(HostScope::Cluster)
    }
}

/// The label `grpc_response_status`: a status of gRPC, `unknown` for any other text, or nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct GrpcStatus(u8);

const GRPC_STATUSES: [&str; 19] =
    ["", "0", "1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11", "12", "13", "14", "15", "16", UNKNOWN];

impl GrpcStatus {
    /// Reads the field `grpc-status`. An empty text is none.
    pub(crate) fn parse(text: &str) -> Self {
        let found = GRPC_STATUSES.iter().position(|status| *status == text).unwrap_or(GRPC_STATUSES.len() - 1);
        Self(u8::try_from(found).unwrap_or_default())
    }

    pub(crate) fn as_str(self) -> &'static str {
        GRPC_STATUSES.get(usize::from(self.0)).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_others_choose_is_bounded() {
        let long = Metadata { version: "é".repeat(200), ..Metadata::default() };
        assert_eq!(PeerLabels::new(long, None).version.len(), 252);
        for (text, label) in
            [("0", "0"), ("16", "16"), ("", ""), ("17", UNKNOWN), ("13 id=7", UNKNOWN), ("00", UNKNOWN)]
        {
            assert_eq!(GrpcStatus::parse(text).as_str(), label);
        }
    }

    #[test]
    fn the_host_that_was_called_tells_the_scope() {
        let service = DestinationService::service(&"shop/cart".parse().unwrap(), HostScope::Cluster);
        assert_eq!(service.scope_of("cart.shop.svc.ClusterSet.local."), Some(HostScope::ClusterSet));
        for host in ["cart", "cart.shop", "cart.shop.svc.cluster.local", "old-cart.shop.svc.cluster.local"] {
            assert_eq!(service.scope_of(host), Some(HostScope::Cluster), "{host}");
        }
        assert_eq!(["", "127.0.0.1", "cart.example.com"].map(|host| service.scope_of(host)), [None; 3]);
    }
}
