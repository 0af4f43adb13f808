//! The DNS server of the cluster (port 15053). It resolves service names to the addresses at which the sidecar of one
//! workload listens for them.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use isthmus_config::compile::Resources;
use isthmus_core::{
    model::{Resource, Service},
    name::{HostScope, ServiceName},
    ports,
};
use isthmus_runtime::{
    dns::{self, Host, HostTable, Services, Zone},
    drain::Drain,
};
use tokio::{sync::watch, task::JoinSet};

use crate::{
    error::Error,
    reconciler::{LocalSettings, compiler::Compiled},
};

/// Starts the DNS server. It responds with SERVFAIL until the first compilation.
///
/// # Errors
/// [`Error::Listen`] if the port is in use.
pub fn start(
    settings: &LocalSettings,
    address: IpAddr,
    mut compiled: watch::Receiver<Option<Arc<Compiled>>>,
    tasks: &mut JoinSet<()>,
    drain: &Drain,
) -> Result<(), Error> {
    let (zone, address) = (Zone::default(), SocketAddr::new(address, ports::DNS));
    let serving = dns::serve(address, zone.clone(), drain.clone());
    tasks.spawn(serving.map_err(|source| Error::Listen { address, source })?);
    let settings = Arc::new(settings.clone());
    tasks.spawn(async move {
        while compiled.changed().await.is_ok() {
            if let Some(compiled) = &*compiled.borrow_and_update() {
                zone.set(HostTable::new(CompiledServices {
                    settings: Arc::clone(&settings),
                    resources: compiled.resources.clone(),
                }));
            }
        }
    });
    Ok(())
}

struct CompiledServices {
    settings: Arc<LocalSettings>,
    resources: Resources,
}

impl CompiledServices {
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
        let endpoints = self.resources.get(format!("endpoints/{service}").as_str()).map(AsRef::as_ref);
        matches!(endpoints, Some(Resource::Endpoints(endpoints)) if !endpoints.local.is_empty())
    }
}

impl Services for CompiledServices {
    fn host(&self, service: &ServiceName, scope: HostScope) -> Option<Host> {
        let service = self.named(self.resources.get(format!("service/{service}").as_str())?, scope)?;
        let ports = service.ports.iter().map(|port| (port.name.clone(), port.port)).collect();
        Some(Host { address: self.settings.service_address(service), ports })
    }

    fn has_namespace(&self, namespace: &str, scope: HostScope) -> bool {
        self.resources.with_prefix(&format!("service/{namespace}/")).any(|(_, one)| self.named(one, scope).is_some())
    }
}
