//! Builds the priorities of a service that has a locality setting.
//!
//! Pins and the tiers of a FailoverPolicy decide between their clusters, and the setting only within each. The setting
//! orders all endpoints of the other clusters. Control's share of a cluster always holds, so that drains, triggers
//! and the gradual return work as they do without a setting.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    Priority, RemoteSelector,
    inputs::{EndpointFilter, Inputs, health_share},
    locality::{Place, Preference, SUBZONE_LABEL},
};
use crate::{
    failover::shares::{self, WeightedTarget},
    model::{FailoverCluster, Group, LocalityOrder},
    name::ClusterName,
};

/// A locality setting, for one client.
#[derive(Clone, Copy)]
pub(super) struct Preferences<'a> {
    pub(super) inputs: &'a Inputs<'a>,
    pub(super) order: &'a LocalityOrder,
    pub(super) client: Place<'a>,
    pub(super) filter: EndpointFilter,
    /// If true, clusters of one rank are ordered by name and not by distance, whose changes would move keys.
    pub(super) is_hashed: bool,
}

/// Endpoints of one cluster that the setting does not tell apart.
struct Part<'a> {
    cluster: &'a ClusterName,
    preference: Preference<'a>,
    priority: Priority,
    /// The sum of the weights of its usable endpoints.
    weight: f64,
    /// The part of the requests for its cluster that control lets through.
    admitted: f64,
}

impl<'a> Preferences<'a> {
    /// Returns the priorities of clusters, each given with its share, and their parts of the requests for all of them.
    pub(super) fn priorities(&self, clusters: &[(&'a FailoverCluster, f64)]) -> Vec<(Priority, f64)> {
        let mut parts: Vec<_> = clusters.iter().flat_map(|(cluster, share)| self.parts(cluster, *share)).collect();
        parts.sort_by_key(|part| (part.preference.rank, self.is_hashed.then_some(part.cluster)));
        let traffic = admitted_split(&parts);
        parts.into_iter().map(|part| part.priority).zip(traffic).collect()
    }

    fn parts(&self, cluster: &'a FailoverCluster, share: f64) -> Vec<Part<'a>> {
        let is_local = cluster.name == *self.inputs.local_cluster;
        let parts = if is_local { self.local_parts(share) } else { self.remote_parts(cluster, share) };
        // Control lowers the share for unhealthy endpoints anywhere in the cluster. Here they count where they are.
        let admitted = (share / self.inputs.health_of(&cluster.name).max(f64::EPSILON)).min(1.0);
        let part =
            |(preference, priority, weight)| Part { cluster: &cluster.name, preference, priority, weight, admitted };
        parts.into_iter().map(part).collect()
    }

    fn local_parts(&self, share: f64) -> Vec<(Preference<'a>, Priority, f64)> {
        let mut members = BTreeMap::<_, Vec<_>>::new();
        for (index, endpoint) in self.inputs.local_endpoints() {
            if let Some(preference) = self.client.preference(self.order, &self.inputs.place_of(endpoint)) {
                members.entry(preference).or_default().push((index, endpoint));
            }
        }
        let parts = members.into_iter().filter_map(|(preference, members)| {
            let usable = members.iter().filter(|(_, endpoint)| self.filter.accepts(endpoint.state));
            let weight = usable.map(|(_, endpoint)| f64::from(endpoint.weight.max(1))).sum();
            Some((preference, self.inputs.local_priority(&members, share, self.filter)?, weight))
        });
        parts.collect()
    }

    fn remote_parts(&self, cluster: &'a FailoverCluster, share: f64) -> Vec<(Preference<'a>, Priority, f64)> {
        let groups = self.inputs.groups_of(&cluster.name);
        let groups: Vec<_> = groups.map(|(group, place)| (group, self.client.preference(self.order, &place))).collect();
        let is_divided = groups.iter().map(|(_, preference)| preference).collect::<BTreeSet<_>>().len() > 1;
        let mut members = BTreeMap::<_, Vec<_>>::new();
        for (group, preference) in groups {
            let Some(preference) = preference else { continue };
            members.entry((preference, is_divided.then(|| self.selector(group)))).or_default().push(group);
        }
        let parts = members.into_iter().filter_map(|((preference, narrowed), groups)| {
            let mut priority = self.inputs.remote_priority(cluster, &groups, share, self.filter)?;
            priority.selector = narrowed.map(Arc::new).or(priority.selector);
            let weight = groups.iter().map(|group| f64::from(group.weight)).sum::<f64>().max(priority.usable.into());
            Some((preference, priority, weight))
        });
        parts.collect()
    }

    /// Returns what tells a group from the others of its cluster.
    fn selector(&self, group: &Group) -> RemoteSelector {
        let ordering = if let LocalityOrder::Failover { labels, .. } = self.order { labels.as_slice() } else { &[] };
        let mut labels = group.labels.clone();
        labels.retain(|name, _| {
            name == SUBZONE_LABEL
                || self.inputs.labels.contains_key(name)
                || ordering.iter().any(|label| label.split('=').next() == Some(name))
        });
        RemoteSelector { zone: group.zone.clone(), labels, part: None }
    }
}

/// Divides the requests. What control does not let through to a cluster is divided anew without that cluster.
fn admitted_split(parts: &[Part<'_>]) -> Vec<f64> {
    let (mut traffic, mut remaining, mut full) = (vec![0.0; parts.len()], 1.0, BTreeSet::new());
    while remaining > 0.0 {
        let wanted = split(parts, |part| !full.contains(part.cluster));
        let offered = std::mem::take(&mut remaining);
        for ((part, traffic), wanted) in parts.iter().zip(&mut traffic).zip(wanted) {
            *traffic += offered * wanted * part.admitted;
            if wanted > 0.0 && part.admitted < 1.0 {
                remaining += offered * wanted * (1.0 - part.admitted);
                full.insert(part.cluster);
            }
        }
    }
    let sum: f64 = traffic.iter().sum();
    if sum > 0.0 { traffic.into_iter().map(|traffic| traffic / sum).collect() } else { split(parts, |_| true) }
}

/// Divides the requests as Envoy does: each rank takes what its healthy endpoints can carry, and a locality's percentage
/// shrinks with its health.
fn split(parts: &[Part<'_>], is_open: impl Fn(&Part<'_>) -> bool) -> Vec<f64> {
    let health = |parts: &[&Part<'_>]| {
        let sum =
            |count: fn(&Priority) -> u32| parts.iter().map(|part| count(&part.priority)).fold(0, u32::saturating_add);
        health_share(sum(|priority| priority.usable), sum(|priority| priority.total))
    };
    let tiers = parts.chunk_by(|a, b| a.preference.rank == b.preference.rank).map(|tier| {
        let open: Vec<_> = tier.iter().filter(|part| is_open(part)).collect();
        let target = |part: &Part<'_>| {
            let scale = part.preference.portion.map_or(1.0, |(_, percent)| {
                let alike: Vec<_> = open.iter().copied().filter(|other| other.preference == part.preference).collect();
                f64::from(percent) * health(&alike) / alike.iter().map(|other| other.weight).sum::<f64>().max(1.0)
            });
            WeightedTarget { weight: part.weight * scale, usable: is_open(part) && part.priority.usable > 0 }
        };
        (health(&open), tier.iter().map(target).collect())
    });
    shares::traffic_split(&tiers.collect::<Vec<_>>(), true).concat()
}
