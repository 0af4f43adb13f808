//! Reads the objects that were written for Istio's waypoints. No waypoint runs: the proxies of the bound workloads
//! enforce its policies, and those of the clients apply its routes.
//!
//! ```text
//! waypoint: Gateways and their policies ─► binding: Services, entries, namespaces ─┬─► security: the stages of workloads
//!                                                                                  └─► guard: calls that nobody would judge
//! ```
//! A binding holds whoever writes the status of the Gateway. Istio's class outlives Istio, and the policies must not wait
//! for its removal.

mod binding;
mod guard;
mod pod_labels;
mod waypoint;

use std::{collections::BTreeMap, sync::Arc};

use isthmus_mesh::{changed_keys::changed_keys, name::ServiceName};

use self::{binding::Binder, guard::Guards, waypoint::Attached};
pub(crate) use self::{
    binding::{Binding, selector_of},
    guard::{are_of_namespace, restrict},
    pod_labels::PodLabels,
    waypoint::{Subject, Waypoint},
};
use super::{
    Files, Finding,
    inputs::{local_objects::LocalObjects, root_namespaces::RootNamespaces},
};
use crate::resource::istio::waypoint::{NAMESPACE_LABEL, USE_LABEL};

/// All waypoints, and what is bound to them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Waypoints {
    /// What the rest was made from.
    source: Option<(Arc<Files>, RootNamespaces)>,
    /// Counts the times that it was made.
    version: u64,
    /// By `namespace/name`.
    all: BTreeMap<String, Arc<Waypoint>>,
    /// The Services and ServiceEntries that are bound, by namespace.
    bound: BTreeMap<String, BTreeMap<Subject, Binding>>,
    /// The waypoint that the label of each namespace gives its pods.
    pod_defaults: BTreeMap<String, Arc<Waypoint>>,
    /// The labels of each Namespace, if there is any waypoint.
    namespaces: BTreeMap<String, BTreeMap<String, String>>,
    guards: BTreeMap<ServiceName, Guards>,
    findings: Vec<Finding>,
}

impl Waypoints {
    /// Follows the objects. Returns the services whose guards have changed.
    pub(crate) fn update(&mut self, objects: &LocalObjects, roots: &RootNamespaces) -> Vec<ServiceName> {
        if self.source.as_ref().is_some_and(|(files, known)| Arc::ptr_eq(files, objects.files()) && known == roots) {
            return vec![];
        }
        let current = Self {
            source: Some((Arc::clone(objects.files()), roots.clone())),
            version: self.version + 1,
            ..Self::read(objects, roots)
        };
        let previous = std::mem::replace(self, current);
        changed_keys(&previous.guards, &self.guards, Guards::eq).into_iter().cloned().collect()
    }

    fn read(objects: &LocalObjects, roots: &RootNamespaces) -> Self {
        let mut findings = vec![];
        let gateways = waypoint::gateways(objects);
        // A mesh without waypoints pays only for the objects that name one.
        let attached = if gateways.is_empty() { Attached::default() } else { Attached::new(objects, roots) };
        let all = waypoint::read_all(&gateways, objects, &attached, &mut findings);
        let binder = Binder::new(objects, &all, &attached);
        let pod_defaults = binder.pod_defaults(&mut findings);
        let bound = binder.services(&mut findings);
        let namespaces = if all.is_empty() { BTreeMap::new() } else { binder.namespace_labels() };
        let guards = guard::collect(bound.values().flat_map(BTreeMap::values), &mut findings);
        Self { all, bound, pod_defaults, namespaces, guards, findings, ..Self::default() }
    }

    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<Waypoint>> {
        self.all.values()
    }

    /// Returns true if the Gateway with this `namespace/name` is a waypoint.
    pub(crate) fn contains(&self, name: &str) -> bool {
        self.all.contains_key(name)
    }

    pub(crate) fn binding(&self, namespace: &str, subject: &Subject) -> Option<&Binding> {
        self.bound.get(namespace)?.get(subject)
    }

    pub(crate) fn bindings_in(&self, namespace: &str) -> impl Iterator<Item = &Binding> + use<'_> {
        self.bound.get(namespace).into_iter().flat_map(BTreeMap::values)
    }

    pub(crate) fn pod_default(&self, namespace: &str) -> Option<&Arc<Waypoint>> {
        self.pod_defaults.get(namespace)
    }

    /// Returns the waypoint of the calls to the address of a pod.
    pub(crate) fn of_pod(&self, namespace: &str, labels: &BTreeMap<String, String>) -> Option<&Arc<Waypoint>> {
        let Some(name) = labels.get(USE_LABEL) else { return self.pod_default(namespace) };
        let home = labels.get(NAMESPACE_LABEL).map_or(namespace, String::as_str);
        self.all.get(&format!("{home}/{name}")).filter(|one| one.is_for_pods && self.admits(one, namespace))
    }

    /// Returns the namespaces in which an object or a default binds something, or that have a waypoint.
    pub(crate) fn namespaces(&self) -> impl Iterator<Item = &str> {
        let of_bindings = self.bound.keys().chain(self.pod_defaults.keys()).map(String::as_str);
        of_bindings.chain(self.all().map(|waypoint| waypoint.located.namespace()))
    }

    /// Returns true if the objects of a namespace may use a waypoint.
    pub(crate) fn admits(&self, waypoint: &Waypoint, namespace: &str) -> bool {
        waypoint.admits(namespace, self.namespaces.get(namespace))
    }

    /// Returns true if policies for a waypoint restrict the calls to a service.
    pub(crate) fn is_guarded(&self, service: &ServiceName) -> bool {
        self.guards.contains_key(service)
    }

    pub(crate) fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter()
    }
}
