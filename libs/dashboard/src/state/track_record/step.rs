//! The flows of all clusters in one step, by service.

use std::collections::BTreeMap;

use isthmus_mesh::hash::fnv1a;

use crate::{
    by_name::SeededMap,
    state::rates::Rate,
    summary::{FlowCounts, Traffic},
};

/// Everything is remembered for this time.
pub(crate) const WEEK_MS: u64 = 7 * 24 * 3_600_000;
/// Requests of which a larger part fails prove nothing.
pub(crate) const TOLERATED_FAILURES: f64 = 0.05;

pub(super) fn is_recent(at_ms: u64, now_ms: u64) -> bool {
    now_ms.saturating_sub(at_ms) < WEEK_MS
}

/// What a step needs to know of each service in each cluster.
pub(crate) trait Sites {
    /// Returns true if the clients in a cluster have a route for the service.
    fn has_route(&self, service: &str, cluster: &str) -> bool;
    /// Returns a digest of a cluster's configuration for the service; 0 if the cluster tells none.
    fn configuration(&self, service: &str, cluster: &str) -> u32;
    /// Returns `None` if the cluster does not tell enough to notice a change.
    fn pods(&self, service: &str, cluster: &str) -> Option<Pods>;
}

/// The pods of a service in one cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pods {
    /// It changes with their versions, and with the configuration that applies to them.
    pub(crate) revision: u64,
    pub(crate) ready: u32,
}

#[derive(Default)]
pub(crate) struct Step<'a> {
    pub(super) services: SeededMap<&'a str, ServiceStep<'a>>,
}

#[derive(Default)]
pub(super) struct ServiceStep<'a> {
    pub(super) rate: Rate,
    pub(super) demand: Vec<Demand<'a>>,
    pub(super) servers: BTreeMap<&'a str, Served<'a>>,
}

/// The requests of one flow.
pub(super) struct Demand<'a> {
    /// The cluster of the caller.
    pub(super) from: &'a str,
    pub(super) caller: &'a str,
    /// Failed requests are left out, because the retries of an outage are no load to plan for.
    pub(super) rps: f64,
}

/// What one cluster has served.
pub(super) struct Served<'a> {
    pub(super) pods: Pods,
    pub(super) rate: Rate,
    /// By the cluster of the callers.
    pub(super) clients: BTreeMap<&'a str, Requests>,
}

#[derive(Default)]
pub(super) struct Requests {
    pub(super) configuration: u32,
    pub(super) all: u64,
    pub(super) failed: u64,
    /// Those that were denied, got a 4xx, were shed, or had to be retried.
    pub(super) rejected: u64,
    /// The digests of the callers' names.
    pub(super) callers: Vec<u32>,
}

impl<'a> Step<'a> {
    /// Adds the requests of the clients in one cluster.
    pub(crate) fn add_traffic(&mut self, from: &'a str, traffic: &'a Traffic, sites: &impl Sites) {
        let has_requests = |flow: &FlowCounts<'_>| flow.counts.attempts_ended > 0 || flow.counts.total() > 0;
        let per_second = traffic.per_second();
        traffic.each_destination(has_requests, |name, cluster, flows| {
            if !sites.has_route(name, from) {
                return;
            }
            let service = self.services.entry(name).or_default();
            let rate = Rate::of_flows(flows, per_second);
            service.rate.add(&rate);
            service.demand.extend(flows.iter().map(|FlowCounts { key, counts, .. }| {
                let served = counts.total().saturating_sub(counts.failed).saturating_sub(counts.refused);
                Demand { from, caller: key.caller, rps: served as f64 * per_second }
            }));
            let Some(pods) = sites.pods(name, cluster) else { return };
            let new = || Served { pods, rate: Rate::default(), clients: BTreeMap::new() };
            let served = service.servers.entry(cluster).or_insert_with(new);
            served.rate.add(&rate);
            let requests = served.clients.entry(from).or_default();
            requests.configuration = sites.configuration(name, from);
            flows.iter().for_each(|flow| requests.add(flow));
        });
    }
}

impl Requests {
    fn add(&mut self, FlowCounts { key, counts, rejections, .. }: &FlowCounts<'_>) {
        // An attempt that was shed or retried may have succeeded elsewhere, but these pods have not served it.
        let repeated = counts.attempts_ended.saturating_sub(counts.total());
        let rejected = [rejections.denied, rejections.rejected, repeated].into_iter();
        self.all = self.all.saturating_add(counts.total()).saturating_add(repeated);
        self.failed = self.failed.saturating_add(counts.failed);
        self.rejected = rejected.fold(self.rejected, u64::saturating_add);
        self.callers.push(caller_digest(key.caller));
    }
}

pub(super) fn caller_digest(caller: &str) -> u32 {
    fnv1a(caller.bytes()) as u32
}
