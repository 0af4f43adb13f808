//! Divides the limit that a policy sets on the requests from other clusters. The limited cluster divides it among its
//! importers by the demand in their heartbeats, and publishes their quotas in its own. Each importer divides its quota
//! among its proxies.
//!
//! Importers also publish the limit that applies to them. So the limited cluster divides a limit even if the policy
//! that sets it does not apply there; each importer then gets its part of its own limit.
//!
//! While heartbeats of a cluster are missing, its last quota stays in force and its last demand still counts.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use isthmus_config::compile::{FailoverByService, ServiceFailover};
use isthmus_mesh::{
    failover::{
        quota::{Demand, divide, quotas_with_hysteresis, with_hysteresis},
        steering::{ClusterDecision, TierDecision},
    },
    model,
    name::{ClusterName, ServiceName},
    statement::Heartbeat,
};
use isthmus_wire::feed::ServiceLoadReport;

use super::DecisionInputs;

/// The interval of the reports of proxies.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// The demand of a proxy counts as 0 when it has not reported for this time.
const DEMAND_EXPIRY: Duration = Duration::from_secs(30);

type ServiceCluster = (ServiceName, ClusterName);

/// The limits between this cluster and the others.
#[derive(Debug)]
pub struct Limits {
    local_cluster: ClusterName,
    /// The demand of each local proxy, and when the proxy last reported it.
    demand_by_proxy: BTreeMap<ServiceCluster, BTreeMap<String, (Demand, Duration)>>,
    /// The last heartbeat of each remote cluster that has demands or quotas.
    remote_heartbeats: BTreeMap<ClusterName, Heartbeat>,
    /// The quotas that proxies have now. Small changes of the demand do not change them.
    proxy_quotas: BTreeMap<ServiceCluster, BTreeMap<String, f64>>,
    last_heartbeat: Heartbeat,
    services: FailoverByService,
    /// The services on which a policy in force here sets a limit.
    limited: BTreeSet<ServiceName>,
}

impl Limits {
    /// Restores the heartbeats that the previous run received.
    #[must_use]
    pub fn from_saved(local_cluster: ClusterName, remote_heartbeats: BTreeMap<ClusterName, Heartbeat>) -> Self {
        let (demand_by_proxy, proxy_quotas, last_heartbeat, services, limited) = Default::default();
        Self { local_cluster, demand_by_proxy, remote_heartbeats, proxy_quotas, last_heartbeat, services, limited }
    }

    /// Returns the last heartbeats, with the quotas and demands of other clusters, to save them.
    #[must_use]
    pub fn to_saved(&self) -> BTreeMap<ClusterName, Heartbeat> {
        self.remote_heartbeats.clone()
    }

    /// Records the demand that a proxy reports.
    pub fn record_demand(&mut self, proxy: &str, report: &ServiceLoadReport, now: Duration) {
        let (Ok(service), Ok(cluster)) = (report.service.parse(), report.cluster.parse()) else { return };
        let proxies = self.demand_by_proxy.entry((service, cluster)).or_default();
        let (demand, reported_at) =
            proxies.entry(proxy.to_owned()).or_insert((Demand::default(), now.saturating_sub(REPORT_INTERVAL)));
        demand.record(now, report.demand, now.saturating_sub(*reported_at).min(2 * REPORT_INTERVAL));
        *reported_at = now;
        proxies.retain(|_, (_, reported_at)| now.saturating_sub(*reported_at) < DEMAND_EXPIRY);
    }

    /// Records the demands and quotas in a heartbeat of another cluster.
    pub fn on_heartbeat(&mut self, cluster: &ClusterName, heartbeat: Heartbeat) {
        if heartbeat.demand.is_empty() && heartbeat.quotas.is_empty() {
            self.remote_heartbeats.remove(cluster);
        } else {
            // These heartbeats are saved whenever they change, so they keep only what limits need.
            let heartbeat = Heartbeat { federation_up: false, would_send: BTreeMap::new(), ..heartbeat };
            self.remote_heartbeats.insert(cluster.clone(), heartbeat);
        }
    }

    /// Notes which services have limits, and forgets those that no longer exist. Returns true if any has a limit.
    pub fn follow(&mut self, services: &FailoverByService) -> bool {
        let previous = std::mem::replace(&mut self.services, services.clone());
        let mut is_any_gone = false;
        for (service, failover) in services.changes_since(&previous, ServiceFailover::eq) {
            is_any_gone |= failover.is_none();
            if failover.is_some_and(has_limit) {
                self.limited.insert(service.clone());
            } else {
                self.limited.remove(service);
            }
        }
        if is_any_gone {
            self.demand_by_proxy.retain(|(service, _), _| services.contains_key(service));
            self.proxy_quotas.retain(|(service, _), _| services.contains_key(service));
        }
        !self.limited.is_empty()
    }

    /// Returns the requests a second that local proxies would send to a service in a cluster.
    #[must_use]
    pub fn demand_rate(&self, now: Duration, service: &ServiceName, cluster: &ClusterName) -> f64 {
        let proxies = self.demand_by_proxy.get(&(service.clone(), cluster.clone()));
        proxies.into_iter().flat_map(BTreeMap::values).fold(0.0, |sum, (demand, _)| sum + demand.rate(now))
    }

    /// Returns the content of the next heartbeat: the demand for limited services of other clusters, and the quotas of
    /// other clusters for limited services here.
    pub fn heartbeat(
        &mut self,
        now: Duration,
        failover_by_service: &FailoverByService,
        remote_clusters: &BTreeSet<ClusterName>,
    ) -> Heartbeat {
        self.remote_heartbeats.retain(|cluster, _| remote_clusters.contains(cluster));
        let mut heartbeat = Heartbeat::default();
        self.follow(failover_by_service);
        let of_importers = self.remote_heartbeats.values().filter_map(|remote| remote.limits.get(&self.local_cluster));
        let limited: BTreeSet<_> = of_importers.flat_map(BTreeMap::keys).chain(&self.limited).collect();
        for service in limited {
            let Some(service_failover) = failover_by_service.get(service) else { continue };
            for cluster in service_failover.tier_list.tiers.iter().flat_map(|tier| &tier.clusters) {
                let (Some(limit), name) = (cluster.limit, &cluster.name) else { continue };
                let published = self.last_heartbeat.demand.get(name).and_then(|demand| demand.get(service)).copied();
                let demand = with_hysteresis(published, self.demand_rate(now, service, name));
                heartbeat.demand.entry(name.clone()).or_default().insert(service.clone(), demand);
                heartbeat.limits.entry(name.clone()).or_default().insert(service.clone(), limit);
            }
            let quotas = match service_failover.local_limit {
                Some(limit) => self.quotas_of_local_limit(service, limit, remote_clusters),
                None => self.quotas_of_importer_limits(service),
            };
            if !quotas.is_empty() {
                heartbeat.quotas.insert(service.clone(), quotas);
            }
        }
        self.last_heartbeat.clone_from(&heartbeat);
        heartbeat
    }

    /// Divides a limit that a policy in force here sets on this cluster among all other clusters.
    fn quotas_of_local_limit(
        &self,
        service: &ServiceName,
        limit: f64,
        remote_clusters: &BTreeSet<ClusterName>,
    ) -> BTreeMap<ClusterName, f64> {
        let demands =
            remote_clusters.iter().map(|importer| (importer.clone(), self.remote_demand(service, importer))).collect();
        divide(limit, &demands)
    }

    /// Divides limits that apply only to importers. Each importer gets its part of its own limit.
    fn quotas_of_importer_limits(&self, service: &ServiceName) -> BTreeMap<ClusterName, f64> {
        let limit_in = |heartbeat: &Heartbeat| heartbeat.limits.get(&self.local_cluster)?.get(service).copied();
        let limits: Vec<_> = self
            .remote_heartbeats
            .iter()
            .filter_map(|(importer, heartbeat)| Some((importer, limit_in(heartbeat)?)))
            .collect();
        let demands =
            limits.iter().map(|(importer, _)| ((*importer).clone(), self.remote_demand(service, importer))).collect();
        let quota =
            |(importer, limit): (&ClusterName, f64)| Some((importer.clone(), *divide(limit, &demands).get(importer)?));
        limits.into_iter().filter_map(quota).collect()
    }

    /// Returns the requests a second that another cluster would send to a service here.
    fn remote_demand(&self, service: &ServiceName, importer: &ClusterName) -> f64 {
        let heartbeat = self.remote_heartbeats.get(importer);
        let demand = heartbeat.and_then(|heartbeat| heartbeat.demand.get(&self.local_cluster)?.get(service));
        demand.copied().unwrap_or_default()
    }

    /// Returns this cluster's quota in requests a second; `None` without a limit. It is the quota that the limited
    /// cluster publishes, or an equal part of the limit before there is one, and never more than the limit.
    #[must_use]
    pub fn local_quota(&self, service: &ServiceName, member: &ClusterDecision, remote_count: usize) -> Option<f64> {
        let limit = member.cluster.limit?;
        let heartbeat = self.remote_heartbeats.get(&member.cluster.name);
        let published = heartbeat.and_then(|heartbeat| heartbeat.quotas.get(service)?.get(&self.local_cluster));
        Some(published.map_or(limit / remote_count.max(1) as f64, |quota| quota.min(limit)))
    }

    /// Returns a tier as proxies receive it.
    pub fn tier_resource(
        &mut self,
        service: &ServiceName,
        tier: &TierDecision,
        inputs: &DecisionInputs<'_>,
    ) -> model::FailoverTier {
        let clusters = tier.clusters.iter().map(|decision| model::FailoverCluster {
            name: decision.cluster.name.clone(),
            weight: f64::from(decision.cluster.weight) * decision.share,
            proxy_quotas: self.divide_among_proxies(service, decision, inputs),
        });
        let share = (tier.share * 1000.0).round() / 1000.0;
        model::FailoverTier { name: tier.name.clone(), share, clusters: clusters.collect() }
    }

    /// Divides the local quota among the connected proxies by their demand. A proxy that connects later uses the
    /// default.
    fn divide_among_proxies(
        &mut self,
        service: &ServiceName,
        decision: &ClusterDecision,
        inputs: &DecisionInputs<'_>,
    ) -> Option<model::ProxyQuotas> {
        let local_quota = self.local_quota(service, decision, inputs.health.len())?;
        let key = (service.clone(), decision.cluster.name.clone());
        let reported = self.demand_by_proxy.get(&key);
        let with_demand = |proxy: &String| {
            let demand = reported.and_then(|proxies| proxies.get(proxy));
            (proxy.clone(), demand.map_or(0.0, |(demand, _)| demand.rate(inputs.at.now)))
        };
        let demands: BTreeMap<String, f64> = inputs.proxies.iter().map(with_demand).collect();
        let quotas = self.proxy_quotas.entry(key).or_default();
        *quotas = quotas_with_hysteresis(quotas, divide(local_quota, &demands));
        Some(model::ProxyQuotas { default: local_quota / (quotas.len() + 1) as f64, per_proxy: quotas.clone() })
    }
}

fn has_limit(failover: &ServiceFailover) -> bool {
    let mut clusters = failover.tier_list.tiers.iter().flat_map(|tier| &tier.clusters);
    failover.local_limit.is_some() || clusters.any(|cluster| cluster.limit.is_some())
}

#[cfg(test)]
mod tests;
