//! Tells each cluster how many requests the other clusters would send to its services, so that a standby can scale from
//! zero. Each importer estimates its own requests, and publishes the rates with its heartbeats.
//!
//! | module | content |
//! | --- | --- |
//! | `recent` | what became of the requests of local clients in the last seconds |
//! | `estimate` | pure: the requests that each remote cluster would get |

mod estimate;
mod recent;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use isthmus_config::compile::FailoverByService;
use isthmus_mesh::{
    internal::fair_share,
    name::{ClusterName, ServiceName},
    statement::Heartbeat,
};
use isthmus_wire::{feed::ServiceLoadReport, frame::MAX_MESSAGE};

use self::{estimate::Route, recent::Recent};
use super::{operations::Operations, steering::TrafficSteering};

/// The most bytes of rates in a heartbeat, which is room for about 200.
const MAX_SIZE: usize = 8 << 10;
/// A heartbeat must fit into a message of a tunnel. This leaves room for its signature and the error of the member.
const MAX_HEARTBEAT_SIZE: usize = MAX_MESSAGE - (2 << 10);
/// The bytes of an entry besides its names: quotes, separators and the rate.
const ENTRY_SIZE: usize = 16;
/// The most rates that are kept of one importer.
const MAX_RATES: usize = MAX_SIZE / ENTRY_SIZE;
/// The highest rate that is published or believed, in requests a second.
const MAX_RATE: f64 = 1e8;

/// The demand of this cluster for the services of others, and theirs for the services here.
#[derive(Debug)]
pub struct Demand {
    local_cluster: ClusterName,
    /// Only the services that local clients have called lately.
    recent: BTreeMap<ServiceName, Recent>,
    /// The rates for this cluster in the last heartbeat of each importer.
    of_importers: BTreeMap<ClusterName, BTreeMap<ServiceName, f64>>,
}

impl Demand {
    /// Creates it without any demand.
    #[must_use]
    pub fn new(local_cluster: ClusterName) -> Self {
        Self { local_cluster, recent: BTreeMap::new(), of_importers: BTreeMap::new() }
    }

    /// Records what a local proxy reports. Only services that a remote cluster may serve count, and only their clusters.
    pub(super) fn record(&mut self, report: &ServiceLoadReport, steering: &TrafficSteering, now: Duration) {
        let Ok(service) = report.service.parse() else { return };
        let mut clusters = steering.tiers(&service).iter().flat_map(|tier| &tier.clusters).map(|one| &one.cluster.name);
        if clusters.clone().any(|name| *name != self.local_cluster) {
            let cluster = clusters.find(|name| name.as_str() == report.cluster);
            self.recent.entry(service).or_insert_with(|| Recent::new(now)).record(cluster, report, now);
        }
    }

    /// Records the rates for this cluster in a heartbeat of another cluster.
    pub fn on_heartbeat(&mut self, importer: &ClusterName, heartbeat: &Heartbeat) {
        let rates = heartbeat.would_send.get(&self.local_cluster).into_iter().flatten();
        let valid = rates.filter(|(_, rate)| (0.0..=MAX_RATE).contains(*rate)).take(MAX_RATES);
        self.of_importers.insert(importer.clone(), valid.map(|(service, rate)| (service.clone(), *rate)).collect());
    }

    /// Returns the requests a second that the importers for which `counts` is true would send to a service here.
    pub fn of_importers(&self, service: &ServiceName, counts: impl Fn(&ClusterName) -> bool) -> f64 {
        let rates = self.of_importers.iter().filter_map(|(importer, rates)| Some((importer, rates.get(service)?)));
        rates.filter(|(importer, _)| counts(importer)).fold(0.0, |sum, (_, rate)| sum + rate)
    }

    /// Forgets the demand of clusters that have left the mesh.
    pub(super) fn retain_importers(&mut self, members: &BTreeSet<ClusterName>) {
        self.of_importers.retain(|importer, _| members.contains(importer));
    }

    /// Adds the demand of local clients to a heartbeat. If not all rates fit, those for clusters without healthy endpoints
    /// come first, and then the highest.
    pub(super) fn add_to(
        &mut self,
        heartbeat: &mut Heartbeat,
        now: Duration,
        failover_by_service: &FailoverByService,
        steering: &TrafficSteering,
        operations: &Operations,
    ) {
        self.recent.retain(|service, recent| recent.expire(now) && failover_by_service.contains_key(service));
        let mut rates = vec![];
        for (service, recent) in &self.recent {
            let Some(failover) = failover_by_service.get(service) else { continue };
            let is_kept = |cluster: &ClusterName| steering.is_kept(service, cluster);
            let route = Route::new(steering.tiers(service), &failover.policy, recent.rates(now), is_kept);
            for (tier, cluster) in route.clusters().filter(|(_, cluster)| cluster.name != self.local_cluster) {
                let rate = route.would_send(tier, cluster, operations.remaining_share(now, service, &cluster.name).0);
                rates.extend((rate > 0.0).then(|| (cluster.healthy > 0, rate, cluster.name.clone(), service)));
            }
        }
        rates.sort_by(|(a_serves, a, ..), (b_serves, b, ..)| a_serves.cmp(b_serves).then(b.total_cmp(a)));
        // The busy services of one namespace must not keep the standbys of another asleep.
        fair_share::interleave(&mut rates, |(.., service)| service.namespace());
        rates.sort_by_key(|(serves, ..)| *serves);
        let used = serde_json::to_vec(heartbeat).map_or(usize::MAX, |json| json.len());
        let mut room = MAX_SIZE.min(MAX_HEARTBEAT_SIZE.saturating_sub(used));
        for (_, rate, cluster, service) in rates {
            let is_new = !heartbeat.would_send.contains_key(&cluster);
            let cluster_size = if is_new { cluster.as_str().len() + ENTRY_SIZE } else { 0 };
            let Some(rest) = room.checked_sub(cluster_size + service.to_string().len() + ENTRY_SIZE) else { break };
            room = rest;
            // Rounded up, so that a single request wakes a standby.
            let rounded = (rate.min(MAX_RATE) * 10.0).ceil() / 10.0;
            heartbeat.would_send.entry(cluster).or_default().insert(service.clone(), rounded);
        }
    }
}

#[cfg(test)]
mod tests;
