//! Runs the compilers of objects that are not for one service, such as Gateways. A compiler runs again when such an object
//! changes, or a service or the workloads that it has read.

use std::{cell::RefCell, collections::BTreeSet, sync::Arc};

use isthmus_core::{
    model::{HttpRoute, Resource, StreamRoute, WeightedDestination},
    name::ServiceName,
};

use super::{
    Finding, Inputs, LocalCluster, Workload, destination_rules, filters,
    finding::Kind,
    gateway_api::{self, status::Statuses},
    ingress, kubernetes_ingress,
    local_objects::{LocalObjects, Located},
    references::{self, Services},
    route_list::Routes,
    service::CompiledService,
    sidecar,
    virtual_service::delegate,
};

const COMPILERS: [fn(&SharedSources<'_>, &mut SharedOutput); 7] = [
    ingress::compile,
    kubernetes_ingress::compile,
    gateway_api::compile,
    sidecar::compile,
    destination_rules::secrets::compile,
    filters::compile,
    delegate::report_unused,
];

/// What a compiler reads. Services and their objects must be read through the methods, which note that.
pub(super) struct SharedSources<'a> {
    pub(super) local_cluster: &'a LocalCluster,
    pub(super) objects: &'a LocalObjects,
    workloads: &'a [Arc<Workload>],
    services: &'a Services,
    read: RefCell<Read>,
}

/// What a compiler produces.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedOutput {
    pub(super) resources: Vec<Resource>,
    pub(super) findings: Vec<Finding>,
    pub(super) gateway_statuses: Option<Arc<Statuses>>,
}

/// What has changed since the last compilation.
pub(super) struct Outdated<'a> {
    pub(super) shared: bool,
    /// The namespaces in which workloads changed.
    pub(super) workloads: &'a BTreeSet<String>,
    pub(super) services: &'a BTreeSet<ServiceName>,
}

#[derive(Clone, Debug, Default)]
struct Read {
    workloads: bool,
    services: BTreeSet<ServiceName>,
    namespaces: BTreeSet<String>,
}

/// The last run of a compiler.
#[derive(Clone, Debug, Default)]
struct Run {
    read: Read,
    keys: BTreeSet<String>,
    /// Without its resources.
    output: SharedOutput,
}

/// The last runs of all compilers.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedObjects {
    local_cluster: Option<LocalCluster>,
    runs: [Run; COMPILERS.len()],
}

impl<'a> SharedSources<'a> {
    pub(super) fn workloads(&self) -> &'a [Arc<Workload>] {
        self.read.borrow_mut().workloads = true;
        self.workloads
    }

    pub(super) fn service(&self, name: &ServiceName) -> Option<&'a CompiledService> {
        self.read.borrow_mut().services.insert(name.clone());
        self.services.get(name).map(AsRef::as_ref)
    }

    pub(super) fn objects_of(&self, name: &ServiceName) -> &'a [Located] {
        self.read.borrow_mut().services.insert(name.clone());
        self.objects.of_service(name)
    }

    pub(super) fn services_in(&self, namespace: &str) -> impl Iterator<Item = &'a CompiledService> {
        self.read.borrow_mut().namespaces.insert(namespace.to_owned());
        self.services.iter().filter(move |(name, _)| name.namespace() == namespace).map(|(_, service)| &**service)
    }

    pub(super) fn check_destination(&self, to: &WeightedDestination) -> Result<(), (Kind, String)> {
        self.read.borrow_mut().services.insert(to.service.clone());
        references::check_destination(to, self.services, None)
    }

    /// Checks the destinations of routes, as [`Routes::resolve`] does.
    pub(super) fn resolve(
        &self,
        routes: &Routes,
        caller: Option<&str>,
        findings: &mut Vec<Finding>,
    ) -> (Vec<HttpRoute>, Vec<StreamRoute>) {
        self.read.borrow_mut().services.extend(routes.services().cloned());
        routes.resolve(self.services, caller, findings)
    }
}

impl Read {
    fn is_outdated(&self, outdated: &Outdated<'_>) -> bool {
        let was_read = |name: &ServiceName| self.services.contains(name) || self.namespaces.contains(name.namespace());
        outdated.shared || !outdated.workloads.is_empty() && self.workloads || outdated.services.iter().any(was_read)
    }
}

impl SharedObjects {
    /// Returns the resources of the compilers that had to run, and the keys of those that they no longer produce.
    pub(super) fn update(
        &mut self,
        inputs: &Inputs<'_>,
        objects: &LocalObjects,
        services: &Services,
        outdated: &Outdated<'_>,
    ) -> (Vec<Resource>, Vec<String>) {
        let Inputs { local_cluster, workloads, .. } = *inputs;
        let has_new_settings = self.local_cluster.as_ref() != Some(local_cluster);
        if has_new_settings {
            self.local_cluster = Some(local_cluster.clone());
        }
        let (mut resources, mut removed) = (vec![], vec![]);
        for (run, compile) in self.runs.iter_mut().zip(COMPILERS) {
            if !has_new_settings && !run.read.is_outdated(outdated) {
                continue;
            }
            let sources = SharedSources { local_cluster, objects, workloads, services, read: RefCell::default() };
            let mut output = SharedOutput::default();
            compile(&sources, &mut output);
            let keys = output.resources.iter().map(Resource::key).collect();
            removed.extend(run.keys.difference(&keys).cloned());
            resources.extend(std::mem::take(&mut output.resources));
            *run = Run { read: sources.read.into_inner(), keys, output };
        }
        // Two compilers may produce the same resource, such as a certificate.
        removed.retain(|key| self.runs.iter().all(|run| !run.keys.contains(key)));
        (resources, removed)
    }

    pub(super) fn gateway_statuses(&self) -> Arc<Statuses> {
        self.runs.iter().find_map(|run| run.output.gateway_statuses.clone()).unwrap_or_default()
    }

    pub(super) fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.runs.iter().flat_map(|run| &run.output.findings)
    }
}
