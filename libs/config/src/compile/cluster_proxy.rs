//! Finds the replicas of the cluster proxy among the workloads. The proxy is on exactly if it has replicas, so no setting
//! can promise other clusters an endpoint that nothing serves.

use isthmus_mesh::{
    model::cluster_proxy::{Replicas, SERVICE_ACCOUNT},
    name::{SYSTEM_NAMESPACE, SpiffeId},
    ports,
};

use super::{SidecarState, Workload, inputs::workloads::Workloads};

/// What exports depend on. If it changes, all services are compiled again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClusterProxy {
    /// The identity that clients find at the endpoints that it serves.
    pub(crate) identity: SpiffeId,
    /// True if a replica accepts connections.
    pub(crate) is_ready: bool,
}

impl ClusterProxy {
    /// Returns the proxy, if the cluster has one.
    pub(crate) fn among(workloads: &Workloads) -> Option<Self> {
        let identity = all_replicas(workloads).next()?.identity.clone();
        Some(Self { identity, is_ready: all_replicas(workloads).any(is_usable) })
    }
}

/// Returns the resource for the gateways. `None`: no replica is usable.
pub(crate) fn replicas(workloads: &Workloads) -> Option<Replicas> {
    let usable = all_replicas(workloads).filter(|replica| is_usable(replica));
    let mut addresses: Vec<_> = usable.map(|replica| (replica.address.ip(), ports::CLUSTER_PROXY).into()).collect();
    addresses.sort_unstable();
    (!addresses.is_empty()).then_some(Replicas { addresses })
}

fn all_replicas(workloads: &Workloads) -> impl Iterator<Item = &Workload> {
    let of_mesh = workloads.in_namespace(SYSTEM_NAMESPACE).into_iter().flat_map(|workloads| workloads.iter());
    of_mesh.filter(|workload| workload.identity.is_system(SERVICE_ACCOUNT))
}

fn is_usable(replica: &Workload) -> bool {
    replica.sidecar == SidecarState::Registered && replica.state.is_usable()
}
