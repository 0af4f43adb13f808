//! What the states of a workload's services are built from, and what they keep from one snapshot to the next.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use isthmus_mesh::{
    model::{Endpoint, RemoteCluster, Service},
    name::{ClusterName, EndpointId, HostScope, Locality, ServiceName},
    request::{route::RouteTable, spill::Experience},
};
use isthmus_runtime::config::Common;
use parking_lot::Mutex;

use super::{Addressing, priorities::PolicyState};
use crate::{
    clock::now,
    telemetry::DestinationService,
    upstream::unsent::Unsent,
    upstream::{
        cluster::UpstreamClusters,
        endpoint_stats::{EndpointStats, RemoteEndpoints},
    },
};

/// What the states of all services depend on besides their own resources.
#[derive(Clone)]
pub(super) struct Context {
    /// Tells the states of this workload from those of the others in the process.
    pub(super) workload: u64,
    /// Grows whenever a state may have to be built anew.
    pub(super) version: u64,
    pub(super) common: Arc<Common>,
    /// The sidecar's locality: that of its node, if control knows it, else that of its configuration.
    pub(super) locality: Locality,
    /// The namespace of the workload.
    pub(super) namespace: Arc<str>,
    /// The labels of the pod.
    pub(super) pod_labels: Arc<BTreeMap<String, String>>,
    /// The same labels with the name of the node, which `failoverPriority` may compare.
    pub(super) labels: Arc<BTreeMap<String, String>>,
    pub(super) workers: usize,
    pub(super) addressing: Addressing,
    /// False for the sidecar of a host that gets its connections from the relay of `isthmus run`, so that any address will do.
    pub(super) has_service_listeners: bool,
    pub(super) clusters: Arc<BTreeMap<ClusterName, RemoteCluster>>,
    /// The services that were called lately. All snapshots share it. Building the state of one locks that one alone.
    pub(super) called: Arc<Mutex<BTreeMap<ServiceName, Arc<Mutex<Retained>>>>>,
}

impl Context {
    pub(super) fn new(common: Common, workers: usize) -> Self {
        static NEXT_WORKLOAD: AtomicU64 = AtomicU64::new(0);
        Self {
            workload: NEXT_WORKLOAD.fetch_add(1, Ordering::Relaxed),
            version: Default::default(),
            pod_labels: Arc::default(),
            labels: Arc::default(),
            locality: common.locality.clone(),
            namespace: "".into(),
            common: Arc::new(common),
            workers,
            addressing: Addressing::default(),
            has_service_listeners: true,
            clusters: Default::default(),
            called: Default::default(),
        }
    }

    pub(super) fn called_names(&self) -> Vec<ServiceName> {
        self.called.lock().keys().cloned().collect()
    }

    /// Returns what the snapshots share of a service, which counts as called from now on.
    pub(super) fn retained(&self, name: &ServiceName) -> Arc<Mutex<Retained>> {
        let mut called = self.called.lock();
        Arc::clone(called.entry(name.clone()).or_insert_with(|| Arc::new(Mutex::new(Retained::new(name)))))
    }
}

/// The state of a service that all its snapshots share.
pub(super) struct Retained {
    pub(super) endpoint_stats: HashMap<EndpointId, Arc<EndpointStats>>,
    pub(super) remote_endpoints: Arc<RemoteEndpoints>,
    pub(super) experience: Arc<Mutex<Experience>>,
    pub(super) destination_services: [Arc<DestinationService>; 2],
    pub(super) upstream_clusters: UpstreamClusters,
    pub(super) unsent: Arc<Unsent>,
    pub(super) routes: Arc<RouteTable>,
    pub(super) policy_state: PolicyState,
}

impl Retained {
    fn new(service: &ServiceName) -> Self {
        let (endpoint_stats, remote_endpoints, upstream_clusters, unsent, routes, policy_state) = Default::default();
        let experience = Arc::new(Mutex::new(Experience::new(now())));
        let destination_services = [HostScope::ClusterSet, HostScope::Cluster]
            .map(|scope| Arc::new(DestinationService::service(service, scope)));
        Self {
            endpoint_stats,
            remote_endpoints,
            experience,
            destination_services,
            upstream_clusters,
            unsent,
            routes,
            policy_state,
        }
    }

    /// Returns the indexed routes. While they stay the same, so do their compiled expressions.
    pub(super) fn routes_of(&mut self, service: &Service) -> Arc<RouteTable> {
        if self.routes.routes() != service.routes {
            self.routes = Arc::new(RouteTable::new(service.routes.clone()));
        }
        Arc::clone(&self.routes)
    }

    /// Returns the statistics of an endpoint. They start anew when its address changes.
    pub(super) fn stats_of(&mut self, endpoint: &Endpoint, is_initial: bool) -> Arc<EndpointStats> {
        let upstream = endpoint.upstream();
        let stats = self.endpoint_stats.entry(endpoint.id.clone()).or_default();
        if *stats.upstream != *upstream {
            *stats = Arc::new(EndpointStats::new(&upstream));
        }
        stats.set_zone(&endpoint.locality.zone);
        stats.set_usable(endpoint.state.is_usable(), is_initial);
        Arc::clone(stats)
    }
}
