//! The priorities of a service or subset for requests, with the state that its traffic policy needs.

use std::{
    collections::HashMap,
    sync::{Arc, OnceLock, Weak, atomic::AtomicU64},
};

use isthmus_mesh::{
    hash::fnv1a,
    model::{Algorithm, Endpoint, TrafficPolicy},
    name::HostScope,
    request::{
        hash_table::HashTable,
        priority::{Parts, Priority, PriorityList},
    },
};

use crate::upstream::{circuit_breaker::CircuitBreaker, cluster::UpstreamCluster};

/// The priorities of a request, with the upstream cluster of each. Priorities of one cluster share it.
pub(crate) struct Priorities {
    pub(crate) list: PriorityList,
    pub(super) upstream_clusters: Vec<Arc<UpstreamCluster>>,
    /// One for each priority. Empty if the algorithm needs none.
    pub(crate) balancers: Vec<Arc<Balancer>>,
    /// One for each priority. Empty if no remote cluster has a split.
    pub(crate) parts: Vec<Parts>,
}

impl Priorities {
    pub(crate) fn get(&self, index: usize) -> Option<(&Priority, &Arc<UpstreamCluster>)> {
        Some((self.list.priorities().get(index)?, self.upstream_clusters.get(index)?))
    }
}

/// The state of the algorithm that picks among the endpoints of a priority.
#[derive(Default)]
pub(crate) struct Balancer {
    /// The number of the next request.
    pub(crate) turn: AtomicU64,
    /// The first request that needs it builds it.
    pub(crate) table: OnceLock<HashTable>,
}

/// The priorities of a service or of a subset, by the scope of the host name that a client used.
pub(crate) struct ServicePriorities {
    pub(super) clusterset: Priorities,
    pub(super) local_cluster: Priorities,
    /// Those of the ports that have a policy of their own.
    pub(super) ports: Vec<(u16, ServicePriorities)>,
    /// The limits of the ports that have any.
    pub(super) breakers: Vec<(u16, Arc<CircuitBreaker>)>,
}

impl ServicePriorities {
    pub(crate) fn for_scope(&self, scope: HostScope) -> &Priorities {
        match scope {
            HostScope::ClusterSet => &self.clusterset,
            HostScope::Cluster => &self.local_cluster,
        }
    }

    pub(crate) fn for_port(&self, port: u16) -> &Self {
        self.ports.iter().find(|(own, _)| *own == port).map_or(self, |(_, priorities)| priorities)
    }

    pub(crate) fn breaker(&self, port: u16) -> Option<&CircuitBreaker> {
        self.breakers.iter().find(|(own, _)| *own == port).map(|(_, breaker)| &**breaker)
    }
}

/// The balancers and limits of a service that are in use. The next snapshot takes over those that stay the same.
#[derive(Default)]
pub(super) struct PolicyState {
    /// By a hash of the algorithm and the endpoints.
    balancers: HashMap<u64, Weak<Balancer>>,
    /// By subset and port.
    breakers: HashMap<(String, u16), Weak<CircuitBreaker>>,
}

impl PolicyState {
    pub(super) fn remove_unused(&mut self) {
        self.balancers.retain(|_, balancer| balancer.strong_count() > 0);
        self.breakers.retain(|_, breaker| breaker.strong_count() > 0);
    }

    pub(super) fn balancer(
        &mut self,
        algorithm: &Algorithm,
        priority: &Priority,
        all: &[Endpoint],
    ) -> Option<Arc<Balancer>> {
        if !matches!(algorithm, Algorithm::RoundRobin | Algorithm::Hash(_)) {
            return None;
        }
        let kind = format!("{algorithm:?} {} {:?}", priority.scope, priority.selector);
        let endpoints = priority.endpoints.iter().filter_map(|index| all.get(*index));
        let bytes = endpoints.flat_map(|endpoint| endpoint.id.as_str().bytes().chain(endpoint.weight.to_be_bytes()));
        let known = self.balancers.entry(fnv1a(kind.bytes().chain(bytes))).or_default();
        let balancer = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&balancer);
        Some(balancer)
    }

    pub(super) fn breaker(&mut self, subset: &str, port: u16, policy: &TrafficPolicy) -> Option<Arc<CircuitBreaker>> {
        let budget = policy.retry_budget;
        let settings = policy.connection_pool.as_deref().cloned().or_else(|| budget.map(|_| Default::default()))?;
        let known = self.breakers.entry((subset.to_owned(), port)).or_default();
        let same = known.upgrade().filter(|known| *known.settings == settings && known.budget == budget);
        let breaker = same.unwrap_or_else(|| Arc::new(CircuitBreaker::new(settings, budget)));
        *known = Arc::downgrade(&breaker);
        Some(breaker)
    }
}
