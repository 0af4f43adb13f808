//! What the compilation of every service depends on. If more than its clusters change, all services are compiled again.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_mesh::{
    changed_keys::is_same,
    model::ingress::OwnGateways,
    name::ClusterName,
    statement::{ImportRules, annex::InheritedPolicy},
};

use super::{
    Inputs,
    cluster_proxy::ClusterProxy,
    failover::Policies,
    inputs::{
        consumers::Regions, export_defaults::ExportDefaults, global, local_objects::LocalObjects, located::Located,
        mesh_config::mesh_config, remote::Importer, root_namespaces::RootNamespaces, workloads::Workloads,
    },
    routing::{shadow_suffix::ShadowSuffix, traffic_distribution},
    statements,
};

#[derive(Clone, Debug)]
pub(crate) struct Context {
    pub(crate) local_cluster: ClusterName,
    pub(crate) import_rules: ImportRules,
    pub(crate) regions: Regions,
    pub(crate) roots: RootNamespaces,
    pub(crate) own_gateways: OwnGateways,
    /// The `exportTo` of services without that annotation. Empty: all namespaces.
    pub(crate) default_export_to: Vec<String>,
    /// The namespaces whose services are all global.
    pub(crate) global_namespaces: BTreeSet<String>,
    /// The Namespaces that set the traffic distribution of their services.
    pub(crate) distributing_namespaces: BTreeMap<String, Located>,
    pub(crate) shadow_suffix: ShadowSuffix,
    pub(crate) cluster_proxy: Option<ClusterProxy>,
    /// The zones of the local cluster.
    zones: Vec<String>,
    /// The zones of the local cluster that an operator has drained.
    pub(crate) drained_zones: BTreeSet<String>,
    /// All clusters of the mesh. `None` while no remote cluster is known, because control has just started.
    pub(crate) members: Option<BTreeSet<ClusterName>>,
    /// The region of each remote cluster. Constraints on transit concern a cluster even if it does not have the service.
    pub(crate) remote_regions: BTreeMap<ClusterName, Option<String>>,
    pub(crate) policies: Arc<Policies>,
    wildcards: Arc<Vec<Located>>,
}

impl Context {
    pub(crate) fn new(
        inputs: &Inputs<'_>,
        objects: &LocalObjects,
        workloads: &Workloads,
        remote_regions: BTreeMap<ClusterName, Option<String>>,
        drained_zones: BTreeSet<String>,
        inherited: &Arc<[InheritedPolicy]>,
        previous: Option<&Self>,
    ) -> Self {
        let local_cluster = inputs.local_cluster.cluster.clone();
        let members = inputs.remote_clusters.keys().chain([&local_cluster]).cloned().collect();
        let config = mesh_config(objects, &mut vec![]).unwrap_or(&inputs.local_cluster.mesh_config);
        Self {
            import_rules: statements::import_rules(inputs, objects),
            regions: Regions::new(inputs, statements::local_specs(inputs, objects)),
            roots: RootNamespaces::new(config),
            own_gateways: OwnGateways::new(config),
            default_export_to: ExportDefaults::new(config).services,
            global_namespaces: global::namespaces(objects.shared()),
            distributing_namespaces: traffic_distribution::namespaces(objects.shared()),
            shadow_suffix: ShadowSuffix::new(inputs, objects),
            cluster_proxy: ClusterProxy::among(workloads),
            zones: inputs.local_cluster.zones.clone(),
            members: (!inputs.remote_clusters.is_empty()).then_some(members),
            policies: Policies::new(inputs, objects, inherited, previous.map(|previous| &previous.policies)),
            wildcards: Arc::clone(objects.wildcards()),
            local_cluster,
            remote_regions,
            drained_zones,
        }
    }

    pub(crate) fn importer(&self) -> Importer<'_> {
        Importer { cluster: &self.local_cluster, rules: &self.import_rules }
    }

    pub(crate) fn has_same_clusters(&self, other: &Self) -> bool {
        self.regions == other.regions && self.members == other.members && self.remote_regions == other.remote_regions
    }

    pub(crate) fn has_same_rules(&self, other: &Self) -> bool {
        self.local_cluster == other.local_cluster
            && self.import_rules == other.import_rules
            && self.global_namespaces == other.global_namespaces
            && self.distributing_namespaces == other.distributing_namespaces
            && self.shadow_suffix == other.shadow_suffix
            && self.cluster_proxy == other.cluster_proxy
            && self.roots == other.roots
            && self.own_gateways == other.own_gateways
            && self.default_export_to == other.default_export_to
            && self.zones == other.zones
            && self.drained_zones == other.drained_zones
            && is_same(&self.wildcards, &other.wildcards)
            && Arc::ptr_eq(&self.policies, &other.policies)
    }
}
