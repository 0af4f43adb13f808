//! The state for requests that a rollout's route sends to a part of an exported service, such as its canary.
//!
//! The part stands for the local cluster, and the whole service for all others. So the failover of the whole service
//! chooses the cluster, and the requests count for that service. Another cluster divides them by its own split.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use arc_swap::ArcSwapOption;
use isthmus_mesh::{
    model::{Endpoints, Service, Subset},
    name::ServiceName,
    request::priority::locality::Place,
};

use super::{ServicePriorities, ServiceState, Snapshot, build::PriorityBuilder, exporters::Exporters};

/// A destination that is a part of a service.
#[derive(Clone, Copy)]
pub(crate) struct LocalPart<'a> {
    pub(crate) state: &'a Arc<ServiceState>,
    pub(crate) subset: Option<&'a str>,
    pub(crate) port: u16,
    /// The port of the whole service that leads to it.
    pub(crate) whole_port: u16,
}

/// The service and port by which other clusters know the requests for a part.
#[derive(Clone)]
pub(crate) struct Whole {
    pub(crate) service: ServiceName,
    pub(crate) clusterset_host: Arc<str>,
    pub(crate) port: u16,
    /// The subset and port of the part's own service.
    pub(super) part_subset: Option<String>,
    pub(super) part_port: u16,
}

/// The states of the parts of a service. The first request to a part builds its state.
#[derive(Default)]
pub(super) struct PartStates(ArcSwapOption<Vec<PartState>>);

#[derive(Clone)]
struct PartState {
    /// The state of the part's own service, from which it was built. That may be the state that holds this one.
    source: Weak<ServiceState>,
    subset: Option<String>,
    port: u16,
    whole_port: u16,
    state: Arc<ServiceState>,
}

impl PartStates {
    fn get(&self, part: LocalPart<'_>) -> Option<Arc<ServiceState>> {
        let is_same = |known: &&PartState| {
            known.source.as_ptr() == Arc::as_ptr(part.state)
                && known.subset.as_deref() == part.subset
                && known.port == part.port
                && known.whole_port == part.whole_port
        };
        self.0.load().as_deref()?.iter().find(is_same).map(|known| Arc::clone(&known.state))
    }

    /// Adds a state, and drops those whose part has a newer state.
    fn add(&self, part: LocalPart<'_>, state: &Arc<ServiceState>) {
        let new = PartState {
            source: Arc::downgrade(part.state),
            subset: part.subset.map(String::from),
            port: part.port,
            whole_port: part.whole_port,
            state: Arc::clone(state),
        };
        self.0.rcu(|all| {
            let current = all.as_deref().into_iter().flatten().filter(|known| known.source.strong_count() > 0);
            Some(Arc::new(current.chain([&new]).cloned().collect()))
        });
    }
}

impl Snapshot {
    /// Returns the state for requests to a part of `whole`. It has no subsets, because it has only the part's endpoints.
    /// `None`: the part has to be called by itself.
    pub(crate) fn part_state(&self, whole: &ServiceState, part: LocalPart<'_>) -> Option<Arc<ServiceState>> {
        // Control gives the local cluster no traffic of a Service that selects no pods, however many its parts have.
        if whole.endpoints.local.is_empty() && !part.state.endpoints.local.is_empty() {
            return None;
        }
        if let Some(known) = whole.parts.get(part) {
            return Some(known);
        }
        let state = Arc::new(self.build_part_state(whole, part)?);
        whole.parts.add(part, &state);
        Some(state)
    }

    fn build_part_state(&self, whole: &ServiceState, part: LocalPart<'_>) -> Option<ServiceState> {
        let name = &whole.service.name;
        let own = &**part.state;
        let all = Subset::default();
        let subset = part.subset.map_or(Some(&all), |subset| own.service.subsets.get(subset))?;
        let policy = subset.policy.as_deref().unwrap_or(&own.service.policy);
        let mut endpoints = Endpoints { service: name.clone(), local: vec![], remote: whole.endpoints.remote.clone() };
        let mut endpoint_stats = vec![];
        for (endpoint, stats) in own.endpoints.local.iter().zip(&own.endpoint_stats) {
            let place = Place {
                cluster: self.context.common.cluster.as_str(),
                region: &endpoint.locality.region,
                zone: &endpoint.locality.zone,
                labels: &endpoint.labels,
            };
            if place.has_labels(&subset.labels) {
                endpoints.local.push(endpoint.clone());
                endpoint_stats.push(Arc::clone(stats));
            }
        }
        let entry = self.entry(name)?;
        let retained = self.context.retained(name);
        let priorities = PriorityBuilder {
            context: &self.context,
            service: &whole.service,
            endpoints: &endpoints,
            failover: entry.inputs.failover().as_ref(),
            spill_rules: entry.inputs.spill_rules().as_ref(),
            splits: entry.inputs.splits().as_ref(),
            exporters: Exporters::new(&self.context, &whole.service, entry.summary.import.as_deref()),
            retained: &mut retained.lock(),
            used: vec![],
        }
        .level(&BTreeMap::new(), policy.for_port(part.port), Some(part.whole_port));
        Some(ServiceState {
            service: Service {
                routes: vec![],
                subsets: BTreeMap::new(),
                policy: policy.clone(),
                ..own.service.clone()
            },
            routes: Arc::default(),
            source_labels: Arc::clone(&own.source_labels),
            is_alias: false,
            host_rules: None,
            endpoints,
            endpoint_stats,
            remote_endpoints: Arc::clone(&whole.remote_endpoints),
            experience: Arc::clone(&whole.experience),
            destination_services: own.destination_services.clone(),
            upstream_clusters: whole.upstream_clusters.clone(),
            unsent: Arc::clone(&whole.unsent),
            decision: whole.decision,
            all_endpoints: ServicePriorities { breakers: own.priorities(part.subset)?.breakers.clone(), ..priorities },
            subsets: BTreeMap::new(),
            remote_only_ports: vec![],
            udp: None,
            pods: None,
            pinned: None,
            parts: PartStates::default(),
            whole: Some(Box::new(Whole {
                service: name.clone(),
                clusterset_host: name.clusterset_host().into(),
                port: part.whole_port,
                part_subset: part.subset.map(String::from),
                part_port: part.port,
            })),
        })
    }
}
