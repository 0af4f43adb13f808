//! The tunnels that a gateway dials.

use std::{
    collections::BTreeSet,
    fmt,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};

use isthmus_mesh::{
    model::RemoteCluster,
    name::{ClusterName, TrustDomain},
};
use tokio::runtime::Handle;

use crate::{context::Context, snapshot::Snapshot, transport::Transport, tunnels::TransitRoute, workers::Workers};

/// The fewest tunnels to each address of a cluster in use, with each transport. With a single one, everything would depend
/// on one flow through the network, and a load balancer could not spread them.
const MIN_TUNNELS_PER_ADDRESS: usize = 2;

/// A way to a gateway.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Way {
    /// QUIC to `host:port`.
    Quic(String),
    /// TCP to `host:port`.
    Tcp(String),
    /// Through a gateway of this cluster.
    Transit(ClusterName),
}

impl Way {
    pub(super) fn transport(&self) -> Transport {
        match self {
            Self::Quic(_) => Transport::Quic,
            Self::Tcp(_) => Transport::Tcp,
            Self::Transit(_) => Transport::Transit,
        }
    }
}

impl fmt::Display for Way {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Quic(address) | Self::Tcp(address) => f.write_str(address),
            Self::Transit(via) => write!(f, "the gateway behind {via}"),
        }
    }
}

/// The destination of one tunnel, and of those that replace it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    pub(super) cluster: ClusterName,
    pub(super) trust_domain: TrustDomain,
    pub(super) way: Way,
    pub(super) index: usize,
    /// The zone in which the tunnel has to end; `None` for any.
    pub(super) zone: Option<String>,
}

impl Target {
    /// Returns the worker of its tunnels. Clusters begin at different workers, because many have only their first tunnel.
    pub(super) fn worker<'a>(&self, workers: &'a Workers) -> &'a Handle {
        let first = BuildHasherDefault::<DefaultHasher>::default().hash_one(&self.cluster) as usize % workers.count();
        workers.nth(first + self.index)
    }

    /// Returns the ids that its tunnels can have. A later one is for a tunnel that replaces one that is still open.
    pub(super) fn ids(&self, workers: &Workers) -> impl Iterator<Item = String> + use<'_> {
        let way = match &self.way {
            Way::Quic(address) => address.clone(),
            Way::Tcp(address) => format!("{address}/tcp"),
            Way::Transit(via) => format!("via-{via}"),
        };
        (self.index..).step_by(tunnels_per_address(workers)).map(move |index| format!("{}/{way}/{index}", self.cluster))
    }
}

/// Each worker has a tunnel of its own to each address of a busy cluster, so that one link can use all cores.
fn tunnels_per_address(workers: &Workers) -> usize {
    workers.count().max(MIN_TUNNELS_PER_ADDRESS)
}

/// Returns all targets: the addresses of the snapshot, and the routes in transit.
pub(super) fn wanted(context: &Context, snapshot: &Snapshot, routes: &BTreeSet<TransitRoute>) -> BTreeSet<Target> {
    let target = |cluster: &RemoteCluster, way, index| Target {
        cluster: cluster.name.clone(),
        trust_domain: cluster.trust_domain.clone(),
        way,
        index,
        zone: None,
    };
    let mut targets = BTreeSet::new();
    for cluster in snapshot.clusters.values() {
        let Some(plan) = context.tunnels.dial_plan(&cluster.name, context.process) else { continue };
        let count = plan.tunnels.min(tunnels_per_address(&context.workers));
        let over_quic = plan.addresses.udp.into_iter().map(Way::Quic);
        let over_tcp = plan.addresses.tcp.into_iter().map(Way::Tcp);
        let ways: Vec<_> = over_quic.chain(over_tcp).collect();
        for (index, zone) in (tunnels_per_address(&context.workers)..).zip(plan.zones) {
            targets.extend(ways.first().map(|way| Target { zone: Some(zone), ..target(cluster, way.clone(), index) }));
        }
        for way in ways {
            targets.extend((0..count).map(|index| target(cluster, way.clone(), index)));
        }
    }
    for route in routes {
        let cluster = snapshot.clusters.get(&route.cluster);
        targets.extend(cluster.map(|cluster| target(cluster, Way::Transit(route.via.clone()), 0)));
    }
    targets
}
