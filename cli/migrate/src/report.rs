//! Puts the findings of all clusters together. The keys of [`Report`] are those of `-o json`.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use anyhow::{Result, bail};
use isthmus_config::analysis::Level;
use isthmus_output::list::join_some;
use serde::Serialize;
use serde_json::Value;

use super::{
    checks::{self, Endpoints},
    finding::Finding,
    mesh::Mesh,
    objects::{Objects, name_of, namespace_of},
    order::{self, Step},
    workload::Mode,
};

#[derive(Debug, Serialize)]
pub struct Report<'a> {
    pub clusters: Vec<ClusterReport<'a>>,
    /// The steps of the move, each with its namespaces. A namespace moves in all clusters before the next step begins.
    pub order: Vec<Step<'a>>,
}

#[derive(Debug, Serialize)]
pub struct ClusterReport<'a> {
    /// `None` is the current context.
    pub context: Option<&'a str>,
    /// True if the cluster has Isthmus already.
    pub installed: bool,
    /// The values of the chart that continue Istio's settings.
    pub values: Value,
    /// What istiod's `CA_TRUSTED_NODE_ACCOUNTS` must become for this mesh's ambient mode, unless it is sufficient.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trusted_node_accounts: Option<String>,
    pub namespaces: Vec<NamespaceReport<'a>>,
    /// The findings, errors first.
    pub findings: Vec<Finding>,
}

#[derive(Debug, Serialize)]
pub struct NamespaceReport<'a> {
    pub name: &'a str,
    /// The number of its workloads in each of Istio's modes.
    pub workloads: BTreeMap<Mode, usize>,
    /// The numbers of findings that affect it. It can move if it has no error.
    pub errors: usize,
    pub warnings: usize,
}

impl<'a> Report<'a> {
    pub fn blocked_namespaces(&self) -> Vec<&'a str> {
        let namespaces = self.clusters.iter().flat_map(|cluster| &cluster.namespaces);
        let blocked: BTreeSet<_> = namespaces.filter(|it| it.errors > 0).map(|it| it.name).collect();
        blocked.into_iter().collect()
    }
}

/// Checks clusters that share one Istio. The report covers the namespaces in `chosen`, or all if that is empty.
///
/// # Errors
/// Fails if a cluster has no Istio, or if Istio serves nothing in a chosen namespace.
pub fn build<'a>(clusters: &'a [Objects], chosen: &[String]) -> Result<Report<'a>> {
    let services = clusters.iter().flat_map(|cluster| cluster.of_kind("Service"));
    let services: BTreeSet<_> = services.map(|service| (namespace_of(service), name_of(service))).collect();
    let meshes = clusters.iter().map(|cluster| Mesh::new(cluster, &services)).collect::<Result<Vec<_>>>()?;
    let covered = covered_namespaces(&meshes, chosen)?;
    let endpoints = Endpoints::new(&meshes);
    let mut reports = vec![];
    for mesh in &meshes {
        reports.push(cluster_report(mesh, checks::findings(mesh, &endpoints)?, &covered));
    }
    let mut order = steps(&meshes);
    order.iter_mut().for_each(|step| step.retain(&covered));
    order.retain(|step| !step.namespaces.is_empty());
    Ok(Report { clusters: reports, order })
}

fn covered_namespaces<'a>(meshes: &[Mesh<'a>], chosen: &[String]) -> Result<BTreeSet<&'a str>> {
    let mut names: BTreeSet<_> = meshes.iter().flat_map(|mesh| mesh.namespaces.keys().copied()).collect();
    if let Some(unknown) = chosen.iter().find(|name| !names.contains(name.as_str())) {
        let known = if names.is_empty() { "no namespace".into() } else { join_some(&Vec::from_iter(names)) };
        bail!(
            "Istio serves no workload in a namespace {unknown}; it serves {known}, and `isthmus migrate status` lists \
             the namespaces that have moved"
        );
    }
    names.retain(|name| chosen.is_empty() || chosen.iter().any(|one| one == name));
    Ok(names)
}

fn steps<'a>(meshes: &[Mesh<'a>]) -> Vec<Step<'a>> {
    let namespaces = || meshes.iter().flat_map(|mesh| &mesh.namespaces);
    let applications: BTreeSet<_> =
        namespaces().filter(|(_, it)| !it.has_only_gateways()).map(|(name, _)| *name).collect();
    let gateways = namespaces().map(|(name, _)| *name).filter(|name| !applications.contains(name)).collect();
    let calls = meshes.iter().flat_map(|mesh| mesh.calls.namespaces.iter().copied()).collect();
    order::steps(&applications, &gateways, &calls)
}

fn cluster_report<'a>(mesh: &Mesh<'a>, mut findings: Vec<Finding>, covered: &BTreeSet<&str>) -> ClusterReport<'a> {
    let mut namespaces = BTreeMap::new();
    for (&name, namespace) in mesh.namespaces.iter().filter(|(name, _)| covered.contains(**name)) {
        let mut workloads = BTreeMap::new();
        for mode in namespace.workloads.iter().filter_map(|workload| workload.mode) {
            *workloads.entry(mode).or_default() += 1;
        }
        namespaces.insert(name, NamespaceReport { name, workloads, errors: 0, warnings: 0 });
    }
    // An object in a namespace outside the mesh configures no proxy, unless it reaches other namespaces.
    for finding in &mut findings {
        finding.namespaces.retain(|name| namespaces.contains_key(name.as_str()));
    }
    findings.retain(|finding| finding.all_namespaces || !finding.namespaces.is_empty());
    findings.sort_by_cached_key(|finding| (Reverse(finding.level), finding.namespaces.clone(), finding.object.clone()));
    for finding in &mut findings {
        if finding.all_namespaces {
            finding.namespaces = namespaces.keys().map(|name| (*name).to_owned()).collect();
        }
        for name in &finding.namespaces {
            let Some(namespace) = namespaces.get_mut(name.as_str()) else { continue };
            namespace.errors += usize::from(finding.level == Level::Error);
            namespace.warnings += usize::from(finding.level == Level::Warning);
        }
    }
    ClusterReport {
        context: mesh.objects.context.as_deref(),
        installed: mesh.is_installed,
        values: mesh.values.clone(),
        trusted_node_accounts: mesh.istio.needed_node_accounts(),
        namespaces: namespaces.into_values().collect(),
        findings,
    }
}
