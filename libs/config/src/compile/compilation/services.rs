//! Compiles the outdated services, and replaces their resources and statements in the result.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_mesh::{
    changed_keys::changed_keys,
    model::{ALL_CALLERS, Endpoints, Resource, Splits, TerminatingEndpoints, UnmeshedEndpoints, caller_routing_key},
    name::ServiceName,
    service_address,
    statement::{Content, export_key},
};

use super::Compilation;
use crate::compile::{
    Inputs,
    context::Context,
    draft::Draft,
    finding_list::Origin,
    service::{
        Addresses, Outputs, Sources,
        clusterset::{self, ClusterSet},
        compiled_service::CompiledService,
    },
    splits::Splitter,
};

impl Compilation {
    pub(super) fn compile_services(
        &mut self,
        inputs: &Inputs<'_>,
        context: &Context,
        outdated: &mut BTreeSet<ServiceName>,
    ) {
        let (objects, workloads, remotes) =
            (std::mem::take(&mut self.objects), std::mem::take(&mut self.workloads), std::mem::take(&mut self.remotes));
        let entries = std::mem::take(&mut self.entries);
        let waypoints = std::mem::take(&mut self.waypoints);
        let sources = Sources {
            inputs,
            context,
            objects: &objects,
            workloads: &workloads,
            entries: &entries,
            remotes: &remotes,
            waypoints: &waypoints,
        };
        let mut drafts = BTreeMap::<ServiceName, Option<Box<Draft>>>::new();
        let (mut names_changed, mut clusterset) = (false, vec![]);
        for name in outdated.iter().cloned() {
            let draft = sources.draft(&name);
            let is_imported = remotes.is_imported(&name, context.importer());
            let is_in_clusterset = is_imported || draft.as_ref().is_some_and(|draft| draft.exported.is_some());
            let known = self.services.get(&name);
            clusterset.push((name.clone(), is_in_clusterset));
            let exists = draft.is_some() || is_imported;
            names_changed |= known.is_some() != exists;
            if exists {
                drafts.insert(name, draft.map(Box::new));
            } else {
                self.remove_service(&name);
            }
        }
        let moved = self.clusterset_ips.update(clusterset);
        for name in moved.into_iter().chain(self.assign_indexes(inputs, &drafts, names_changed)) {
            drafts.entry(name).or_insert_with_key(|name| sources.draft(name).map(Box::new));
        }
        outdated.extend(drafts.keys().cloned());
        self.compiled_services = drafts.len();
        for (name, draft) in drafts {
            let index = self.compiled.address_indexes.assigned.get(&name).copied();
            let addresses = Addresses { index, clusterset_ip: self.clusterset_ips.get(&name) };
            let (service, outputs) = CompiledService::new(&name, draft.map(|draft| *draft), sources, addresses);
            self.replace_service(name, service, outputs);
        }
        self.resolve_references(outdated);
        self.waypoints = waypoints;
        (self.objects, self.workloads, self.entries, self.remotes) = (objects, workloads, entries, remotes);
    }

    /// Assigns the address indexes. Returns the services whose index changed.
    fn assign_indexes(
        &mut self,
        inputs: &Inputs<'_>,
        drafts: &BTreeMap<ServiceName, Option<Box<Draft>>>,
        names_changed: bool,
    ) -> Vec<ServiceName> {
        let (previous, now_ms) = (inputs.address_indexes, inputs.now_ms);
        let is_reuse_due = previous.next_reuse_ms().is_some_and(|at| at <= now_ms);
        if !names_changed && !is_reuse_due && *previous == self.compiled.address_indexes {
            return vec![];
        }
        let exists = |name: &&ServiceName| self.services.contains_key(*name) || drafts.contains_key(*name);
        // New services are among the drafts. Others get an index only when one becomes free, which is rare.
        let count = if is_reuse_due { self.services.len() } else { service_address::INDEXES.count() };
        let first = self.services.keys().take(count);
        let names = first.chain(drafts.keys()).chain(previous.assigned.keys().filter(exists)).collect();
        let indexes = previous.assign(&names, now_ms);
        let changed = changed_keys(&self.compiled.address_indexes.assigned, &indexes.assigned, u16::eq);
        // A service that is gone may have kept its index.
        let changed = changed.into_iter().filter(exists).cloned().collect();
        self.compiled.address_indexes = indexes;
        changed
    }

    fn replace_service(&mut self, name: ServiceName, mut service: CompiledService, outputs: Outputs) {
        let Outputs { endpoints, unmeshed, failover, transit_exclusion, clusterset, rollout } = outputs;
        match rollout {
            Some(rollout) if self.compiled.rollouts.get(&name).is_some_and(|known| **known == rollout) => {}
            Some(rollout) => drop(self.compiled.rollouts.insert(name.clone(), Arc::new(rollout))),
            None => drop(self.compiled.rollouts.remove(&name)),
        }
        match transit_exclusion.filter(|_| !service.is_external()) {
            Some(exclusion) => self.put_resource(Resource::TransitExclusion(exclusion)),
            None => self.remove_resources(&["transit"], &name),
        }
        match TerminatingEndpoints::among(&name, endpoints.local.iter().chain(&unmeshed)) {
            Some(terminating) => self.put_resource(Resource::TerminatingEndpoints(terminating)),
            None => self.remove_resources(&["terminating"], &name),
        }
        if unmeshed.is_empty() {
            self.remove_resource(&format!("unmeshed/{name}"));
        } else {
            let unmeshed = UnmeshedEndpoints { service: name.clone(), endpoints: unmeshed };
            self.put_resource(Resource::UnmeshedEndpoints(unmeshed));
        }
        if service.is_external() {
            self.remove_resources(&["service", "endpoints"], &name);
            self.compiled.failover.remove(&name);
        } else {
            self.remove_resource(&format!("external/{name}"));
            self.put_endpoints(endpoints, service.is_only_imported);
            if self.compiled.failover.get(&name) != Some(&failover) {
                self.compiled.failover.insert(name.clone(), failover);
            }
        }
        self.replace_clusterset(&name, clusterset, service.is_only_imported);
        self.services.get(&name).inspect(|previous| self.index.remove(&name, previous));
        self.index.insert(&name, &service);
        // The routings of callers stay until the references are resolved.
        service.callers = self.services.get(&name).map(|previous| previous.callers.clone()).unwrap_or_default();
        let keys = service.content_keys.clone();
        let Some(previous) = self.services.insert(name, Box::new(service)) else { return };
        previous.content_keys.iter().filter(|key| !keys.contains(key)).for_each(|key| self.remove_content(key));
    }

    /// Nearly all services of a large mesh are only imported, and nothing but the feed reads their resources.
    fn put_service_resource(&mut self, resource: Resource, is_only_imported: bool) {
        if is_only_imported {
            self.compiled.resources.set_packed(resource.key().into(), resource);
        } else {
            self.put_resource(resource);
        }
    }

    /// A service that runs in all clusters of a large mesh has mostly remote endpoints, and most readers want the local ones.
    fn put_endpoints(&mut self, endpoints: Endpoints, is_only_imported: bool) {
        let Endpoints { service, local, remote } = &endpoints;
        if !is_only_imported && remote.len() <= local.len() {
            return self.put_resource(Resource::Endpoints(endpoints));
        }
        let without_remote = || Endpoints { service: service.clone(), local: local.clone(), remote: BTreeMap::new() };
        let abridged = (!local.is_empty()).then(without_remote).map(Resource::Endpoints);
        let resource = Resource::Endpoints(endpoints);
        self.compiled.resources.set_abridged(resource.key().into(), resource, abridged);
    }

    fn replace_clusterset(&mut self, name: &ServiceName, set: ClusterSet, is_only_imported: bool) {
        let keys: Vec<_> = set.resources.iter().map(Resource::key).collect();
        let possible = clusterset::RESOURCE_KINDS.iter().map(|kind| format!("{kind}/{name}"));
        possible.filter(|key| !keys.contains(key)).for_each(|key| self.remove_resource(&key));
        set.resources.into_iter().for_each(|resource| self.put_service_resource(resource, is_only_imported));
        set.contents.into_iter().for_each(|content| self.put_content(content));
        match set.import {
            Some(import) if is_only_imported => self.compiled.imports.set_packed(name.clone(), import),
            import => self.compiled.imports.set(name.clone(), import),
        }
    }

    fn remove_service(&mut self, name: &ServiceName) {
        let Some(service) = self.services.remove(name) else { return };
        self.index.remove(name, &service);
        self.findings.set(Origin::Service(name.clone()), []);
        self.compiled.failover.remove(name);
        self.compiled.rollouts.remove(name);
        self.replace_clusterset(name, ClusterSet::default(), false);
        service.content_keys.iter().for_each(|key| self.remove_content(key));
        self.remove_resources(
            &["service", "endpoints", "unmeshed", "terminating", "external", "transit", "split"],
            name,
        );
        service.callers.iter().for_each(|namespace| self.remove_resource(&caller_routing_key(namespace, name)));
    }

    /// Resolves the routes of the services that changed, and the routes that lead to them.
    fn resolve_references(&mut self, changed: &BTreeSet<ServiceName>) {
        let referrers = changed.iter().flat_map(|name| self.index.referrers(name));
        for name in changed.iter().chain(referrers).cloned().collect::<BTreeSet<_>>() {
            let Some(compiled) = self.services.get(&name) else { continue };
            let mut findings = vec![];
            let mut missing = vec![];
            let (service, callers) = compiled.resolve(&self.services, &mut findings, &mut missing);
            // Only a complete routing can have a destination that is marked as a part.
            let general = callers.iter().find(|routing| routing.namespace == ALL_CALLERS);
            let splitter = Splitter {
                service: compiled,
                routing: general.and_then(|general| general.complete.as_deref()),
                services: &self.services,
                resources: &self.compiled.resources,
            };
            let local = splitter.splits(&mut findings);
            let splits = Splits { service: name.clone(), local, remote: compiled.remote_splits.clone() };
            let resource = compiled.resource(service);
            let namespaces: BTreeSet<_> = callers.iter().map(|routing| routing.namespace.clone()).collect();
            let Some(compiled) = self.services.get_mut(&name) else { continue };
            let previous = std::mem::replace(&mut compiled.callers, namespaces.clone());
            compiled.route_findings = findings;
            compiled.missing_destinations = missing;
            let is_only_imported = compiled.is_only_imported;
            self.findings.set(Origin::Service(name.clone()), compiled.findings());
            previous.difference(&namespaces).for_each(|gone| self.remove_resource(&caller_routing_key(gone, &name)));
            self.put_service_resource(resource, is_only_imported);
            callers.into_iter().for_each(|routing| self.put_resource(Resource::CallerRouting(routing)));
            self.replace_splits(splits);
        }
    }

    /// Puts the local splits of a service into its export, and those of all clusters into the feed.
    fn replace_splits(&mut self, mut splits: Splits) {
        if let Some(Content::Export(export)) =
            self.compiled.contents.get(&export_key(&splits.service)).map(AsRef::as_ref)
            && export.details.as_ref().is_some_and(|details| details.splits != splits.local)
        {
            let mut export = export.clone();
            export.details.iter_mut().for_each(|details| details.splits.clone_from(&splits.local));
            self.put_content(Content::Export(export));
        }
        // Local proxies follow the routes, and gateways have the endpoints already.
        splits.local.iter_mut().flat_map(|split| &mut split.parts).for_each(|part| part.zones.clear());
        if splits.local.is_empty() && splits.remote.is_empty() {
            self.remove_resource(&Splits::key(&splits.service));
        } else {
            self.put_resource(Resource::Splits(splits));
        }
    }
}
