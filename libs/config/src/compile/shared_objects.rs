//! Runs the compilers of objects that are not for one service. Each Gateway, route and Ingress is compiled by itself. The
//! other kinds have one compiler for all their objects. Such a unit runs again when something changes that it has read.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_mesh::{
    model::{Resource, internal::InboundPools},
    telemetry::MeshConfig,
};

use super::{
    Finding, LocalCluster, ambient_namespaces,
    attachments::{Attachments, count_down},
    client_secrets,
    compiled::{self, Resources},
    filters,
    gateway_api::{
        listener_sets,
        status::{SharedStatuses, StatusMap},
    },
    ingress::{
        self, Conflicts, ServerHosts,
        kubernetes_ingress::{self, IngressIndex},
    },
    inputs::{dependencies::Dependency, named::ObjectId},
    misplaced,
    script_references::Reference,
    service::compiled_service::MissingService,
    shared_sources::{Outdated, Read, SharedOutput, SharedSources},
    sidecar, unused_delegates,
};

const COMPILERS: [fn(&SharedSources<'_>, &mut SharedOutput); 8] = [
    ingress::compile_settings,
    misplaced::gateway_selectors::report_selectors,
    sidecar::compile,
    client_secrets::compile,
    filters::compile,
    misplaced::report,
    ambient_namespaces::report,
    unused_delegates::report_unused,
];

/// What is compiled as a whole. Units run in this order, because a Gateway reads what its routes have attached.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Unit {
    /// The compiler at this position of [`COMPILERS`].
    Compiler(usize),
    Route(ObjectId),
    /// A Gateway, a GatewayClass, a ListenerSet or a BackendTLSPolicy.
    Gateway(ObjectId),
    /// One of many Ingresses. `None` stands for all Ingresses while there are few.
    Ingress(Option<ObjectId>),
}

impl Unit {
    fn of(id: &ObjectId) -> Option<Self> {
        if id.kind == "VirtualService" || id.kind.ends_with("Route") {
            return Some(Self::Route(id.clone()));
        }
        if id.kind == "Ingress" {
            return Some(Self::Ingress(Some(id.clone())));
        }
        (id.kind.starts_with("Gateway") || matches!(id.kind, "ListenerSet" | "BackendTLSPolicy"))
            .then(|| Self::Gateway(id.clone()))
    }
}

/// What the last run of a unit has read and produced.
#[derive(Clone, Debug, Default)]
struct Run {
    read: Read,
    resource_keys: Vec<String>,
    status_keys: Vec<String>,
    gateways: Vec<ObjectId>,
    missing_destinations: Vec<MissingService>,
    script_references: Vec<Reference>,
    inbound_pools: Option<Arc<BTreeMap<String, InboundPools>>>,
}

/// The last runs of all units.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedObjects {
    local_cluster: Option<LocalCluster>,
    mesh_config: Option<MeshConfig>,
    runs: BTreeMap<Unit, Run>,
    readers: BTreeSet<(Dependency, Unit)>,
    /// How often each resource is produced. Several units may need the same certificate.
    producers: BTreeMap<String, usize>,
    /// Only units with findings are in it.
    findings: BTreeMap<Unit, Vec<Finding>>,
    statuses: StatusMap,
    attachments: Attachments,
    conflicts: Conflicts,
    server_hosts: ServerHosts,
    ingresses: IngressIndex,
}

impl SharedObjects {
    /// Brings the resources of the outdated units up to date. Returns the number of these units.
    pub(super) fn update(
        &mut self,
        sources: &SharedSources<'_>,
        outdated: &Outdated<'_>,
        resources: &mut Resources,
    ) -> usize {
        let has_new_config = self.mesh_config.as_ref() != Some(sources.mesh_config());
        let mut due = self.outdated_units(outdated);
        let mut changed = self.server_hosts.update(sources.objects.named(), outdated.named);
        changed.extend(self.ingresses.update(sources.objects, outdated.named));
        changed.extend(listener_sets::changed_parents(sources.objects.named(), outdated.named));
        for dependency in changed {
            due.extend(self.readers_of(dependency).cloned());
        }
        if self.local_cluster.as_ref() != Some(sources.local_cluster) {
            self.local_cluster = Some(sources.local_cluster.clone());
            due.extend((0..COMPILERS.len()).map(Unit::Compiler));
            due.insert(Unit::Ingress(None));
        }
        if has_new_config {
            self.mesh_config = Some(sources.mesh_config().clone());
            due.extend(self.runs.keys().cloned());
        }
        let count = self.run(due, sources, resources);
        let overruled =
            self.conflicts.update(sources.objects.named(), outdated.named, sources.own_gateways(), has_new_config);
        // An overruled listener still makes its claim, so this second round changes no conflict.
        count + self.run(overruled.into_iter().map(Unit::Gateway).collect(), sources, resources)
    }

    /// Runs some units, and those that they outdate. Returns their number.
    fn run(&mut self, mut due: BTreeSet<Unit>, sources: &SharedSources<'_>, resources: &mut Resources) -> usize {
        let mut count = 0;
        while let Some(unit) = due.pop_first() {
            let output = self.compile(&unit, sources);
            self.record(unit, output, sources.take_read(), resources);
            due.extend(std::mem::take(&mut self.attachments.outdated_gateways).into_iter().map(Unit::Gateway));
            for service in std::mem::take(&mut self.attachments.outdated_services) {
                due.extend(self.readers_of(Dependency::Callers(service)).cloned());
            }
            count += 1;
        }
        count
    }

    fn outdated_units(&self, outdated: &Outdated<'_>) -> BTreeSet<Unit> {
        let mut changed = BTreeSet::from_iter(outdated.shared.then_some(Dependency::Shared));
        for id in outdated.named.changed.keys() {
            changed.extend([
                Dependency::Object(id.clone()),
                Dependency::Kind(id.kind, Arc::clone(&id.namespace)),
                Dependency::AllOfKind(id.kind),
            ]);
        }
        changed.extend(outdated.selectors.iter().cloned().map(Dependency::Selectors));
        for name in outdated.services {
            changed.extend([Dependency::Service(name.clone()), Dependency::Services(name.namespace().into())]);
        }
        let mut due: BTreeSet<_> = changed.into_iter().flat_map(|one| self.readers_of(one)).cloned().collect();
        due.extend(outdated.named.changed.keys().filter_map(Unit::of));
        let has_read = |unit: &&Unit| self.runs.get(*unit).is_some_and(|run| run.read.has_read_any(outdated.workloads));
        for namespace in outdated.workloads.0.keys() {
            due.extend(self.readers_of(Dependency::Workloads(namespace.as_str().into())).filter(has_read).cloned());
        }
        // Only findings have the positions of objects.
        if outdated.named.has_moves {
            due.extend(self.findings.keys().cloned());
        }
        due
    }

    fn readers_of(&self, dependency: Dependency) -> impl Iterator<Item = &Unit> {
        let from = self.readers.range((dependency.clone(), Unit::Compiler(0))..);
        from.take_while(move |(read, _)| *read == dependency).map(|(_, unit)| unit)
    }

    /// Returns `None` if the object of the unit is gone.
    fn compile(&self, unit: &Unit, sources: &SharedSources<'_>) -> Option<SharedOutput> {
        let mut output = SharedOutput::default();
        let named = sources.objects.named();
        match unit {
            Unit::Compiler(position) => {
                let compile = COMPILERS.get(*position).copied()?;
                sources.reader.note(Dependency::Shared);
                compile(sources, &mut output);
            }
            Unit::Route(id) => ingress::compile_route(sources, named.get(id)?, &self.server_hosts, &mut output),
            Unit::Gateway(id) => {
                let overruled = self.conflicts.overruled(id);
                ingress::compile_gateway(sources, named.get(id)?, &self.attachments, overruled, &mut output);
            }
            Unit::Ingress(Some(id)) if named.get(id).is_none() => return None,
            Unit::Ingress(id) => kubernetes_ingress::compile(sources, &self.ingresses, id.as_ref(), &mut output),
        }
        Some(output)
    }

    /// Replaces what the previous run of a unit has produced.
    fn record(&mut self, unit: Unit, output: Option<SharedOutput>, read: Read, resources: &mut Resources) {
        let exists = output.is_some();
        let output = output.unwrap_or_default();
        let old = self.runs.remove(&unit).unwrap_or_default();
        let new = Run {
            read,
            resource_keys: output.resources.iter().map(Resource::key).collect(),
            status_keys: output.statuses.iter().map(|(key, _)| key.clone()).collect(),
            gateways: output.attachments.iter().map(|attachment| attachment.gateway.clone()).collect(),
            missing_destinations: output.missing_destinations,
            script_references: output.script_references,
            inbound_pools: Some(output.inbound_pools).filter(|pools| !pools.is_empty()).map(Arc::new),
        };
        if old.read.dependencies != new.read.dependencies {
            for dependency in old.read.dependencies {
                self.readers.remove(&(dependency, unit.clone()));
            }
            self.readers.extend(new.read.dependencies.iter().map(|dependency| (dependency.clone(), unit.clone())));
        }
        self.replace_resources(old.resource_keys, output.resources, resources);
        for key in old.status_keys.iter().filter(|key| !new.status_keys.contains(key)) {
            self.statuses.remove(key);
        }
        for (key, status) in output.statuses {
            if self.statuses.get(&key) != Some(&status) {
                self.statuses.insert(key, status);
            }
        }
        if let Unit::Route(id) = &unit {
            let kept: BTreeSet<_> = new.gateways.iter().collect();
            for gateway in old.gateways.iter().filter(|gateway| !kept.contains(gateway)) {
                self.attachments.set(gateway, id, None, resources);
            }
            for (gateway, attachment) in new.gateways.iter().zip(output.attachments) {
                self.attachments.set(gateway, id, Some(attachment), resources);
            }
        }
        if let Unit::Gateway(id) = &unit {
            self.conflicts.set_listeners(id, output.shared_listeners);
        }
        self.findings.remove(&unit);
        if !output.findings.is_empty() {
            self.findings.insert(unit.clone(), output.findings);
        }
        if exists {
            self.runs.insert(unit, new);
        }
    }

    fn replace_resources(&mut self, old_keys: Vec<String>, new: Vec<Resource>, resources: &mut Resources) {
        for resource in new {
            *self.producers.entry(resource.key()).or_default() += 1;
            compiled::put(resources, resource);
        }
        for key in old_keys {
            count_down(&mut self.producers, key.clone());
            if !self.producers.contains_key(&key) {
                resources.remove(key.as_str());
            }
        }
    }

    pub(super) fn gateway_statuses(&self) -> Arc<SharedStatuses> {
        Arc::new(self.statuses.clone().into())
    }

    pub(super) fn script_references(&self) -> Vec<&Reference> {
        self.runs.range(..Unit::Compiler(COMPILERS.len())).flat_map(|(_, run)| &run.script_references).collect()
    }

    pub(super) fn missing_destinations(&self) -> impl Iterator<Item = &MissingService> {
        self.runs.values().flat_map(|run| &run.missing_destinations)
    }

    pub(super) fn inbound_pools(&self) -> Option<&Arc<BTreeMap<String, InboundPools>>> {
        self.runs.range(..Unit::Compiler(COMPILERS.len())).find_map(|(_, run)| run.inbound_pools.as_ref())
    }

    pub(super) fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.findings.values().flatten().chain(self.conflicts.findings())
    }
}
