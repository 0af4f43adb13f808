//! A service after its compilation, as the compilers of other objects see it.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_core::{
    model::{ExternalService, HostDefinition, Resource, Service},
    name::ServiceName,
};

use super::{draft::Draft, finding::Finding, rules::Routing};

/// All services by name.
pub(super) type Services = BTreeMap<ServiceName, Box<CompiledService>>;

/// A compiled service, with what other services and the next compilation need.
#[derive(Clone, Debug)]
pub(super) struct CompiledService {
    /// `None`: only other clusters have it.
    pub(super) draft: Option<Draft>,
    pub(super) is_imported: bool,
    /// The service, without its routing.
    pub(super) service: Service,
    /// The labels of its endpoints in all clusters, as far as subsets select by them.
    pub(super) endpoint_labels: BTreeSet<BTreeMap<String, String>>,
    /// The keys of its export and summaries.
    pub(super) content_keys: Vec<String>,
    pub(super) findings: Vec<Finding>,
    pub(super) route_findings: Vec<Finding>,
    /// The namespaces for which the feed has a routing of their own.
    pub(super) callers: BTreeSet<String>,
}

impl CompiledService {
    pub(super) fn is_defined(&self) -> bool {
        self.draft.as_ref().is_some_and(|draft| draft.defined) || !self.definitions().is_empty()
    }

    pub(super) fn definitions(&self) -> &[HostDefinition] {
        self.draft.as_ref().map_or(&[], |draft| &draft.host.definitions)
    }

    /// Returns true for a host outside Kubernetes. It has no failover, and no resources that older releases know.
    pub(super) fn is_external(&self) -> bool {
        !self.definitions().is_empty() || !self.service.name.is_kubernetes()
    }

    /// Returns the resource for what [`Self::resolve`] made of the service.
    pub(super) fn resource(&self, service: Service) -> Resource {
        if !self.is_external() {
            return Resource::Service(service);
        }
        Resource::ExternalService(Box::new(ExternalService { service, definitions: self.definitions().to_vec() }))
    }

    pub(super) fn is_exported(&self) -> bool {
        self.draft.as_ref().is_some_and(|draft| draft.exported.is_some())
    }

    pub(super) fn address_index(&self) -> Option<u16> {
        self.service.address_index
    }

    pub(super) fn routing(&self) -> Option<&Routing> {
        self.draft.as_ref().map(|draft| &draft.routing)
    }
}
