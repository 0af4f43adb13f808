//! Decides what a drain withdraws from outside load balancers. It never withdraws the last ingress of a host: a drained
//! ingress still passes requests on, whereas a load balancer without a healthy target may serve nobody.

use std::collections::BTreeMap;

use isthmus_mesh::{
    public_host::{Obstacle, PublicHost, PublicHosts},
    request::{ingress::Withdrawal, route::HostTable},
};

use super::{HostIndex, Takeover, rules::gaps};
use crate::summary::Part;

/// Another cluster than the drained one.
#[derive(Clone, Debug)]
pub struct Alternative {
    hosts: Part<PublicHosts>,
    is_available: bool,
}

impl Alternative {
    /// Describes a cluster by the hosts in its last summary. It is available if it is alive and not drained.
    #[must_use]
    pub fn new(hosts: Part<PublicHosts>, is_available: bool) -> Self {
        Self { hosts, is_available }
    }

    /// A cluster of an older release counts as having an ingress with all hosts, so drains work during an upgrade.
    fn has_ingress(&self) -> bool {
        self.hosts.has_ingress || !self.hosts.is_reported()
    }
}

impl PartialEq for Alternative {
    fn eq(&self, other: &Self) -> bool {
        self.is_available == other.is_available && self.hosts.is_same(&other.hosts)
    }
}

/// Returns the hosts that the drain of a cluster withdraws. `None`: it has the last ingress, so the drain does not count.
#[must_use]
pub fn withdrawal(drained: &PublicHosts, others: &[Alternative]) -> Option<Withdrawal> {
    let mut own: Vec<_> = drained.hosts.iter().filter(|host| host.obstacle != Some(Obstacle::NoRoute)).collect();
    let by_name: HostTable<_> = own.iter().map(|host| (host.name.clone(), *host)).collect();
    // Load balancers also ask for the names below a wildcard, and other clusters may serve only some of them.
    let of_others = others.iter().flat_map(|other| &other.hosts.hosts).filter(|host| {
        PublicHost::port_in(&host.name).is_none() && by_name.name_for(&host.name).is_some_and(|name| name != host.name)
    });
    let below: BTreeMap<_, _> = of_others.map(|host| (&host.name, host)).collect();
    own.extend(below.into_values().take(PublicHosts::MAX_HOSTS));

    let mut served: BTreeMap<_, _> = own.iter().map(|host| (host.name.clone(), false)).collect();
    let mut is_any_shared = false;
    for other in others.iter().filter(|other| other.has_ingress()) {
        let index = HostIndex::new(&other.hosts);
        for host in &own {
            let takeover = index.takes(host);
            is_any_shared |= !matches!(takeover, Takeover::Lacks | Takeover::Cannot(_, Obstacle::NoRoute));
            let wildcard = by_name.get(&host.name).filter(|above| above.name != host.name);
            let takes_all_paths = match takeover {
                Takeover::Yes(standby) => gaps(wildcard.unwrap_or(host), standby).is_empty(),
                // An older ingress lists no hosts at all. A list that a limit has cut off proves nothing about the rest.
                Takeover::Unknown => other.hosts.hosts.is_empty(),
                Takeover::Cannot(..) | Takeover::Lacks => false,
            };
            if other.is_available && takes_all_paths {
                served.insert(host.name.clone(), true);
            }
        }
    }
    // Where no host is shared, each region has names of its own behind a CDN, and any other ingress may stand in.
    let has_successor = if is_any_shared {
        served.values().any(|is_served| *is_served)
    } else {
        others.iter().any(|other| other.is_available && other.has_ingress())
    };
    if drained.has_ingress && !drained.is_complete && drained.hosts.is_empty() {
        // The hosts of an older ingress follow the cluster. Hosts beyond a limit stay, because this may be their last ingress.
        served.insert("*".into(), true);
    }
    let mut withdrawal = Withdrawal::default();
    withdrawal.served_elsewhere = Some(served);
    has_successor.then_some(withdrawal)
}
