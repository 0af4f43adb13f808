//! The open connections of a cluster's clients, as a part of its status.

use std::{cmp::Reverse, collections::BTreeMap};

use isthmus_mesh::{name::ClusterName, statement::operation::Action};
use serde::{Deserialize, Serialize};

use super::part::OTHER;

/// The most pairs of service and cluster that are named. The rest counts as [`OTHER`] in its cluster.
const MAX_NAMED: usize = 200;

/// The open connections of a cluster's clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OpenConnections {
    /// By the cluster that serves them, and by service.
    clusters: BTreeMap<ClusterName, BTreeMap<String, u32>>,
    /// The connections to drained zones, by the name of the operation.
    zones: BTreeMap<String, u32>,
}

impl OpenConnections {
    /// Takes the count of each cluster and service. Those that an operation waits for are named first, then the largest.
    #[must_use]
    pub fn new(mut counts: Vec<(ClusterName, String, u32)>, actions: &[&Action]) -> Self {
        counts.sort_by_cached_key(|(cluster, service, open)| {
            Reverse((actions.iter().any(|action| waits_for(action, cluster, service)), *open))
        });
        let mut all = Self::default();
        for (index, (cluster, service, open)) in counts.into_iter().enumerate() {
            let name = if index < MAX_NAMED { service } else { OTHER.to_owned() };
            let sum = all.clusters.entry(cluster).or_default().entry(name).or_default();
            *sum = sum.saturating_add(open);
        }
        all
    }

    /// Adds the number of connections that the drain of a zone waits for.
    pub fn add_zone_drain(&mut self, drain: &Action, open: u32) {
        if open > 0 && self.zones.len() < MAX_NAMED {
            self.zones.insert(drain.operation_name(), open);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.clusters.is_empty()
    }

    /// Keeps only the sum of each cluster.
    pub(super) fn shrink(&mut self) {
        for services in self.clusters.values_mut() {
            *services = [(OTHER.to_owned(), services.values().copied().fold(0, u32::saturating_add))].into();
        }
    }

    pub(crate) fn count(&self, cluster: &str, service: &str) -> u32 {
        let services = self.clusters.iter().find(|(name, _)| name.as_str() == cluster);
        services.and_then(|(_, services)| services.get(service)).copied().unwrap_or(0)
    }

    /// Returns the services and counts that keep an operation from being complete.
    pub(crate) fn left_by<'a>(&'a self, action: &'a Action) -> impl Iterator<Item = (&'a str, u32)> {
        let in_zone = self.zones.get(&action.operation_name()).map(|open| ("pods in the zone", *open));
        let in_clusters = self.clusters.iter().flat_map(move |(cluster, services)| {
            let counts = services.iter().map(|(service, open)| (service.as_str(), *open));
            counts.filter(move |(service, _)| waits_for(action, cluster, service))
        });
        in_clusters.chain(in_zone)
    }
}

fn waits_for(action: &Action, cluster: &ClusterName, service: &str) -> bool {
    action.leaves(cluster) && action.service().map(ToString::to_string).is_none_or(|name| name == service)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operation_sees_all_its_connections_beyond_the_limit_on_names() {
        let east: ClusterName = "east".parse().unwrap();
        let drill = Action::Drill { cluster: east.clone() };
        let mut all =
            OpenConnections::new((0..300).map(|index| (east.clone(), format!("shop/s{index}"), 2)).collect(), &[]);
        assert_eq!([all.count("east", "shop/s0"), all.count("east", OTHER)], [2, 200]);
        all.shrink();
        assert_eq!(all.left_by(&drill).collect::<Vec<_>>(), [(OTHER, 600)]);
    }
}
