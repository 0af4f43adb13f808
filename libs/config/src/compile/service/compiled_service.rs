//! A service after its compilation, as the compilers of other objects see it.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::{
    model::{ExternalService, HostDefinition, Resource, Service},
    name::{ClusterName, ServiceName},
    split::Split,
};

use super::head::ServiceHead;
use crate::compile::{
    draft::{Draft, routed_host::RoutedHost},
    finding::Finding,
    inputs::visibility::Visibility,
    routing::{rules::Routing, shadow_suffix::ShadowSuffix},
};

/// A finding about a service that does not exist, with that service. A [`Finding`] can gain no field for it.
pub(crate) type MissingService = (Finding, ServiceName);

/// All services by name.
pub(crate) type Services = BTreeMap<ServiceName, Box<CompiledService>>;

/// A compiled service, with what other services and the next compilation need.
#[derive(Clone, Debug)]
pub(crate) struct CompiledService {
    /// `None`: only other clusters have it. That is true of most services in a fleet, so the draft is boxed.
    pub(crate) draft: Option<Box<Draft>>,
    pub(crate) is_imported: bool,
    /// True if it is imported, and has neither a definition nor endpoints in this cluster. Its results are then packed.
    pub(crate) is_only_imported: bool,
    pub(crate) shadow_suffix: ShadowSuffix,
    pub(crate) service: ServiceHead,
    /// The port for routes that name none, if the service has several ports only because other clusters have added some.
    pub(crate) sole_port: Option<u16>,
    /// The labels of its endpoints in all clusters, as far as subsets select by them.
    pub(crate) endpoint_labels: BTreeSet<BTreeMap<String, String>>,
    /// The same of its ready local endpoints, if a rollout manages routes to it.
    pub(crate) ready_labels: BTreeSet<BTreeMap<String, String>>,
    /// The splits that other clusters publish for it.
    pub(crate) remote_splits: BTreeMap<ClusterName, Vec<Split>>,
    /// The keys of its export and summaries.
    pub(crate) content_keys: Vec<String>,
    pub(crate) findings: Vec<Finding>,
    pub(crate) route_findings: Vec<Finding>,
    pub(crate) missing_destinations: Vec<MissingService>,
    /// The namespaces for which the feed has a routing of their own.
    pub(crate) callers: BTreeSet<String>,
}

impl CompiledService {
    pub(crate) fn is_defined(&self) -> bool {
        self.draft.as_ref().is_some_and(|draft| draft.defined) || !self.definitions().is_empty()
    }

    pub(crate) fn definitions(&self) -> &[HostDefinition] {
        self.draft.as_ref().map_or(&[], |draft| &draft.host.definitions)
    }

    /// Returns what VirtualServices say about the host, if only they make it known.
    pub(crate) fn routed_host(&self) -> Option<&RoutedHost> {
        self.draft.as_ref().map(|draft| &draft.routed).filter(|routed| !routed.definitions.is_empty())
    }

    /// Returns true for a host outside Kubernetes. It has no failover.
    pub(crate) fn is_external(&self) -> bool {
        !self.definitions().is_empty() || self.routed_host().is_some() || !self.service.name.is_kubernetes()
    }

    /// Returns the resource for what [`Self::resolve`] made of the service.
    pub(crate) fn resource(&self, service: Service) -> Resource {
        if !self.is_external() {
            return Resource::Service(service);
        }
        let routed = self.routed_host().into_iter().flat_map(|routed| &routed.definitions);
        let routed = routed.map(|one| HostDefinition { ports: service.ports.clone(), ..one.clone() }).collect();
        Resource::ExternalService(Box::new(ExternalService {
            service,
            definitions: self.definitions().to_vec(),
            routed,
        }))
    }

    pub(crate) fn is_exported(&self) -> bool {
        self.service.exported.is_some()
    }

    pub(crate) fn visibility(&self) -> &Visibility {
        const ALL: &Visibility = &Visibility(None);
        self.draft.as_ref().and_then(|draft| draft.visibility.as_ref()).unwrap_or(ALL)
    }

    pub(crate) fn address_index(&self) -> Option<u16> {
        self.service.address_index
    }

    pub(crate) fn routing(&self) -> Option<&Routing> {
        self.draft.as_ref().map(|draft| &draft.routing)
    }
}
