//! Compiles the inputs of control on top of the previous compilation. What did not change stays the same allocation,
//! from the objects to the resources, so that everything behind it can compare by pointer.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
pub use isthmus_config::compile::Contents;
use isthmus_config::compile::{
    AddressIndexes, Compilation, FailoverByService, Imports, Inputs, IsIdle, RemoteInput, Resources, Rollouts,
    WorkloadKey,
    finding_list::{part_of_file, replace_files},
    ingress::gateway_api::status::SharedStatuses,
};
use isthmus_config::readiness::{AcceptedLosses, Configuration};
use isthmus_mesh::{
    model::{Resource, Service, internal::InboundPools},
    name::{ClusterName, ServiceName},
    statement::annex::InheritedPolicy,
};

use super::{LocalSettings, node_pods::NodePods};
#[doc(hidden)]
#[allow(deprecated)]
pub use crate::compat::compiler::failover_policy_names;
use crate::{
    health::HealthRecord,
    objects::{Diagnostic, SourceSnapshot, diagnostic_from_finding},
    registry::{Endpoints, unregistered::UnregisteredPods, workloads::RegisteredWorkloads},
    remote_clusters::{Membership, RemoteClusters},
};

/// The result of a compilation.
#[derive(Clone, Debug, Default)]
pub struct Compiled {
    /// The revision of the sources that were compiled.
    pub revision: u64,
    /// The resources for the feed.
    pub resources: Resources,
    /// Those for the node agents.
    pub node_pods: Resources,
    /// The statements for other clusters, without operations.
    pub contents: Contents,
    /// The services that have a `svc.clusterset.local` name in this cluster.
    pub imports: Imports,
    /// The services that have a rollout in any cluster.
    pub rollouts: Rollouts,
    /// Problems of objects that are valid by themselves, in order.
    pub diagnostics: Vec<Diagnostic>,
    /// The statuses of the objects of the Gateway API.
    pub gateway_statuses: Arc<SharedStatuses>,
    /// The address indexes of the services.
    pub address_indexes: AddressIndexes,
    /// The tiers and the policy of each service.
    pub failover_by_service: FailoverByService,
    /// True if the statements of other clusters are not known yet.
    pub partial: bool,
    /// How long the endpoints of a dead cluster are kept, if the local MeshCluster sets it.
    pub stale_after: Option<Duration>,
}

/// Returns a service unless it is only imported. The resources of such a service are packed, and stay so.
pub(crate) fn local_service<'a>(resources: &'a Resources, name: &ServiceName) -> Option<&'a Service> {
    match &**resources.slot(format!("service/{name}").as_str())?.as_plain()? {
        Resource::Service(service) => Some(service),
        _ => None,
    }
}

impl Compiled {
    /// Returns true if a service without an address can get that of a service that is gone.
    #[must_use]
    pub fn is_address_due(&self, unix_ms: u64) -> bool {
        let AddressIndexes { assigned, gone_since_ms } = &self.address_indexes;
        let with_address = assigned.len().saturating_sub(gone_since_ms.len());
        with_address < self.failover_by_service.len()
            && self.address_indexes.next_reuse_ms().is_some_and(|at| at <= unix_ms)
    }
}

/// The inputs of a compilation.
pub struct CompileInputs<'a> {
    /// The settings of the local cluster.
    pub settings: &'a LocalSettings,
    /// The objects in force.
    pub sources: &'a SourceSnapshot,
    /// The registered workloads.
    pub workloads: &'a Endpoints,
    /// What other clusters publish.
    pub remote_clusters: &'a RemoteClusters,
    /// The health of other clusters.
    pub health_records: &'a BTreeMap<ClusterName, HealthRecord>,
    /// The address indexes that are assigned already.
    pub address_indexes: &'a AddressIndexes,
    /// When each local policy was first read, in Unix milliseconds, by `namespace/name`.
    pub policies_first_seen: &'a BTreeMap<String, u64>,
    /// When each export without a `creationTimestamp` was first read, in Unix milliseconds.
    pub exports_first_seen: &'a BTreeMap<ServiceName, u64>,
    /// The clusters to which services are pinned.
    pub pins: &'a BTreeMap<ServiceName, Vec<ClusterName>>,
    /// The time in Unix milliseconds.
    pub now_ms: u64,
}

/// The compiler with its last compilation.
#[derive(Debug, Default)]
pub struct Compiler {
    compilation: Compilation,
    registered: RegisteredWorkloads,
    unregistered: UnregisteredPods,
    node_pods: NodePods,
    /// The findings of the compilation, with the lines of their fields.
    diagnostics: Vec<Diagnostic>,
}

impl Compiler {
    /// Returns how many services the last compilation had to compile.
    #[must_use]
    pub fn compiled_services(&self) -> usize {
        self.compilation.compiled_services
    }

    /// Sets the zones of the local cluster that are drained in the next compilations.
    pub fn drain_zones(&mut self, zones: BTreeSet<String>) {
        self.compilation.drain_zones(zones);
    }

    /// Sets the inherited policies of the next compilations.
    pub(super) fn inherit(&mut self, policies: Arc<[InheritedPolicy]>) {
        self.compilation.inherit(policies);
    }

    /// Takes note that a node proxy has withdrawn a pod.
    pub(super) fn withdraw(&mut self, pod: WorkloadKey) {
        self.unregistered.withdraw(pod);
    }

    pub(super) fn manager_fences(&self, service: &ServiceName) -> bool {
        self.compilation.manager_fences(service)
    }

    pub(crate) fn accepted_losses(&self) -> AcceptedLosses {
        self.compilation.accepted_losses()
    }

    pub(super) fn inbound_pools(&self) -> Option<&Arc<BTreeMap<String, InboundPools>>> {
        self.compilation.inbound_pools()
    }

    pub(crate) fn configuration(&self) -> Option<Configuration> {
        Configuration::new(&self.compilation)
    }

    pub(super) fn fencing_policies(&self) -> BTreeSet<String> {
        self.compilation.fencing_policies()
    }

    /// Returns true if a change that [`Self::compile_postponing`] has left out has to be compiled now.
    #[must_use]
    pub fn is_postponed_due(&self, now_ms: u64, is_idle: IsIdle<'_>) -> bool {
        self.compilation.is_postponed_due(now_ms, is_idle)
    }

    /// Compiles new inputs, but lets changes of the endpoints in idle clusters wait.
    pub fn compile_postponing(&mut self, inputs: &CompileInputs<'_>, is_idle: IsIdle<'_>) -> Compiled {
        let pods = inputs.sources.topology.as_ref().map(|topology| &topology.workloads);
        let mut workloads = self.registered.convert(inputs.workloads, pods);
        if let Some(pods) = pods {
            let trust_domain = inputs.settings.cluster.trust_domain(&inputs.settings.mesh);
            self.unregistered.knows_istio = inputs.settings.istio.is_some();
            workloads = self.unregistered.add_to(workloads, pods, &trust_domain);
            self.node_pods.update(pods);
        }
        let remote_clusters = remote_inputs(inputs.remote_clusters, inputs.health_records);
        let all = Inputs {
            local_cluster: &inputs.settings.core,
            files: &inputs.sources.objects,
            workloads,
            remote_clusters: &remote_clusters,
            address_indexes: inputs.address_indexes,
            now_ms: inputs.now_ms,
            operators: &inputs.remote_clusters.operators,
            first_seen_ms: inputs.policies_first_seen,
            exports_first_seen_ms: inputs.exports_first_seen,
            pins: inputs.pins,
        };
        self.compilation = std::mem::take(&mut self.compilation).next_postponing(&all, is_idle);
        let compiled = &self.compilation.compiled;
        let diagnostics_of = |file: &str| -> Vec<Diagnostic> {
            let findings = part_of_file(&compiled.findings, file, |finding| &finding.file);
            findings.iter().map(|finding| diagnostic_from_finding(finding, &inputs.sources.objects)).collect()
        };
        replace_files(&mut self.diagnostics, self.compilation.relisted_files(), |one| &one.file, diagnostics_of);
        Compiled {
            revision: inputs.sources.revision,
            resources: compiled.resources.clone(),
            node_pods: self.node_pods.resources().clone(),
            contents: compiled.contents.clone(),
            imports: compiled.imports.clone(),
            rollouts: compiled.rollouts.clone(),
            diagnostics: self.diagnostics.clone(),
            address_indexes: compiled.address_indexes.clone(),
            failover_by_service: compiled.failover.clone(),
            gateway_statuses: Arc::clone(&compiled.gateway_statuses),
            partial: false,
            stale_after: compiled.stale_after,
        }
    }
}

fn remote_inputs(
    remote_clusters: &RemoteClusters,
    health_records: &BTreeMap<ClusterName, HealthRecord>,
) -> BTreeMap<ClusterName, RemoteInput> {
    let to_input = |(name, membership): (&ClusterName, &Membership)| {
        let record = health_records.get(name).copied().unwrap_or_default();
        let contents = remote_clusters.contents.get(name).cloned().unwrap_or_default();
        let input = RemoteInput {
            trust_domain: membership.trust_domain.clone(),
            roots: membership.roots.iter().map(|root| STANDARD.encode(root)).collect(),
            contents,
            share: record.share,
            health: record.health,
            rtt_us: record.rtt_us,
            stale: record.stale,
        };
        (name.clone(), input)
    };
    remote_clusters.memberships.iter().map(to_input).collect()
}
