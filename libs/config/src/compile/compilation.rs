//! Compiles inputs on top of the previous compilation: only the services whose inputs changed are compiled again.

mod internal;
mod services;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_mesh::{
    changed_keys::{changed_keys, is_same},
    clusterset_ip,
    failover_policy::Constraints,
    model::Resource,
    name::{ClusterName, Locality, ServiceName},
    statement::{Content, annex::InheritedPolicy},
};

use super::{
    AcceptedLosses, Compiled, Files, Finding, Inputs, LocalCluster, ServiceImport, WorkloadSet, check, cluster_proxy,
    compiled,
    context::Context,
    draft::workload_entries::WorkloadEntries,
    finding_list::{FindingList, Origin},
    gateway_api::backend_tls,
    inputs::{
        export_defaults::DefaultedFiles,
        local_objects::{Changes, LocalObjects, ServiceObjects},
        mesh_config::mesh_config,
        namespace_limits::NamespaceLimits,
        remote::{RemoteChange, Remotes},
        workload_changes::{WorkloadChange, WorkloadChanges},
        workloads::Workloads,
    },
    istio_resources::{self, IstioResources},
    postponed::{IsIdle, Postponed},
    script_references, security,
    service::compiled_service::Services,
    service_index::ServiceIndex,
    shared,
    shared_objects::SharedObjects,
    shared_sources::{Outdated, SharedSources},
    telemetry,
    waypoints::{PodLabels, Waypoints},
    workload_resources,
};

/// A compilation, with what the next one needs. The default is one of nothing.
#[derive(Clone, Debug, Default)]
pub struct Compilation {
    /// The result. What did not change since the previous compilation is the same allocation.
    pub compiled: Compiled,
    /// How many services this compilation had to compile. The others are those of the previous compilation.
    pub compiled_services: usize,
    /// The same for Gateways, routes and the other compilers of what belongs to no service.
    pub compiled_objects: usize,
    limits: NamespaceLimits,
    defaulted: DefaultedFiles,
    objects: LocalObjects,
    workloads: Workloads,
    entries: WorkloadEntries,
    remotes: Remotes,
    postponed: Postponed,
    context: Option<Context>,
    pins: BTreeMap<ServiceName, Vec<ClusterName>>,
    drained_zones: BTreeSet<String>,
    inherited: Arc<[InheritedPolicy]>,
    clusterset_ips: clusterset_ip::Allocation,
    services: Services,
    index: ServiceIndex,
    shared_objects: SharedObjects,
    waypoints: Waypoints,
    pod_labels: PodLabels,
    security: security::Scopes,
    istio: IstioResources,
    telemetry_overlaps: telemetry::Overlaps,
    /// The region of the cluster and the nodes that the resources of nodes were made from.
    nodes: (String, BTreeMap<String, Locality>),
    /// The keys of the resources and statements that belong to no service.
    shared_keys: BTreeSet<String>,
    shared_content_keys: BTreeSet<String>,
    node_keys: BTreeSet<String>,
    /// The findings that depend on the failover of all services.
    policy_findings: Vec<Finding>,
    findings: FindingList,
    relisted_files: BTreeSet<String>,
}

impl Compilation {
    /// Sets the zones of the local cluster whose endpoints the next compilations take out of use.
    pub fn drain_zones(&mut self, zones: BTreeSet<String>) {
        self.drained_zones = zones;
    }

    /// Sets the inherited policies, which the next compilations apply beside those of the operators.
    pub fn inherit(&mut self, policies: Arc<[InheritedPolicy]>) {
        self.inherited = policies;
    }

    /// Returns true if the policy that makes a service single-active says that its manager fences an old primary.
    #[must_use]
    pub fn manager_fences(&self, service: &ServiceName) -> bool {
        self.context.as_ref().is_some_and(|context| context.policies.manager_fences(service))
    }

    /// Returns `namespace/name` of the local policies that say so.
    #[must_use]
    pub fn fencing_policies(&self) -> BTreeSet<String> {
        self.context.as_ref().map(|context| context.policies.fencing_policies()).unwrap_or_default()
    }

    /// Returns the losses that the owners of local exports and routes have accepted.
    #[must_use]
    pub fn accepted_losses(&self) -> AcceptedLosses {
        self.objects.accepted_losses().clone()
    }

    /// Returns the files whose findings may differ from those of the previous compilation.
    #[must_use]
    pub fn relisted_files(&self) -> &BTreeSet<String> {
        &self.relisted_files
    }

    /// Returns the service that a finding misses, for the fields that can name several services.
    pub(crate) fn missing_services(&self) -> BTreeMap<Finding, ServiceName> {
        let of_gateways = self.shared_objects.missing_destinations().map(|(finding, service)| (finding, service));
        let all = self.services.values().flat_map(|service| service.missing_services()).chain(of_gateways);
        all.map(|(finding, service)| (self.findings.as_listed(finding, &self.limits), service.clone())).collect()
    }

    pub(crate) fn files(&self) -> &Arc<Files> {
        self.objects.files()
    }

    pub(crate) fn service_objects(&self) -> &ServiceObjects {
        self.objects.service_objects()
    }

    pub(crate) fn workloads(&self) -> &WorkloadSet {
        self.workloads.set()
    }

    /// Compiles new inputs. While no zone is drained and nothing is inherited, the result equals that of
    /// [`super::compile`], whatever this compilation was made from.
    #[must_use]
    pub fn next(self, inputs: &Inputs<'_>) -> Self {
        self.next_postponing(inputs, &|_, _| false)
    }

    /// Returns true if a change that [`Self::next_postponing`] has left out has to be compiled now.
    #[must_use]
    pub fn is_postponed_due(&self, now_ms: u64, is_idle: IsIdle<'_>) -> bool {
        !self.postponed.due(now_ms, is_idle).is_empty()
    }

    /// Compiles new inputs, but lets changes of the endpoints in idle clusters wait for up to 30 s.
    #[must_use]
    pub fn next_postponing(mut self, inputs: &Inputs<'_>, is_idle: IsIdle<'_>) -> Self {
        let (failover, contents) = (self.compiled.failover.clone(), self.compiled.contents.clone());
        let (shared_version, delegates) = (self.objects.shared_version(), Arc::clone(self.objects.delegates()));
        let oversized_delegations = Arc::clone(self.objects.oversized_delegations());
        let files = self.defaulted.update(&self.limits.admit(inputs.files), &inputs.local_cluster.mesh_config);
        let Changes { changed: mut outdated, mut moved, named, selectors } = self.objects.update(&files);
        let have_objects_changed = !outdated.is_empty() || !moved.is_empty();
        let Self { objects, services, .. } = &mut self;
        let mut follows =
            |name: &ServiceName| services.get_mut(name).is_some_and(|it| it.follow_move(objects.of_service(name)));
        outdated.extend(moved.extract_if(.., |name| !follows(name)));
        if !is_same(&delegates, self.objects.delegates())
            || !is_same(&oversized_delegations, self.objects.oversized_delegations())
        {
            outdated.extend(self.index.delegating.iter().cloned());
        }
        if shared_version != self.objects.shared_version() || named.changed.keys().any(|id| id.kind == "Secret") {
            outdated.extend(backend_tls::services_with_tls(&self.objects));
        }
        outdated.extend(self.update_remotes(inputs, is_idle));
        let changes = self.workloads.update(inputs.workloads);
        self.pod_labels.update(&changes);
        let workloads = self.update_workloads(&changes, &mut outdated);
        outdated.extend(changed_keys(&self.pins, inputs.pins, Vec::eq).into_iter().cloned());
        self.pins.clone_from(inputs.pins);
        let context = Context::new(
            inputs,
            &self.objects,
            &self.workloads,
            self.remotes.regions(),
            self.drained_zones.clone(),
            &self.inherited,
            self.context.as_ref(),
        );
        let has_new_rules = !self.context.as_ref().is_some_and(|previous| previous.has_same_rules(&context));
        let has_new_clusters = !self.context.as_ref().is_some_and(|previous| previous.has_same_clusters(&context));
        if has_new_rules {
            let all = self.services.keys().chain(self.objects.services()).chain(self.remotes.services());
            outdated.extend(all.cloned().collect::<Vec<_>>());
        } else if has_new_clusters {
            outdated.extend(self.services_naming_clusters().cloned());
        }
        self.update_waypoints(&context, &mut outdated);
        self.compile_services(inputs, &context, &mut outdated);
        self.postponed.forget(&outdated);
        // The compilers of shared objects may have findings at their positions.
        outdated.append(&mut moved.into_iter().collect());
        let shared = shared_version != self.objects.shared_version();
        let objects = shared || have_objects_changed;
        self.compile_shared_objects(
            inputs,
            &Outdated {
                shared,
                objects,
                named: &named,
                selectors: &selectors,
                workloads: &workloads,
                services: &outdated,
            },
        );
        let (telemetry, telemetry_findings) =
            telemetry::compile(inputs, &self.objects, &self.workloads, &workloads, &mut self.telemetry_overlaps);
        self.compile_istio(inputs.local_cluster, &changes);
        self.compile_nodes(inputs.local_cluster);
        self.compile_shared(inputs, &context, telemetry);
        let policies_outdated = shared
            || has_new_rules
            || has_new_clusters
            || failover != self.compiled.failover
            || contents != self.compiled.contents;
        self.collect_findings(inputs, &context, policies_outdated, telemetry_findings);
        self.context = Some(context);
        self
    }

    /// Returns the services that may depend on a cluster that does not export them: through local objects, or through
    /// constraints on transit.
    fn services_naming_clusters(&self) -> impl Iterator<Item = &ServiceName> {
        let constrained =
            self.compiled.failover.iter().filter(|(_, one)| one.policy.constraints != Constraints::default());
        constrained.map(|(name, _)| name).chain(self.objects.services())
    }

    fn collect_findings(
        &mut self,
        inputs: &Inputs<'_>,
        context: &Context,
        policies_outdated: bool,
        mut findings: Vec<Finding>,
    ) {
        let Self { objects, services, index, compiled, .. } = self;
        if policies_outdated {
            self.policy_findings = check::policies(context, objects, services, &compiled.failover);
        }
        findings.extend(check::findings(context, inputs.local_cluster, objects, services, index));
        findings.extend(check::missing_addresses(&self.workloads, services, index));
        findings.extend(self.policy_findings.iter().chain(self.shared_objects.findings()).cloned());
        let references = self.shared_objects.script_references();
        findings.extend(script_references::check(&references, services, &self.workloads, &compiled.resources));
        findings.extend(self.entries.findings(&self.workloads));
        findings.extend(self.security.findings().chain(self.waypoints.findings()).cloned());
        findings.extend(self.pod_labels.findings(&self.waypoints, objects));
        self.findings.set(Origin::Shared, &findings);
        self.findings.set(Origin::Objects, objects.findings());
        self.findings.set(Origin::Limits, &self.limits.findings());
        self.relisted_files = self.findings.update(&mut compiled.findings, inputs.files, &self.limits);
    }

    fn compile_shared_objects(&mut self, inputs: &Inputs<'_>, outdated: &Outdated<'_>) {
        let sources = SharedSources::new(inputs, &self.objects, &self.workloads, &self.services);
        self.compiled_objects = self.shared_objects.update(&sources, outdated, &mut self.compiled.resources);
        let statuses = std::mem::replace(&mut self.compiled.gateway_statuses, self.shared_objects.gateway_statuses());
        // A policy for a Gateway finds the Gateway's proxies in its status.
        let has_new_gateways = !is_same(&statuses, &self.compiled.gateway_statuses);
        let outdated = &Outdated { objects: outdated.objects || has_new_gateways, ..*outdated };
        let Self { objects, workloads, waypoints, services, compiled, .. } = self;
        let config = mesh_config(objects, &mut vec![]).unwrap_or(&inputs.local_cluster.mesh_config);
        let lookup =
            security::Lookup { objects, workloads, waypoints, services, gateways: compiled.gateway_statuses.map() };
        for (key, resource) in self.security.update(config, &lookup, outdated) {
            match resource {
                Some(resource) => self.put_resource(resource),
                None => self.remove_resource(&key),
            }
        }
    }

    fn compile_istio(&mut self, local_cluster: &LocalCluster, changes: &[WorkloadChange]) {
        let Self { objects, workloads, waypoints, compiled, istio, .. } = self;
        let Some(installation) = &local_cluster.istio else { return istio.clear(&mut compiled.resources) };
        let mesh_config = mesh_config(objects, &mut vec![]).unwrap_or(&local_cluster.mesh_config);
        let mesh = &local_cluster.mesh;
        let sources = istio_resources::Sources { installation, mesh, mesh_config, workloads, changes, waypoints };
        istio.update(&sources, &mut compiled.resources);
    }

    fn update_waypoints(&mut self, context: &Context, outdated: &mut BTreeSet<ServiceName>) {
        outdated.extend(self.waypoints.update(&self.objects, &context.roots));
        if self.waypoints.is_empty() {
            return;
        }
        // Whether a route of a guarded service may lead to another service depends on that service.
        let referrers = outdated.iter().flat_map(|name| self.index.referrers(name));
        let guarded: Vec<_> = referrers.filter(|name| self.waypoints.is_guarded(name)).cloned().collect();
        outdated.extend(guarded);
    }

    fn update_remotes(&mut self, inputs: &Inputs<'_>, is_idle: IsIdle<'_>) -> BTreeSet<ServiceName> {
        let mut outdated = self.postponed.due(inputs.now_ms, is_idle);
        for RemoteChange { service, cluster, may_wait } in self.remotes.update(inputs, is_idle) {
            if may_wait && self.has_interchangeable_clusters(&service) {
                self.postponed.add(service, cluster, inputs.now_ms);
            } else {
                outdated.insert(service);
            }
        }
        outdated
    }

    /// Returns false if a first request may need one particular cluster: for a subset, a part, a pod, a port or a locality.
    fn has_interchangeable_clusters(&self, name: &ServiceName) -> bool {
        let Compiled { imports, failover, rollouts, .. } = &self.compiled;
        let is_uniform = |import: &Arc<ServiceImport>| !import.properties.headless && import.conflicts.is_empty();
        self.services.get(name).is_some_and(|one| one.endpoint_labels.is_empty() && one.remote_splits.is_empty())
            && imports.slot(name).is_some_and(|import| import.read(is_uniform))
            && failover.get(name).is_some_and(|failover| failover.locality.is_none())
            && !rollouts.contains_key(name)
    }

    /// Adds the services that may select the workloads that changed to `outdated`. Returns the changes that concern the
    /// selectors of other objects.
    fn update_workloads(
        &mut self,
        changes: &[WorkloadChange],
        outdated: &mut BTreeSet<ServiceName>,
    ) -> WorkloadChanges {
        changes.iter().for_each(|change| workload_resources::update(&mut self.compiled.resources, change));
        let WorkloadChanges(mut by_namespace) = changes.iter().collect();
        self.entries.update(&self.objects, &mut by_namespace);
        for (namespace, changed) in &by_namespace {
            outdated.extend(self.index.selecting(namespace, changed).into_iter().cloned());
        }
        changes.iter().filter(|change| change.concerns_selectors()).collect()
    }

    /// Replaces the resources of the nodes, if any node has changed.
    fn compile_nodes(&mut self, local_cluster: &LocalCluster) {
        let (region, nodes) = &self.nodes;
        if *region == local_cluster.region && *nodes == local_cluster.nodes {
            return;
        }
        self.nodes = (local_cluster.region.clone(), local_cluster.nodes.clone());
        let resources: Vec<_> = shared::nodes(local_cluster).map(Resource::Node).collect();
        let keys: BTreeSet<String> = resources.iter().map(Resource::key).collect();
        std::mem::take(&mut self.node_keys).difference(&keys).for_each(|key| self.remove_resource(key));
        self.node_keys = keys;
        resources.into_iter().for_each(|resource| self.put_resource(resource));
    }

    /// Compiles the rest of what belongs to no service.
    fn compile_shared(&mut self, inputs: &Inputs<'_>, context: &Context, telemetry: Vec<Resource>) {
        let mut resources = shared::resources(inputs);
        resources.extend(telemetry);
        resources.extend(cluster_proxy::replicas(&self.workloads).map(Resource::ClusterProxyReplicas));
        let keys: BTreeSet<String> = resources.iter().map(Resource::key).collect();
        std::mem::take(&mut self.shared_keys).difference(&keys).for_each(|key| self.remove_resource(key));
        self.shared_keys = keys;
        resources.into_iter().for_each(|resource| self.put_resource(resource));
        let is_policy = |content: &Content| matches!(content, Content::FailoverPolicy(_));
        let contents = shared::contents(inputs, &self.objects, context);
        let keys = contents.iter().map(Content::key).collect();
        std::mem::take(&mut self.shared_content_keys).difference(&keys).for_each(|key| self.remove_content(key));
        self.shared_content_keys = keys;
        contents.into_iter().for_each(|content| self.put_content(content));
        if !self.context.as_ref().is_some_and(|previous| Arc::ptr_eq(&previous.policies, &context.policies)) {
            self.replace_contents(shared::policies(context), is_policy);
        }
        self.compiled.stale_after = super::statements::stale_after(inputs, &self.objects);
    }

    fn put_resource(&mut self, resource: Resource) {
        compiled::put(&mut self.compiled.resources, resource);
    }

    fn remove_resources(&mut self, kinds: &[&str], service: &ServiceName) {
        kinds.iter().for_each(|kind| self.remove_resource(&format!("{kind}/{service}")));
    }

    fn remove_resource(&mut self, key: &str) {
        self.compiled.resources.remove(key);
    }

    fn put_content(&mut self, content: Content) {
        let key = content.key();
        if self.compiled.contents.get(&key).is_none_or(|known| **known != content) {
            self.compiled.contents.insert(key, Arc::new(content));
        }
    }

    /// Replaces all contents that belong to a group.
    fn replace_contents(&mut self, contents: Vec<Content>, is_in_group: impl Fn(&Content) -> bool) {
        // Of two files with a policy of the same name, the last one counts.
        let contents: BTreeMap<String, Content> =
            contents.into_iter().map(|content| (content.key(), content)).collect();
        let gone = self.compiled.contents.iter().filter(|(key, old)| is_in_group(old) && !contents.contains_key(*key));
        let gone: Vec<_> = gone.map(|(key, _)| key.clone()).collect();
        gone.iter().for_each(|key| self.remove_content(key));
        contents.into_values().for_each(|content| self.put_content(content));
    }

    fn remove_content(&mut self, key: &str) {
        self.compiled.contents.remove(key);
    }
}
