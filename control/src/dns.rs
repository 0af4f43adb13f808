//! The DNS server of the cluster (port 15053). On Kubernetes it has the zone `clusterset.local`, which the cluster's DNS
//! forwards to it for pods without a sidecar. On a host it resolves the names of services for one workload.

mod host;
mod imports;

use std::{net::SocketAddr, sync::Arc};

use isthmus_mesh::ports;
use isthmus_runtime::{
    config::Common,
    dns::{self, HostTable, Zone},
    drain::Drain,
};
use tokio::{sync::watch, task::JoinSet};

use self::{host::WorkloadServices, imports::ImportedServices};
use crate::{
    error::Error,
    reconciler::{LocalSettings, compiler::Compiled},
    tasks::SpawnBoxed,
};

/// Who asks the server.
#[derive(Clone, Copy)]
pub enum Clients {
    /// The processes of this machine.
    Host,
    /// The DNS of a Kubernetes cluster.
    ClusterDns {
        /// True if the cluster proxy gives imports their addresses.
        has_cluster_proxy: bool,
    },
}

/// Starts the DNS server. It responds with SERVFAIL until the first compilation.
///
/// # Errors
/// [`Error::Listen`] if the port is in use.
pub fn start(
    settings: &LocalSettings,
    common: &Common,
    clients: Clients,
    compiled: watch::Receiver<Option<Arc<Compiled>>>,
    tasks: &mut JoinSet<()>,
    drain: &Drain,
) -> Result<(), Error> {
    let zone = match clients {
        Clients::Host => {
            // The addresses in the answers exist on this machine only.
            let address = SocketAddr::new(common.local_address(), ports::DNS);
            let zone = Zone::default();
            let serving = dns::serve(address, zone.clone(), drain.clone());
            tasks.spawn_boxed(serving.map_err(|source| Error::Listen { address, source })?);
            zone
        }
        Clients::ClusterDns { .. } => {
            let address = SocketAddr::new(common.address, ports::DNS);
            let zone = Zone::for_cluster_dns();
            // Other names are refused. This pod's own resolver is the server that asks, so forwarding could loop.
            let serving = dns::serve_forwarding(address, zone.clone(), None, drain.clone());
            tasks.spawn_boxed(serving.map_err(|source| Error::Listen { address, source })?);
            zone
        }
    };
    // A server that passed queries on to its own address would never answer them.
    let workload = settings.dns_for.filter(|workload| *workload != common.local_address());
    let sidecar = workload.map(|workload| SocketAddr::new(workload, ports::DNS));
    tasks.spawn_boxed(follow(zone, Arc::new(settings.clone()), sidecar, clients, compiled));
    Ok(())
}

async fn follow(
    zone: Zone,
    settings: Arc<LocalSettings>,
    sidecar: Option<SocketAddr>,
    clients: Clients,
    mut compiled: watch::Receiver<Option<Arc<Compiled>>>,
) {
    while compiled.changed().await.is_ok() {
        let Some(compiled) = compiled.borrow_and_update().clone() else { continue };
        match clients {
            Clients::Host => {
                let resources = compiled.resources.clone();
                zone.set(HostTable::new(WorkloadServices { settings: Arc::clone(&settings), resources, sidecar }));
            }
            // Without the exports of other clusters, their names would get NXDOMAIN. After SERVFAIL, the cluster's DNS
            // keeps the answers that it has.
            Clients::ClusterDns { .. } if compiled.partial => {}
            Clients::ClusterDns { has_cluster_proxy } => {
                let local_cluster = settings.cluster.clone();
                let families = imports::families_of_pods(&compiled.resources);
                let imports = compiled.imports.clone();
                zone.set(HostTable::new(ImportedServices { imports, local_cluster, has_cluster_proxy, families }));
            }
        }
    }
}
