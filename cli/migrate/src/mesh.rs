//! Istio's mesh in one cluster, as the checks see it.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, anyhow};
use isthmus_access::injection::injection_values;
use isthmus_inject::{Values, values::Capture};
use isthmus_mesh::name::SYSTEM_NAMESPACE;
use serde_json::Value;

use super::{
    calls::{Calls, ServiceKey},
    istio::Istio,
    objects::{Objects, label, name_of},
    values::{MeshConfig, chart_values},
    workload::{self, Mode, Workload},
};

/// A namespace that has workloads in Istio's mesh, or whose labels ask for it.
#[derive(Debug)]
pub struct Namespace<'a> {
    pub object: &'a Value,
    /// All its workloads, also those outside the mesh.
    pub workloads: Vec<Workload<'a>>,
}

impl<'a> Namespace<'a> {
    pub fn in_mode(&self, mode: Mode) -> impl Iterator<Item = &Workload<'a>> {
        self.workloads.iter().filter(move |workload| workload.mode == Some(mode))
    }

    pub fn has(&self, mode: Mode) -> bool {
        self.in_mode(mode).next().is_some()
    }

    /// Returns true if it has gateways, and no application in the mesh.
    pub fn has_only_gateways(&self) -> bool {
        self.has(Mode::Gateway) && !self.has(Mode::Sidecar) && !self.has(Mode::Ambient)
    }

    fn forbids_privileges(&self) -> bool {
        matches!(label(self.object, "pod-security.kubernetes.io/enforce"), Some("baseline" | "restricted"))
    }
}

#[derive(Debug)]
pub struct Mesh<'a> {
    pub objects: &'a Objects,
    pub istio: Istio<'a>,
    pub namespaces: BTreeMap<&'a str, Namespace<'a>>,
    /// The workloads of the other namespaces.
    pub outside: Vec<Workload<'a>>,
    pub calls: Calls<'a>,
    pub mesh_config: MeshConfig,
    /// The values of the chart that continue Istio's settings.
    pub values: Value,
    /// The settings of the injector: those of the installation, or else those that `values` would give it.
    pub injection: Values,
    pub is_installed: bool,
}

impl<'a> Mesh<'a> {
    /// # Errors
    /// Fails if the cluster has no Istio, or if the settings of either mesh cannot be read.
    pub fn new(objects: &'a Objects, services_of_all_clusters: &BTreeSet<ServiceKey<'a>>) -> Result<Self> {
        let istio = Istio::find(objects)?;
        let mut workloads = workload::by_namespace(objects, istio.injects_by_default());
        let calls = Calls::find(objects, &workloads, services_of_all_clusters);
        let mut namespaces = BTreeMap::new();
        let mut outside = vec![];
        for object in objects.of_kind("Namespace") {
            let workloads = workloads.remove(name_of(object)).unwrap_or_default();
            if workload::asks_for_istio(object) || workloads.iter().any(|workload| workload.mode.is_some()) {
                namespaces.insert(name_of(object), Namespace { object, workloads });
            } else {
                outside.extend(workloads);
            }
        }
        // With Istio's plugin, a rule that this command cannot see may forbid privileges too.
        let needs_node_agent = istio.has_cni_plugin
            || namespaces.values().any(|namespace| namespace.forbids_privileges() && !namespace.has_only_gateways());
        let mesh_config = MeshConfig::translate(&istio);
        let values = chart_values(&istio, &mesh_config, needs_node_agent);
        let installation = objects.find("ConfigMap", SYSTEM_NAMESPACE, "isthmus");
        let injection = match installation {
            Some(config_map) => injection_values(config_map).map_err(|reason| {
                anyhow!("the settings of Isthmus in {} are invalid: {reason}", objects.cluster_name())
            })?,
            None => planned_injection(needs_node_agent)?,
        };
        let is_installed = installation.is_some();
        Ok(Self { objects, istio, namespaces, outside, calls, mesh_config, values, injection, is_installed })
    }

    /// Returns true if the installation has ambient mode turned on.
    pub fn has_ambient_mode(&self) -> bool {
        self.injection.ambient.as_ref().is_some_and(|ambient| ambient.enabled)
    }

    /// Returns all workloads of the cluster.
    pub fn workloads(&self) -> impl Iterator<Item = &Workload<'a>> {
        self.namespaces.values().flat_map(|namespace| &namespace.workloads).chain(&self.outside)
    }
}

fn planned_injection(has_node_agent: bool) -> Result<Values> {
    let capture = if has_node_agent { Capture::Node } else { Capture::InitContainer };
    Ok(Values { capture, ..Values::new("mesh.local".parse()?, "cluster".parse()?) })
}
