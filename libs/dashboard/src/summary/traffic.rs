//! The requests of a cluster's clients within one window. A flow is those of one caller to one service in one cluster.
//! Beyond a limit, flows lose their caller and then their service, so that sums stay right whatever the load.

mod exchanges;
mod internal;
mod statuses;

use std::cmp::Reverse;

use isthmus_mesh::failover::window::LATENCY_BUCKETS;
use prost::Message;

use self::exchanges::add_histogram;
pub use self::{
    exchanges::Exchanges,
    statuses::{StatusCode, Statuses},
};
use super::{
    declines::{Declines, MAX_ENTRIES, NAME_BUDGET},
    deviation::Deviations,
    incident::{Incident, MAX_INCIDENTS},
    part::{Content, InvalidSummary, OTHER, require},
    status::MAX_CLUSTERS,
};
use crate::by_name::SeededMap;

/// The number of flows with their caller. As many again keep their service.
const MAX_FLOWS: usize = 2000;
/// The length of a namespace and a service account.
const MAX_NAME: usize = 63 + 1 + 253;

/// Requests and TCP connections. Counts of different proxies and clusters add up.
#[derive(Clone, PartialEq, Message)]
pub struct Counts {
    /// Requests in the buckets of [`isthmus_mesh::failover::window::LATENCY_BOUNDS_MS`].
    #[prost(uint64, repeated, tag = "1")]
    pub latency: Vec<u64>,
    /// TCP connections.
    #[prost(uint64, tag = "2")]
    pub connections: u64,
    /// Those of both that failed.
    #[prost(uint64, tag = "3")]
    pub failed: u64,
    /// Further ones that no cluster could take.
    #[prost(uint64, tag = "4")]
    pub refused: u64,
    /// Those of `failed` that got no answer in time. Releases up to 0.3 ignore this and the following fields, and send none.
    #[prost(uint64, tag = "5")]
    pub unanswered: u64,
    /// The requests that came to this cluster because another cluster had declined them.
    #[prost(uint64, tag = "6")]
    pub spilled: u64,
    /// What the endpoints of this cluster declined. A decline is not a request.
    #[prost(message, repeated, tag = "7")]
    pub declines: Vec<Declines>,
    /// The attempts that began in the window. Each retry counts.
    #[prost(uint64, tag = "8")]
    pub attempts_started: u64,
    /// The attempts that were answered, declined or given up in the window.
    #[prost(uint64, tag = "9")]
    pub attempts_ended: u64,
}

impl Counts {
    fn add(&mut self, more: &Self, name_budget: &mut usize) {
        add_histogram(&mut self.latency, &more.latency);
        self.connections = self.connections.saturating_add(more.connections);
        self.failed = self.failed.saturating_add(more.failed);
        self.refused = self.refused.saturating_add(more.refused);
        self.unanswered = self.unanswered.saturating_add(more.unanswered);
        self.spilled = self.spilled.saturating_add(more.spilled);
        self.attempts_started = self.attempts_started.saturating_add(more.attempts_started);
        self.attempts_ended = self.attempts_ended.saturating_add(more.attempts_ended);
        more.declines.iter().for_each(|declines| declines.add_to(&mut self.declines, name_budget));
    }

    /// Returns the number of requests and connections, with the refused ones.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.latency.iter().chain([&self.connections]).fold(self.refused, |sum, count| sum.saturating_add(*count))
    }
}

/// The requests of a flow that were turned down without a failure. Releases up to 0.4 neither send nor read them.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Rejections {
    /// Requests and connections that the server's proxy has denied.
    #[prost(uint64, tag = "1")]
    pub denied: u64,
    /// Other requests that got a 4xx, or an equivalent gRPC status.
    #[prost(uint64, tag = "2")]
    pub rejected: u64,
    /// Spilled requests that the cluster has sent back. They are not among the requests of the flow.
    #[prost(uint64, tag = "3")]
    pub sent_back: u64,
    /// Those of the refused requests and connections that were over a limit of the caller's own circuit breaker. Releases
    /// up to 0.5 neither send nor read it.
    #[prost(uint64, tag = "4")]
    pub overflowed: u64,
}

impl Rejections {
    fn add(&mut self, more: Self) {
        self.denied = self.denied.saturating_add(more.denied);
        self.rejected = self.rejected.saturating_add(more.rejected);
        self.sent_back = self.sent_back.saturating_add(more.sent_back);
        self.overflowed = self.overflowed.saturating_add(more.overflowed);
    }
}

/// The names of a flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlowKey<'a> {
    /// The client's service, or its `namespace/service account`.
    pub caller: &'a str,
    /// The service that it calls.
    pub service: &'a str,
    /// The cluster that served it; empty for requests that the caller's proxy has refused or answered.
    pub cluster: &'a str,
}

/// A flow with all that is counted of it.
#[derive(Clone, Copy, Debug)]
pub struct FlowCounts<'a> {
    /// Its names.
    pub key: FlowKey<'a>,
    /// Its requests and connections.
    pub counts: &'a Counts,
    /// Those that were turned down. A new count belongs here, because [`Counts`] cannot grow.
    pub rejections: Rejections,
    /// What happened on its TCP connections. A flow may have exchanges although [`Counts::total`] is 0.
    pub exchanges: &'a Exchanges,
    /// Its answers by status code.
    pub statuses: &'a Statuses,
}

impl<'a> FlowCounts<'a> {
    /// Returns a flow that has only these counts.
    #[must_use]
    pub fn new(key: FlowKey<'a>, counts: &'a Counts) -> Self {
        Self { key, counts, rejections: Rejections::default(), exchanges: Exchanges::NONE, statuses: Statuses::NONE }
    }

    /// Returns true if more than half of its requests and connections have succeeded.
    pub(crate) fn mostly_succeeds(&self) -> bool {
        self.counts.failed.saturating_add(self.counts.refused).saturating_mul(2) < self.counts.total()
    }
}

/// A flow, with indexes into the names of its window.
#[derive(Clone, PartialEq, Message)]
struct Flow {
    #[prost(uint32, tag = "1")]
    caller: u32,
    #[prost(uint32, tag = "2")]
    service: u32,
    #[prost(uint32, tag = "3")]
    cluster: u32,
    #[prost(message, required, tag = "4")]
    counts: Counts,
    #[prost(message, optional, tag = "5")]
    rejections: Option<Rejections>,
    // These two are boxed because most flows have neither.
    #[prost(message, optional, boxed, tag = "6")]
    exchanges: Option<Box<Exchanges>>,
    #[prost(message, optional, boxed, tag = "7")]
    statuses: Option<Box<Statuses>>,
}

/// The flows of a window that has ended.
#[derive(Clone, PartialEq, Message)]
pub struct Traffic {
    #[prost(uint64, tag = "1")]
    window_ms: u64,
    #[prost(string, repeated, tag = "2")]
    names: Vec<String>,
    #[prost(message, repeated, tag = "3")]
    flows: Vec<Flow>,
    /// Releases up to 0.4 neither send nor read them.
    #[prost(message, repeated, tag = "4")]
    pub(crate) incidents: Vec<Incident>,
    /// `None` from releases up to 0.5, which do not read them either.
    #[prost(message, optional, tag = "5")]
    pub(crate) deviations: Option<Deviations>,
}

impl Traffic {
    /// Returns the factor that turns a count into a rate.
    pub(crate) fn per_second(&self) -> f64 {
        1000.0 / self.window_ms.max(1000) as f64
    }

    /// Calls `visit` with each service and serving cluster, and with those of their flows that are `wanted`. A service has
    /// several callers, so this saves most lookups by name.
    pub(crate) fn each_destination<'a>(
        &'a self,
        wanted: impl Fn(&FlowCounts<'a>) -> bool,
        mut visit: impl FnMut(&'a str, &'a str, &[FlowCounts<'a>]),
    ) {
        let destination = |flow: &Flow| (flow.service, flow.cluster);
        let mut flows: Vec<_> = self.flows.iter().collect();
        flows.sort_by_key(|flow| destination(flow));
        let mut named = vec![];
        for group in flows.chunk_by(|one, other| destination(one) == destination(other)) {
            named.clear();
            named.extend(group.iter().filter_map(|flow| self.with_names(flow)).filter(&wanted));
            if let Some(first) = named.first() {
                visit(first.key.service, first.key.cluster, &named);
            }
        }
    }

    fn with_names<'a>(&'a self, flow: &'a Flow) -> Option<FlowCounts<'a>> {
        let name = |index: u32| self.names.get(index as usize).map(String::as_str);
        Some(FlowCounts {
            key: FlowKey { caller: name(flow.caller)?, service: name(flow.service)?, cluster: name(flow.cluster)? },
            counts: &flow.counts,
            rejections: flow.rejections.unwrap_or_default(),
            exchanges: flow.exchanges.as_deref().unwrap_or(Exchanges::NONE),
            statuses: flow.statuses.as_deref().unwrap_or(Statuses::NONE),
        })
    }
}

impl Content for Traffic {
    const MAX_SIZE: usize = 88 << 10;

    fn to_bytes(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, InvalidSummary> {
        let mut traffic = Self::decode(bytes)?;
        let is_name = |name: &String| name.len() <= MAX_NAME && name.bytes().all(|byte| byte.is_ascii_graphic());
        require(traffic.flows.len() <= 2 * MAX_FLOWS + MAX_CLUSTERS, "the number of flows")?;
        require(traffic.names.len() <= 3 * traffic.flows.len() && traffic.names.iter().all(is_name), "a flow's name")?;
        require(traffic.flows.iter().all(|flow| flow.counts.latency.len() <= LATENCY_BUCKETS), "a histogram")?;
        let mut exchanges = traffic.flows.iter().filter_map(|flow| flow.exchanges.as_deref());
        require(exchanges.all(|exchanges| exchanges.latency.len() <= LATENCY_BUCKETS), "a histogram of exchanges")?;
        traffic.flows.iter_mut().filter_map(|flow| flow.statuses.as_deref_mut()).for_each(Statuses::keep_valid);
        let are_valid = |all: &[Declines]| all.len() <= MAX_ENTRIES && all.iter().all(Declines::has_valid_names);
        require(traffic.flows.iter().all(|flow| are_valid(&flow.counts.declines)), "a list of declines")?;
        // A later release may have a higher limit.
        traffic.incidents.truncate(MAX_INCIDENTS);
        require(traffic.incidents.iter().flat_map(Incident::names).all(is_name), "a name in an incident")?;
        traffic.deviations.iter_mut().for_each(|deviations| deviations.keep_valid(is_name));
        Ok(traffic)
    }

    fn shrink(&mut self) {
        let mut flows: Vec<_> = self.each_flow().collect();
        flows.sort_by_key(|FlowCounts { counts, exchanges, .. }| {
            let is_troubled = !counts.declines.is_empty() || exchanges.abandoned > 0 || exchanges.waiting > 0;
            Reverse((counts.failed.max(counts.refused), is_troubled, counts.total().max(exchanges.begun)))
        });
        let mut table = FlowTable { limit: flows.len() / 3, ..FlowTable::default() };
        // The incidents are the last to go.
        let kept = if table.limit == 0 { self.incidents.len() / 2 } else { self.incidents.len() };
        for flow in flows {
            table.record(flow, || true);
        }
        let incidents = self.incidents.drain(..kept).collect();
        let mut deviations = self.deviations.take();
        // Both are halved alike once no flows are left. Before that, only a long list of deviations gives way.
        if let Some(Deviations { list }) = &mut deviations {
            list.truncate((list.len() / 2).max(if table.limit == 0 { 0 } else { MAX_INCIDENTS }));
        }
        *self = Self { incidents, deviations, ..table.finish(self.window_ms) };
    }
}

/// Sums up the flows of the current window.
#[derive(Debug)]
pub struct FlowTable {
    limit: usize,
    /// The bytes that are left for the names in declines.
    name_budget: usize,
    traffic: Traffic,
    name_indexes: SeededMap<String, u32>,
    flow_indexes: SeededMap<[u32; 3], usize>,
}

impl Default for FlowTable {
    fn default() -> Self {
        let (traffic, name_indexes, flow_indexes) = Default::default();
        Self { limit: MAX_FLOWS, name_budget: NAME_BUDGET, traffic, name_indexes, flow_indexes }
    }
}

impl FlowTable {
    /// Ends the window, which has lasted this long.
    #[must_use]
    pub fn finish(self, window_ms: u64) -> Traffic {
        Traffic { window_ms, ..self.traffic }
    }

    fn within_limit<'a>(&self, key: FlowKey<'a>) -> FlowKey<'a> {
        let without_caller = FlowKey { caller: OTHER, ..key };
        match self.traffic.flows.len() {
            flows if flows < self.limit => key,
            flows if flows < 2 * self.limit || self.find(without_caller).is_some() => without_caller,
            _ => FlowKey { service: OTHER, ..without_caller },
        }
    }

    fn find(&self, key: FlowKey<'_>) -> Option<usize> {
        let index = |name| self.name_indexes.get(name).copied();
        self.flow_indexes.get(&[index(key.caller)?, index(key.service)?, index(key.cluster)?]).copied()
    }

    fn find_or_insert(&mut self, key: FlowKey<'_>) -> usize {
        let Traffic { names, flows, .. } = &mut self.traffic;
        let [caller, service, cluster] = [key.caller, key.service, key.cluster].map(|name| {
            self.name_indexes.get(name).copied().unwrap_or_else(|| {
                let index = names.len() as u32;
                names.push(name.to_owned());
                self.name_indexes.insert(name.to_owned(), index);
                index
            })
        });
        *self.flow_indexes.entry([caller, service, cluster]).or_insert_with(|| {
            flows.push(Flow { caller, service, cluster, ..Flow::default() });
            flows.len() - 1
        })
    }
}
