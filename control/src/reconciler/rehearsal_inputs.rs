//! Hands the rehearsal of failovers what it judges by. All of it is shared, so this costs the reconciler no copy.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_config::{
    compile::{FailoverByService, Resources},
    readiness::{
        AcceptedLosses, Configuration, Needs,
        internal::{NetworkPolicies, call_digest, with_network_policies, with_tiers_in_force},
    },
};
use isthmus_mesh::{
    model::Resource,
    name::{ClusterName, ServiceName},
    statement::{Consumers, export_key},
};

use super::{Reconciler, compiler::local_service};
use crate::{call_memory::RememberedCalls, remote_clusters::RemoteClusters};

/// The services behind the public hosts that other clusters have too, each with the clusters in which its host leads to it.
pub(crate) type SharedBackends = BTreeMap<ServiceName, BTreeSet<ClusterName>>;

/// The configuration and the remembered calls of the local cluster at one moment.
#[derive(Clone)]
pub(crate) struct RehearsalInputs {
    pub(crate) cluster: ClusterName,
    pub(crate) region: String,
    pub(crate) configuration: Arc<Configuration>,
    pub(crate) resources: Resources,
    pub(crate) failover: FailoverByService,
    pub(crate) accepted: AcceptedLosses,
    pub(crate) calls: Arc<RememberedCalls>,
    pub(crate) remote: Arc<RemoteClusters>,
    /// Only the summaries show them, so the rehearsal fills them in.
    pub(crate) backends: Arc<SharedBackends>,
}

impl RehearsalInputs {
    /// Returns what a rehearsed service needs, by the calls that this cluster remembers.
    pub(crate) fn needs(&self, service: &ServiceName) -> Option<Needs> {
        let is_incomplete = Cell::new(false);
        let mut needs = self.configuration.needs(service, &|caller| {
            is_incomplete.set(is_incomplete.get() || self.calls.is_incomplete(caller));
            self.calls.of_service(caller)
        })?;
        if is_incomplete.get() {
            needs.mark_incomplete();
        }
        let ingresses = self.calls.workloads.iter().filter(|workload| workload.caller.is_ingress);
        let calls = ingresses.flat_map(|ingress| ingress.calls.iter().map(|call| (&ingress.caller, call)));
        let visits = calls.filter(|(_, call)| call.destination.as_ref() == Some(service));
        self.configuration.add_visits(&mut needs, visits);
        Some(needs)
    }

    pub(crate) fn resource(&self, key: &str) -> Option<&Resource> {
        self.resources.get(key).map(AsRef::as_ref)
    }

    /// Returns the services that may fail over: the local exports, and those behind shared public hosts.
    pub(crate) fn rehearsed(&self) -> impl Iterator<Item = &ServiceName> {
        // A packed service is only imported.
        let local = self.resources.slots_with_prefix("service/").filter_map(|(_, slot)| slot.as_plain());
        let exported = local.filter_map(|resource| match &**resource {
            Resource::Service(service) if service.exported.is_some() => Some(&service.name),
            _ => None,
        });
        let backends = self.backends.keys().filter(|name| self.is_known(name) && self.consumers(name).is_none());
        exported.chain(backends)
    }

    /// Returns true if [`Self::rehearsed`] has a service.
    pub(crate) fn is_rehearsed(&self, service: &ServiceName) -> bool {
        self.consumers(service).is_some() || self.backends.contains_key(service) && self.is_known(service)
    }

    fn is_known(&self, service: &ServiceName) -> bool {
        self.resources.contains_key(format!("service/{service}").as_str())
    }

    /// Returns the other clusters that may stand in for a service, or for which this cluster may: those that export it,
    /// and those in which the same public host leads to it.
    pub(crate) fn counterparts<'a>(&'a self, service: &'a ServiceName) -> BTreeSet<&'a ClusterName> {
        self.exporters(service).chain(self.backends.get(service).into_iter().flatten()).collect()
    }

    /// Returns the clusters to which the local cluster exports a service.
    pub(crate) fn consumers(&self, service: &ServiceName) -> Option<&Consumers> {
        local_service(&self.resources, service)?.exported.as_ref()
    }

    /// Returns the other clusters that export a service, to whomever.
    pub(crate) fn exporters<'a>(&'a self, service: &'a ServiceName) -> impl Iterator<Item = &'a ClusterName> {
        let key = export_key(service);
        let exporting = self.remote.contents.iter().filter(move |(_, contents)| contents.contains_key(&key));
        exporting.map(|(cluster, _)| cluster)
    }

    pub(crate) fn region_of(&self, cluster: &ClusterName) -> &str {
        match self.resource(&format!("cluster/{cluster}")) {
            Some(Resource::Cluster(remote)) => &remote.region,
            _ => &self.region,
        }
    }
}

impl Reconciler {
    /// Returns `None` until the other clusters are compiled. Without them, every import would seem to be missing.
    pub(super) fn rehearsal_inputs(&mut self) -> Option<RehearsalInputs> {
        if self.compiled.partial || !self.outputs.has_snapshot() {
            return None;
        }
        let remote = self.federation.remote_clusters.clone()?;
        let failover = self.compiled.failover_by_service.clone();
        let configuration = with_tiers_in_force(self.compiler.configuration()?, failover.clone());
        let policies = self.observed.network_policies.clone().map(|policies| policies as Arc<dyn NetworkPolicies>);
        let configuration = with_network_policies(configuration, policies);
        self.call_store.memory.note_settings(&|caller, call| call_digest(&configuration, caller, call));
        Some(RehearsalInputs {
            cluster: self.settings.cluster.clone(),
            region: self.settings.region.clone(),
            configuration: Arc::new(configuration),
            resources: self.compiled.resources.clone(),
            failover,
            accepted: self.compiler.accepted_losses(),
            calls: self.call_store.memory.view(),
            remote,
            backends: Arc::default(),
        })
    }
}
