//! The inputs of a priority list, and the priority that some of their endpoints form.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    Priority, RemoteSelector, Scope,
    locality::{Place, ZONE_LABEL},
};
use crate::{
    model::{ClusterHealth, Endpoint, EndpointState, Endpoints, Failover, FailoverCluster, Group, RemoteCluster},
    name::{ClusterName, Locality},
};

/// A priority of the local cluster takes all requests that reach it while at least this part of its endpoints is
/// usable. The inverse of Envoy's overprovisioning factor of 1.4.
pub const MIN_HEALTHY_FOR_FULL_SHARE: f64 = 0.7;

/// The inputs of a priority list.
pub struct Inputs<'a> {
    /// The client's name, to find its quotas.
    pub client: &'a str,
    /// The client's cluster.
    pub local_cluster: &'a ClusterName,
    /// The client's region and zone.
    pub locality: &'a Locality,
    /// The service's endpoints.
    pub endpoints: &'a Endpoints,
    /// The failover decision; `None`: there is none yet, and only the local cluster is used.
    pub failover: Option<&'a Failover>,
    /// Remote clusters by name.
    pub remote_clusters: &'a BTreeMap<ClusterName, RemoteCluster>,
    /// Labels that endpoints must have (of a subset). Empty: any.
    pub labels: &'a BTreeMap<String, String>,
    /// If true, requests may go to remote clusters.
    pub allow_remote: bool,
}

/// The endpoints that may be used.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EndpointFilter {
    Healthy,
    /// The healthy ones, and those whose pods are being deleted and still serve.
    Serving,
    /// All except those that drain.
    NotDraining,
}

impl EndpointFilter {
    pub(super) fn accepts(self, state: EndpointState) -> bool {
        match state {
            EndpointState::Ready | EndpointState::Unknown => true,
            EndpointState::Terminating => self == Self::Serving,
            EndpointState::Unready => self == Self::NotDraining,
            EndpointState::Draining => false,
        }
    }
}

/// Returns the part of the requests for some endpoints that the usable ones can carry.
#[must_use]
pub fn health_share(usable: u32, total: u32) -> f64 {
    if total == 0 { 0.0 } else { (f64::from(usable) / f64::from(total) / MIN_HEALTHY_FOR_FULL_SHARE).min(1.0) }
}

fn saturating_u32(length: usize) -> u32 {
    u32::try_from(length).unwrap_or(u32::MAX)
}

/// Returns the numbers of the usable endpoints and of all.
fn count<'a>(groups: impl Iterator<Item = &'a Group>) -> (u32, u32) {
    groups
        .fold((0, 0), |(usable, total), group| (group.usable.saturating_add(usable), group.total.saturating_add(total)))
}

impl<'a> Inputs<'a> {
    pub(super) fn place_of(&self, endpoint: &'a Endpoint) -> Place<'a> {
        let Locality { region, zone } = &endpoint.locality;
        Place { cluster: self.local_cluster.as_str(), region, zone, labels: &endpoint.labels }
    }

    /// Returns the local endpoints of the subset, with their indexes.
    pub(super) fn local_endpoints(&self) -> impl Iterator<Item = (usize, &'a Endpoint)> {
        self.endpoints.local.iter().enumerate().filter(|(_, endpoint)| self.place_of(endpoint).has_labels(self.labels))
    }

    /// Returns the groups of the subset in a remote cluster.
    pub(super) fn groups_of(&self, cluster: &'a ClusterName) -> impl Iterator<Item = (&'a Group, Place<'a>)> {
        let region = self.remote_clusters.get(cluster).map_or("", |remote| &remote.region);
        let groups = self.endpoints.remote.get(cluster).into_iter().flatten();
        groups
            .map(move |group| {
                (group, Place { cluster: cluster.as_str(), region, zone: &group.zone, labels: &group.labels })
            })
            .filter(|(_, place)| place.has_labels(self.labels))
    }

    /// Returns where the endpoints of a cluster are.
    pub fn places(&self, cluster: &'a ClusterName) -> Vec<Place<'a>> {
        let local = self.local_endpoints().filter(|_| cluster == self.local_cluster).map(|(_, one)| self.place_of(one));
        local.chain(self.groups_of(cluster).map(|(_, place)| place)).collect()
    }

    /// Returns the [`health_share`] of all endpoints of the service in a cluster.
    pub(super) fn health_of(&self, cluster: &ClusterName) -> f64 {
        let local = &self.endpoints.local;
        let (usable, total) = match self.endpoints.remote.get(cluster) {
            Some(groups) => count(groups.iter()),
            None => {
                (saturating_u32(local.iter().filter(|one| one.state.is_usable()).count()), saturating_u32(local.len()))
            }
        };
        health_share(usable, total)
    }

    /// Returns the scope in which the client finds a local endpoint.
    pub(super) fn scope_of(&self, locality: &Locality) -> Scope {
        if locality.region != self.locality.region {
            Scope::Cluster
        } else if locality.zone != self.locality.zone {
            Scope::Region
        } else {
            Scope::Zone
        }
    }

    /// Returns the priority of local endpoints. Its scope is that of the farthest.
    pub(super) fn local_priority(
        &self,
        all: &[(usize, &Endpoint)],
        share: f64,
        filter: EndpointFilter,
    ) -> Option<Priority> {
        let scope = all.iter().map(|(_, endpoint)| self.scope_of(&endpoint.locality)).max()?;
        let usable = all.iter().filter(|(_, endpoint)| filter.accepts(endpoint.state));
        let endpoints: Vec<_> = usable.map(|(index, _)| *index).collect();
        let (usable, total) = (saturating_u32(endpoints.len()), saturating_u32(all.len()));
        Some(Priority {
            scope,
            selector: None,
            endpoints,
            usable,
            total,
            share: share * health_share(usable, total),
            rtt_us: 0,
            identities: BTreeSet::new(),
            health: ClusterHealth::Healthy,
            limit: None,
            include_unready: filter == EndpointFilter::NotDraining,
        })
    }

    pub(super) fn remote_priority(
        &self,
        cluster: &FailoverCluster,
        groups: &[&Group],
        share: f64,
        filter: EndpointFilter,
    ) -> Option<Priority> {
        let remote = self.remote_clusters.get(&cluster.name)?;
        let (healthy, total) = count(groups.iter().copied());
        let selector = (!self.labels.is_empty()).then(|| {
            // The remote gateway knows only the labels that are written on its workloads.
            let mut labels = self.labels.clone();
            labels.retain(|name, value| groups.iter().all(|group| group.labels.get(name) == Some(value)));
            Arc::new(RemoteSelector {
                zone: self.labels.get(ZONE_LABEL).cloned().unwrap_or_default(),
                labels,
                part: None,
            })
        });
        let quotas = cluster.proxy_quotas.as_ref();
        (total > 0).then(|| Priority {
            scope: Scope::Remote(cluster.name.clone()),
            selector,
            endpoints: vec![],
            usable: if filter == EndpointFilter::NotDraining { total } else { healthy },
            total,
            share,
            rtt_us: remote.rtt_us,
            identities: groups.iter().flat_map(|group| group.identities.iter().cloned()).collect(),
            health: remote.health,
            limit: quotas.map(|quotas| quotas.per_proxy.get(self.client).copied().unwrap_or(quotas.default)),
            include_unready: filter == EndpointFilter::NotDraining,
        })
    }
}
