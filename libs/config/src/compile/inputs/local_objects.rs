//! The local objects, by the service that each is for. An update reads only the objects that changed.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
};

use isthmus_mesh::{
    changed_keys::{changed_keys, changed_positions},
    model::HostDefinition,
    name::ServiceName,
    persistent_map::PersistentMap,
};

use super::{
    accepted_losses::AcceptedLosses,
    delegations::{self, Delegation},
    global, hosts,
    located::Located,
    named::{NamedChanges, NamedObjects},
    rollouts,
    service_selectors::{SelectedLabel, ServiceSelectors},
    unsupported,
};
use crate::{
    compile::{
        Files,
        finding::{Finding, Kind},
    },
    resource::{Body, Object, gateway_api::Spec, istio::waypoint::USE_LABEL},
};

/// The security policies of a namespace, by file and position.
pub(crate) type NamespacePolicies = ByPosition<Located>;

/// The objects of the kind Service by their name, in the order of their files.
pub(crate) type ServiceObjects = PersistentMap<ServiceName, Arc<[Arc<Object>]>>;

/// The services and the named objects that a new version of the files concerns.
#[derive(Default)]
pub(crate) struct Changes {
    pub(crate) changed: BTreeSet<ServiceName>,
    /// Those whose objects are the same, but at other positions.
    pub(crate) moved: Vec<ServiceName>,
    pub(crate) named: NamedChanges,
    pub(crate) selectors: BTreeSet<SelectedLabel>,
}

/// Something of each object, by its file and its position there.
type ByPosition<T> = BTreeMap<(Arc<str>, usize), T>;

/// A DestinationRule, with the field and the name of each of its regions.
type RuleRegions = (Located, BTreeSet<(String, String)>);

/// All local objects.
#[derive(Clone, Debug, Default)]
pub(crate) struct LocalObjects {
    files: Arc<Files>,
    by_service: BTreeMap<ServiceName, Vec<Located>>,
    /// A part of `by_service`, for readers that keep a version.
    service_objects: ServiceObjects,
    selectors: ServiceSelectors,
    /// Objects that are not for one service.
    named: NamedObjects,
    /// Those of them that compilers go through, such as Namespaces and FailoverPolicies.
    shared: ByPosition<Located>,
    /// Counts the changes of `shared`.
    shared_version: u64,
    /// The VirtualServices and DestinationRules with wildcard hosts.
    wildcards: Arc<Vec<Located>>,
    /// The VirtualServices without hosts, by `namespace/name`.
    delegates: Arc<BTreeMap<String, Located>>,
    /// The rules whose delegates are beyond the limit of their namespace.
    oversized_delegations: Arc<BTreeSet<Delegation>>,
    /// The Gateways of the Gateway API, by `namespace/name`.
    gateways: BTreeMap<String, Located>,
    /// The security policies by namespace. A change gives the namespace a new allocation, if a reader holds the old one.
    policies: BTreeMap<String, Arc<NamespacePolicies>>,
    /// The routes of the Gateway API, by `namespace/name` of each ServiceEntry that they are attached to.
    entry_routes: BTreeMap<String, Vec<Located>>,
    /// The ServiceEntries by `namespace/name`, as policies and routes refer to them.
    service_entries: BTreeMap<String, ByPosition<Located>>,
    /// The Services and ServiceEntries that have a label for a waypoint, by file and position.
    naming_waypoints: ByPosition<Located>,
    /// The DestinationRules that name regions.
    naming_regions: ByPosition<RuleRegions>,
    /// The Canaries and Rollouts by namespace, and then by file and position.
    rollouts: BTreeMap<String, ByPosition<Arc<Object>>>,
    accepted_losses: AcceptedLosses,
    /// Errors of objects that do not depend on others, by file and position.
    findings: ByPosition<Vec<Finding>>,
}

impl LocalObjects {
    /// Takes over a new version of all files.
    pub(crate) fn update(&mut self, files: &Arc<Files>) -> Changes {
        if Arc::ptr_eq(&self.files, files) {
            return Changes::default();
        }
        let previous = std::mem::replace(&mut self.files, Arc::clone(files));
        let (mut before, mut shared_changed) = (BTreeMap::new(), false);
        let mut changed_rollouts = vec![];
        for (file, _) in files.changes_since(&previous, Arc::ptr_eq) {
            let name: Arc<str> = file.as_str().into();
            let objects = |files: &Files| files.get(file).cloned().unwrap_or_default();
            let shared_before: Vec<_> = self.shared_in(&name).cloned().collect();
            for (index, old, new) in changed_positions(&objects(&previous), &objects(files)) {
                let locate = |object| Located { file: Arc::clone(&name), index, object: Arc::clone(object) };
                // The status of a route depends on its parent.
                shared_changed |= old.into_iter().chain(new).any(|one| self.attached_to(&locate(one)).next().is_some());
                changed_rollouts.extend(old.into_iter().chain(new).filter(|one| rollouts::of(one).is_some()).cloned());
                if let Some(old) = old {
                    self.remove(&locate(old), &mut before);
                }
                if let Some(new) = new {
                    self.insert(locate(new), &mut before);
                }
            }
            shared_changed |= self.shared_in(&name).ne(&shared_before);
        }
        let mut changes = Changes {
            named: self.named.take_changes(),
            selectors: self.selectors.take_changes(),
            ..Changes::default()
        };
        if shared_changed {
            self.index_shared();
            changes.changed = self.index_entry_routes();
        }
        // A Rollout need not name the services that it concerns, so all are looked at, and only once.
        let mut by_namespace = BTreeMap::<_, Vec<_>>::new();
        for object in &changed_rollouts {
            by_namespace.entry(object.metadata.namespace.as_str()).or_default().extend(rollouts::of(object));
        }
        if !by_namespace.is_empty() {
            for (name, objects) in &self.by_service {
                let mut changed = by_namespace.get(name.namespace()).into_iter().flatten();
                if changed.any(|rollout| rollouts::concerns(rollout, name, objects)) {
                    changes.changed.insert(name.clone());
                }
            }
        }
        for (name, before) in before {
            self.index_service_objects(&name);
            let now = self.of_service(&name);
            if now.len() != before.len() || !now.iter().zip(&before).all(|(now, before)| now.has_same_content(before)) {
                changes.changed.insert(name);
            } else if now != before && !changes.changed.contains(&name) {
                changes.moved.push(name);
            }
        }
        changes
    }

    fn index_service_objects(&mut self, name: &ServiceName) {
        let objects = self.of_service(name).iter().map(|located| &located.object);
        let services: Arc<[_]> = objects.filter(|object| matches!(object.body, Body::Service(_))).cloned().collect();
        if services.is_empty() {
            self.service_objects.remove(name);
        } else {
            self.service_objects.insert(name.clone(), services);
        }
    }

    fn shared_in(&self, file: &Arc<str>) -> impl Iterator<Item = &Located> {
        self.shared.range((Arc::clone(file), 0)..(Arc::clone(file), usize::MAX)).map(|(_, located)| located)
    }

    fn index_shared(&mut self) {
        self.shared_version += 1;
        let wildcards = self.shared().filter(|located| hosts::wildcard_suffixes(&located.object).next().is_some());
        self.wildcards = Arc::new(wildcards.cloned().collect());
        let is_delegate = |one: &&Located| matches!(&one.object.body, Body::VirtualService(spec) if spec.is_delegate());
        let by_name = |one: &Located| (one.qualified_name(), one.clone());
        self.delegates = Arc::new(self.shared().filter(is_delegate).map(by_name).collect());
        let find = |name: &str| self.delegates.get(name).map(|located| &*located.object);
        self.oversized_delegations = Arc::new(delegations::oversized(self.shared().map(|one| &*one.object), find));
        let is_gateway = |one: &&Located| matches!(one.object.body, Body::GatewayApi(Spec::Gateway(_)));
        self.gateways = self.shared().filter(is_gateway).map(by_name).collect();
    }

    /// Returns the hosts of the ServiceEntries whose routes or policies have changed.
    fn index_entry_routes(&mut self) -> BTreeSet<ServiceName> {
        let mut routes = BTreeMap::<_, Vec<_>>::new();
        for located in self.shared() {
            for entry in super::attached::entries_of(&located.object) {
                routes.entry(entry).or_default().push(located.clone());
            }
        }
        let previous = std::mem::replace(&mut self.entry_routes, routes);
        let entries = changed_keys(&previous, &self.entry_routes, Vec::eq).into_iter();
        let entries = entries.flat_map(|name| self.service_entries_named(name));
        entries.flat_map(|entry| hosts::services_of(&entry.object)).flatten().collect()
    }

    /// Removes an object. `before` gets the earlier objects of each service that it concerns.
    fn remove(&mut self, located: &Located, before: &mut BTreeMap<ServiceName, Vec<Located>>) {
        let Located { file, index, object } = located;
        let place = (Arc::clone(file), *index);
        self.findings.remove(&place);
        self.accepted_losses.remove(located);
        self.shared.remove(&place);
        self.selectors.set(located, false);
        if hosts::is_shared(object) {
            self.named.remove(located);
        }
        self.naming_waypoints.remove(&place);
        self.naming_regions.remove(&place);
        if let Entry::Occupied(mut entries) = self.service_entries.entry(located.qualified_name()) {
            entries.get_mut().remove(&place);
            if entries.get().is_empty() {
                entries.remove();
            }
        }
        if let Some(rollouts) = self.rollouts.get_mut(located.namespace()) {
            rollouts.remove(&place);
            if rollouts.is_empty() {
                self.rollouts.remove(located.namespace());
            }
        }
        if let Some(policy) = located.as_policy()
            && let Some(policies) = self.policies.get_mut(policy.namespace())
        {
            Arc::make_mut(policies).remove(&place);
            if policies.is_empty() {
                self.policies.remove(policy.namespace());
            }
        }
        for service in hosts::services_of(object).into_iter().flatten() {
            let Some(objects) = self.by_service.get_mut(&service) else { continue };
            before.entry(service.clone()).or_insert_with(|| objects.clone());
            if let Ok(position) = objects.binary_search_by_key(&(file, *index), |one| (&one.file, one.index)) {
                objects.remove(position);
            }
            if objects.is_empty() {
                self.by_service.remove(&service);
            }
        }
    }

    fn insert(&mut self, located: Located, before: &mut BTreeMap<ServiceName, Vec<Located>>) {
        let (object, place) = (&located.object, (Arc::clone(&located.file), located.index));
        let mut findings = global::check_object(&located);
        findings.extend(located.ignored_fields().chain(unsupported::check(&located)));
        findings.extend(self.accepted_losses.insert(&located).err());
        findings.extend(located.denial());
        let services = hosts::services_of(object);
        let has_effect = hosts::is_shared(object) || services.iter().any(Result::is_ok);
        let kind = if has_effect { Kind::Invalid } else { Kind::FullyInvalid };
        for service in services {
            match service {
                Ok(service) => {
                    let objects = self.by_service.entry(service.clone()).or_default();
                    before.entry(service).or_insert_with(|| objects.clone());
                    let position =
                        objects.partition_point(|one| (&one.file, one.index) < (&located.file, located.index));
                    objects.insert(position, located.clone());
                }
                Err((field, reason)) => findings.push(located.finding(kind, field, reason)),
            }
        }
        if matches!(object.body, Body::Service(_) | Body::ServiceEntry(_))
            && object.metadata.labels.contains_key(USE_LABEL)
        {
            self.naming_waypoints.insert(place.clone(), located.clone());
        }
        if let Body::DestinationRule(rule) = &object.body {
            let regions = rule.named_regions();
            if !regions.is_empty() {
                self.naming_regions.insert(place.clone(), (located.clone(), regions));
            }
        }
        if rollouts::of(object).is_some() {
            self.rollouts.entry(located.namespace().into()).or_default().insert(place.clone(), Arc::clone(object));
        }
        if hosts::is_shared(object) {
            self.named.insert(&located);
        }
        self.selectors.set(&located, true);
        if let Some(policy) = located.as_policy() {
            Arc::make_mut(self.policies.entry(policy.namespace().into()).or_default()).insert(place.clone(), policy);
        }
        let index = match object.body {
            Body::ServiceEntry(_) => Some(self.service_entries.entry(located.qualified_name()).or_default()),
            _ => (hosts::is_shared(object) && !hosts::is_read_by_name(object)).then_some(&mut self.shared),
        };
        if let Some(index) = index {
            index.insert(place.clone(), located);
        }
        if !findings.is_empty() {
            self.findings.insert(place, findings);
        }
    }

    /// Returns the version of the files that the indexes describe.
    pub(crate) fn files(&self) -> &Arc<Files> {
        &self.files
    }

    /// Returns the Services and ServiceEntries that have a label for a waypoint.
    pub(crate) fn naming_waypoints(&self) -> impl Iterator<Item = &Located> {
        self.naming_waypoints.values()
    }

    pub(crate) fn naming_regions(&self) -> impl Iterator<Item = &RuleRegions> {
        self.naming_regions.values()
    }

    pub(crate) fn services_and_entries(&self) -> impl Iterator<Item = &Located> {
        let services = self.by_service.values().flatten().filter(|one| matches!(one.object.body, Body::Service(_)));
        services.chain(self.service_entries.values().flat_map(BTreeMap::values))
    }

    /// Returns the objects for a service, in the order of their files.
    pub(crate) fn of_service(&self, name: &ServiceName) -> &[Located] {
        self.by_service.get(name).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn service_objects(&self) -> &ServiceObjects {
        &self.service_objects
    }

    pub(crate) fn accepted_losses(&self) -> &AcceptedLosses {
        &self.accepted_losses
    }

    pub(crate) fn selectors(&self) -> &ServiceSelectors {
        &self.selectors
    }

    pub(crate) fn named(&self) -> &NamedObjects {
        &self.named
    }

    /// Returns the objects that are not for one service, except those of [`hosts::is_read_by_name`].
    pub(crate) fn shared(&self) -> impl Iterator<Item = &Located> {
        self.shared.values()
    }

    /// Returns the Canaries and Rollouts of a namespace.
    pub(crate) fn rollouts_in(&self, namespace: &str) -> impl Iterator<Item = &Arc<Object>> + use<'_> {
        self.rollouts.get(namespace).into_iter().flat_map(BTreeMap::values)
    }

    pub(crate) fn policies(&self) -> &BTreeMap<String, Arc<NamespacePolicies>> {
        &self.policies
    }

    /// Returns the ServiceEntries with this `namespace/name`. Only files can have more than one.
    pub(crate) fn service_entries_named(&self, name: &str) -> impl Iterator<Item = &Located> + use<'_> {
        self.service_entries.get(name).into_iter().flat_map(BTreeMap::values)
    }

    /// Returns the routes and policies that are attached to an object, if it is a ServiceEntry.
    pub(crate) fn attached_to(&self, located: &Located) -> impl Iterator<Item = &Located> + use<'_> {
        let is_entry = matches!(located.object.body, Body::ServiceEntry(_));
        is_entry.then(|| self.entry_routes.get(&located.qualified_name())).flatten().into_iter().flatten()
    }

    pub(crate) fn shared_version(&self) -> u64 {
        self.shared_version
    }

    pub(crate) fn wildcards(&self) -> &Arc<Vec<Located>> {
        &self.wildcards
    }

    pub(crate) fn delegates(&self) -> &Arc<BTreeMap<String, Located>> {
        &self.delegates
    }

    pub(crate) fn oversized_delegations(&self) -> &Arc<BTreeSet<Delegation>> {
        &self.oversized_delegations
    }

    /// Returns the Gateways of the Gateway API, by `namespace/name`.
    pub(crate) fn gateways(&self) -> &BTreeMap<String, Located> {
        &self.gateways
    }

    /// Returns the objects that are for a service by a wildcard host, each with the length of that host.
    pub(crate) fn wildcards_for(
        &self,
        service: &ServiceName,
        definitions: &[HostDefinition],
    ) -> impl Iterator<Item = (usize, &Located)> {
        let names = if self.wildcards.is_empty() { vec![] } else { hosts::names(service, definitions) };
        self.wildcards.iter().filter_map(move |located| {
            let matches = |suffix: &&str| names.iter().any(|name| name.ends_with(&suffix.to_ascii_lowercase()));
            Some((hosts::wildcard_suffixes(&located.object).filter(matches).map(str::len).max()?, located))
        })
    }

    pub(crate) fn services(&self) -> impl Iterator<Item = &ServiceName> {
        self.by_service.keys()
    }

    pub(crate) fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.findings.values().flatten()
    }
}
