//! The watched kinds, and what each needs on the API server.

use isthmus_core::resource::slice;
use kube::{api::ApiResource, core::GroupVersionKind};
use serde::{Deserialize, Serialize};

/// A watched kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Kind {
    /// `v1` Service.
    Service,
    /// `v1` Namespace.
    Namespace,
    /// `v1` Pod.
    Pod,
    /// `v1` Node.
    Node,
    /// `discovery.k8s.io` EndpointSlice, except for those that Kubernetes derives from selectors.
    EndpointSlice,
    /// `multicluster.x-k8s.io` ServiceExport.
    ServiceExport,
    /// `networking.istio.io` VirtualService.
    VirtualService,
    /// `networking.istio.io` DestinationRule.
    DestinationRule,
    /// `telemetry.istio.io` Telemetry.
    Telemetry,
    /// `isthmus.dev` MeshCluster.
    MeshCluster,
    /// `isthmus.dev` FailoverPolicy.
    FailoverPolicy,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Self; 11] = [
        Self::Service,
        Self::Namespace,
        Self::Pod,
        Self::Node,
        Self::EndpointSlice,
        Self::ServiceExport,
        Self::VirtualService,
        Self::DestinationRule,
        Self::Telemetry,
        Self::MeshCluster,
        Self::FailoverPolicy,
    ];

    /// The name, as in an object's `kind`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Service => "Service",
            Self::Namespace => "Namespace",
            Self::Pod => "Pod",
            Self::Node => "Node",
            Self::EndpointSlice => "EndpointSlice",
            Self::ServiceExport => "ServiceExport",
            Self::VirtualService => "VirtualService",
            Self::DestinationRule => "DestinationRule",
            Self::Telemetry => "Telemetry",
            Self::MeshCluster => "MeshCluster",
            Self::FailoverPolicy => "FailoverPolicy",
        }
    }

    /// Its API group; empty for the core group.
    #[must_use]
    pub fn group(self) -> &'static str {
        match self {
            Self::Service | Self::Namespace | Self::Pod | Self::Node => "",
            Self::EndpointSlice => "discovery.k8s.io",
            Self::ServiceExport => "multicluster.x-k8s.io",
            Self::VirtualService | Self::DestinationRule => "networking.istio.io",
            Self::Telemetry => "telemetry.istio.io",
            Self::MeshCluster | Self::FailoverPolicy => "isthmus.dev",
        }
    }

    /// The plural, as in API paths.
    #[must_use]
    pub fn plural(self) -> &'static str {
        match self {
            Self::Service => "services",
            Self::Namespace => "namespaces",
            Self::Pod => "pods",
            Self::Node => "nodes",
            Self::EndpointSlice => "endpointslices",
            Self::ServiceExport => "serviceexports",
            Self::VirtualService => "virtualservices",
            Self::DestinationRule => "destinationrules",
            Self::Telemetry => "telemetries",
            Self::MeshCluster => "meshclusters",
            Self::FailoverPolicy => "failoverpolicies",
        }
    }

    /// Name of its CustomResourceDefinition; `None` for kinds that every API server has.
    #[must_use]
    pub fn crd_name(self) -> Option<String> {
        let is_kubernetes_own = self.group().is_empty() || self == Self::EndpointSlice;
        (!is_kubernetes_own).then(|| format!("{}.{}", self.plural(), self.group()))
    }

    /// Label selector for lists and watches; `None` selects everything. Slices that Kubernetes derives from a Service's
    /// selector are skipped: the pods hold the same information.
    #[must_use]
    pub fn label_selector(self) -> Option<String> {
        (self == Self::EndpointSlice).then(|| format!("{}!={}", slice::MANAGED_BY_LABEL, slice::SELECTOR_CONTROLLER))
    }

    /// Returns true for kinds that configuration files may hold too. The others only describe workloads.
    #[must_use]
    pub fn is_document(self) -> bool {
        !matches!(self, Self::Pod | Self::Node)
    }

    /// Returns true for kinds in whose status the mesh writes conditions: its own, and those of MCS and Istio.
    #[must_use]
    pub fn has_status(self) -> bool {
        matches!(
            self,
            Self::ServiceExport
                | Self::VirtualService
                | Self::DestinationRule
                | Self::Telemetry
                | Self::MeshCluster
                | Self::FailoverPolicy
        )
    }

    /// Returns true for kinds whose problems the mesh reports, in the status or only as Events.
    #[must_use]
    pub fn is_validated(self) -> bool {
        self.has_status() || matches!(self, Self::Service | Self::Namespace)
    }

    /// The resource to request from the API server.
    #[must_use]
    pub(crate) fn api_resource(self, version: &str) -> ApiResource {
        let kind = GroupVersionKind::gvk(self.group(), version, self.as_str());
        ApiResource::from_gvk_with_plural(&kind, self.plural())
    }
}

impl std::fmt::Display for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn custom_kinds_name_their_crd() {
        assert_eq!((Kind::Pod.crd_name(), Kind::EndpointSlice.crd_name()), (None, None));
        assert_eq!(Kind::EndpointSlice.api_resource("v1").api_version, "discovery.k8s.io/v1");
        assert_eq!(Kind::VirtualService.crd_name().unwrap(), "virtualservices.networking.istio.io");
        assert_eq!(Kind::MeshCluster.api_resource("v1alpha1").api_version, "isthmus.dev/v1alpha1");
        assert_eq!(Kind::Service.api_resource("v1").api_version, "v1");
    }
}
