//! Finds the clusters for which the local cluster is a standby. It reads routes and no rates, so the result is steady at
//! rest, and includes the services that are seldom called.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::name::{ClusterName, ServiceName};

use super::Dashboard;
use crate::state::Route;

/// The pause between two walks over all routes, for each cluster of the mesh.
const PAUSE_MS_PER_CLUSTER: u64 = 150;

/// When the routes have to be read again.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    pub(super) have_routes_changed: bool,
    read_at_ms: u64,
}

impl Dashboard {
    /// Returns, for each local export, the clusters whose requests would come here after their loss or that of their region.
    /// `None`: the last result still holds.
    pub fn changed_predecessors(&mut self) -> Option<BTreeMap<ServiceName, BTreeSet<ClusterName>>> {
        let state = &self.state;
        let members = &state.membership.members;
        let pause_ms = PAUSE_MS_PER_CLUSTER * members.len() as u64;
        if !self.predecessors.have_routes_changed || state.now_ms.abs_diff(self.predecessors.read_at_ms) < pause_ms {
            return None;
        }
        self.predecessors = Schedule { have_routes_changed: false, read_at_ms: state.now_ms };
        let regions = members.iter().map(|member| (member.name.as_str(), member.region.as_str())).collect();
        let exports =
            state.last_summary(&state.local)?.catalog.entries.iter().filter(|one| !one.exported_to.is_empty());
        let mut found: BTreeMap<_, _> = exports.map(|entry| (entry.service.as_str(), BTreeSet::new())).collect();
        for (from, summary) in state.last_summaries() {
            for entry in &summary.catalog.entries {
                if let Some(clusters) = found.get_mut(entry.service.as_str()) {
                    let route = Route { from, catalog: &summary.catalog, entry };
                    clusters.extend(predecessors(route, state.local.as_str(), &regions));
                }
            }
        }
        let parse = |clusters: BTreeSet<&str>| clusters.into_iter().filter_map(|name| name.parse().ok()).collect();
        Some(
            found
                .into_iter()
                .filter_map(|(service, clusters)| Some((service.parse().ok()?, parse(clusters))))
                .collect(),
        )
    }
}

/// Returns the clusters of a route that are in use, or were before a failover, and whose successor is `local`.
fn predecessors<'a>(route: Route<'a>, local: &str, regions: &BTreeMap<&str, &str>) -> Vec<&'a str> {
    let is_next = |survives: &dyn Fn(&str) -> bool| {
        let usable = route.places().filter(|(name, place)| *name == local || place.healthy > 0 && place.withheld < 1.0);
        let order = usable.map(|(name, place)| (name, place.tier)).chain(route.reserves());
        let mut survivors = order.filter(|(name, _)| survives(name)).peekable();
        let first_tier = survivors.peek().map(|(_, tier)| *tier);
        survivors.take_while(|(_, tier)| Some(*tier) == first_tier).any(|(name, _)| name == local)
    };
    let precedes = |lost: &&str| {
        regions
            .get(lost)
            .is_some_and(|region| is_next(&|name| name != *lost) || is_next(&|name| regions.get(name) != Some(region)))
    };
    route.serving().chain(route.left()).filter(precedes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::summary::{Catalog, Entry, Place};

    #[test]
    fn the_next_cluster_and_the_first_of_another_region_stand_in_for_the_cluster_in_use() {
        let names = ["us-1", "us-2", "us-3", "eu-1", "eu-2"];
        let regions = names.iter().map(|name| (*name, &name[..2])).collect();
        let catalog = Catalog { clusters: names.map(String::from).into(), ..Catalog::default() };
        let in_use = Place { healthy: 1, traffic: 1.0, ..Place::default() };
        let failed = Place { left: true, ..Place::default() };
        for first in [in_use, failed] {
            let entry = Entry { places: vec![first], reserves: vec![1, 2, 3, 4], ..Entry::default() };
            let route = Route { from: &"us-1".parse().unwrap(), catalog: &catalog, entry: &entry };
            let found = names.map(|local| predecessors(route, local, &regions).concat());
            assert_eq!(found, ["", "us-1", "", "us-1", ""]);
        }
    }
}
