//! The names on a host: each service resolves to the address at which the sidecar of one workload listens for it. That
//! sidecar chooses the addresses of pods itself, so queries for imports with pods or UDP ports are passed on to it.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use isthmus_config::compile::{Resources, internal::local_endpoints};
use isthmus_mesh::{
    model::{Import, Resource, Service},
    name::{HostScope, ServiceName},
};
use isthmus_runtime::dns::{Host, Port, Services, Target};

use crate::reconciler::LocalSettings;

pub(super) struct WorkloadServices {
    pub(super) settings: Arc<LocalSettings>,
    pub(super) resources: Resources,
    /// The DNS server of the workload's sidecar.
    pub(super) sidecar: Option<SocketAddr>,
}

impl WorkloadServices {
    /// Returns the service if it has a name in this scope. One that is only imported has no `svc.cluster.local` name.
    fn named<'a>(&self, resource: &'a Resource, scope: HostScope) -> Option<&'a Service> {
        let Resource::Service(service) = resource else { return None };
        let has_name = match scope {
            HostScope::ClusterSet => service.clusterset,
            HostScope::Cluster => !service.clusterset || service.exported.is_some() || self.runs_here(&service.name),
        };
        has_name.then_some(service)
    }

    fn runs_here(&self, service: &ServiceName) -> bool {
        !local_endpoints(&self.resources, service).is_empty()
    }
}

impl Services for WorkloadServices {
    fn host(&self, service: &ServiceName, scope: HostScope) -> Option<Host> {
        let service = self.named(self.resources.get(format!("service/{service}").as_str())?, scope)?;
        let ports = service.ports.iter().map(|port| Port::tcp(&port.name, port.port)).collect();
        let address = self.settings.service_address(service).map(IpAddr::V4);
        Some(Host { target: Target::Addresses(Vec::from_iter(address)), ports })
    }

    fn has_namespace(&self, namespace: &str, scope: HostScope) -> bool {
        self.resources.slots_with_prefix(&format!("service/{namespace}/")).any(|(_, slot)| match slot.as_plain() {
            Some(service) => self.named(service, scope).is_some(),
            // A packed service is only imported.
            None => scope == HostScope::ClusterSet,
        })
    }

    fn nameserver(&self, service: &ServiceName) -> Option<SocketAddr> {
        self.resources.slot(Import::key(service).as_str()).and(self.sidecar)
    }
}
