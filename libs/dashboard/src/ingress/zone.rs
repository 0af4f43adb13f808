//! Decides which other clusters the name server of an ingress may name. Only the reports of listed clusters count.

use std::collections::BTreeMap;

use isthmus_mesh::{
    name::ClusterName,
    public_dns::{Alternatives, DomainName, FULL_SHARE, Report, Settings, Steering},
    public_host::PublicHosts,
};

use super::{HostIndex, rules::gaps};
use crate::summary::Part;

/// Whether another cluster can take visitors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Standing {
    /// It is alive, and no drain concerns it.
    Available,
    /// It is alive, but in a drain or a drill. Or its control plane is silent, so its report may be outdated.
    Doubtful,
    /// It is down, while other clusters are heard.
    Down,
    /// No other cluster is heard, so the local one may be cut off.
    Unheard,
}

/// Another cluster, by its last summary.
#[derive(Clone, Debug)]
pub struct ZonePeer {
    cluster: ClusterName,
    standing: Standing,
    report: Part<Report>,
    hosts: Part<PublicHosts>,
}

impl ZonePeer {
    /// Describes a cluster.
    #[must_use]
    pub fn new(cluster: ClusterName, standing: Standing, report: Part<Report>, hosts: Part<PublicHosts>) -> Self {
        Self { cluster, standing, report, hosts }
    }
}

impl PartialEq for ZonePeer {
    fn eq(&self, other: &Self) -> bool {
        self.cluster == other.cluster
            && self.standing == other.standing
            && self.report.is_same(&other.report)
            && self.hosts.is_same(&other.hosts)
    }
}

/// Returns what the ingress of the `local` cluster answers by, or `None` if it serves no zone. `peers` has the nearest first.
#[must_use]
pub fn steer(local: &Report, hosts: &PublicHosts, share: u8, peers: &[ZonePeer]) -> Option<Steering> {
    let settings = local.settings.as_ref()?;
    // Comparing paths has a cost, and matters only for a drain.
    let own_hosts = (share < FULL_SHARE).then(|| HostIndex::new(hosts));
    let listed = peers.iter().filter(|peer| settings.clusters.contains_key(&peer.cluster)).filter_map(|peer| {
        let hosts = own_hosts.as_ref().map(|_| HostIndex::new(&peer.hosts));
        Some(Listed { peer, settings: peer.report.settings_for(&settings.zone)?, hosts })
    });
    let listed: Vec<_> = listed.collect();
    // The last entry of a name wins, so the local settings decide on its host.
    let names: BTreeMap<_, _> = listed.iter().flat_map(|other| &other.settings.names).chain(&settings.names).collect();

    let mut steering = Steering::new(settings.clone());
    steering.share = share;
    for (name, host) in names {
        let reports = listed.iter().map(|other| &*other.peer.report).chain([local]);
        let needs_tls = Report::needs_tls(reports, name, host);
        let serves = |other: &&Listed<'_>| {
            other.peer.report.health_of(name, host).is_some_and(|health| health.obstacle_for(needs_tls).is_none())
        };
        let with = |standing| listed.iter().filter(serves).filter(move |other| other.peer.standing == standing);
        let can_succeed = |other: &&Listed<'_>| {
            let both = own_hosts.as_ref().zip(other.hosts.as_ref());
            both.is_some_and(|(own, other)| has_all_paths(own, other, host))
        };
        let mut mention = |other: Option<&Listed<'_>>| {
            let Listed { peer, settings, .. } = other?;
            steering.addresses.extend(settings.addresses.clone().map(|addresses| (peer.cluster.clone(), addresses)));
            Some(peer.cluster.clone())
        };
        let mut alternatives = Alternatives::default();
        alternatives.needs_tls = needs_tls;
        // An ingress that is drained, or that probably still serves, is better than one that fails its visitors.
        alternatives.substitute = mention(with(Standing::Available).chain(with(Standing::Doubtful)).next());
        alternatives.successor = mention(with(Standing::Available).find(can_succeed));
        alternatives.unheard = mention(with(Standing::Unheard).next());
        steering.names.insert(name.clone(), alternatives);
    }
    Some(steering)
}

/// A listed cluster that serves the same zone.
struct Listed<'a> {
    peer: &'a ZonePeer,
    settings: &'a Settings,
    /// `None` unless the local cluster is in a drain.
    hosts: Option<HostIndex<'a>>,
}

/// Returns true if the other ingress answers all requests to a host that the local one answers. As for load balancers, a host
/// beyond the limits of the summaries counts as served.
fn has_all_paths(own: &HostIndex<'_>, other: &HostIndex<'_>, host: &DomainName) -> bool {
    match (own.get(host.as_str()), other.get(host.as_str())) {
        (Some(own), Some(other)) => gaps(own, other).is_empty(),
        _ => true,
    }
}

#[cfg(test)]
mod tests;
