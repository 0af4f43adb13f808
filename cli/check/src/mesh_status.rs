//! Pure: checks what the mesh reports: the federation, remote clusters, proxies, and rejected configuration.

mod clusters;
mod configuration;
mod federation;
mod fields;
mod proxies;

use std::collections::BTreeSet;

use isthmus_access::json::{list_at, text_at};
use serde_json::Value;

pub use self::configuration::config_finding;
use self::{
    clusters::{TRANSIT_REMEDY, remote_cluster_finding, version_findings},
    configuration::config_findings,
    federation::{federation_findings, single_voter_finding},
    fields::{is_empty_list, is_true},
    proxies::proxy_findings,
};
use super::finding::Finding;

/// Responses of admin ports. `None` if the component did not answer, which is a finding of its own.
#[derive(Debug, Default)]
pub struct MeshStatus {
    /// `/status` of the federation member.
    pub member: Option<Value>,
    /// `/api/clusters` of control.
    pub clusters: Option<Value>,
    /// `/api/proxies` of control.
    pub proxies: Option<Value>,
    /// `/api/config` of control.
    pub config: Option<Value>,
    /// `/api/v1/mesh` of control.
    pub mesh: Option<Value>,
}

/// Checks the responses. `pods` has the names of the pods that run, as [`super::injection::pod_names`] returns them.
pub fn findings(status: &MeshStatus, pods: &BTreeSet<String>) -> Vec<Finding> {
    let mut findings = vec![];
    let offline = offline_clusters(status);
    findings.extend(status.member.iter().flat_map(|member| federation_findings(member, &offline)));
    findings.extend(status.member.iter().filter_map(single_voter_finding));
    for row in status.clusters.iter().flat_map(|rows| list_at(rows, "")) {
        findings.extend(expected_absence(status, row).or_else(|| remote_cluster_finding(row)));
    }
    findings.extend(status.clusters.iter().flat_map(version_findings));
    findings.extend(status.proxies.iter().flat_map(|rows| proxy_findings(rows, pods)));
    findings.extend(status.config.iter().flat_map(config_findings));
    findings
}

/// Returns the remote clusters that look as they do in the first seconds after a join: their health is unknown, their
/// control has not heard from its new member yet, or the members have no session yet.
pub fn connecting_clusters(status: &MeshStatus) -> Vec<&str> {
    let rows = status.clusters.iter().flat_map(|rows| list_at(rows, ""));
    let lacks_session = |name: &str| {
        status.member.as_ref().is_some_and(|member| !list_at(member, "/sessions").iter().any(|session| session == name))
    };
    let is_connecting = |row: &Value| match text_at(row, "/standing") {
        "unknown" | "memberDown" => true,
        "alive" => lacks_session(text_at(row, "/name")),
        _ => false,
    };
    rows.filter(|row| !is_true(row, "own") && is_connecting(row)).map(|row| text_at(row, "/name")).collect()
}

fn offline_clusters(status: &MeshStatus) -> Vec<&str> {
    status.mesh.iter().flat_map(|mesh| list_at(mesh, "/offline")).map(|name| text_at(name, "")).collect()
}

/// Returns a note if a cluster has no path and needs none. Two clusters that do need transit are a problem of the mesh.
fn expected_absence(status: &MeshStatus, row: &Value) -> Option<Finding> {
    let name = text_at(row, "/name");
    let subject = format!("Cluster {name}");
    if offline_clusters(status).contains(&name) {
        return Some(Finding::note(subject, "it is offline, which affects no other cluster"));
    }
    let own = list_at(status.clusters.as_ref()?, "").iter().find(|row| is_true(row, "own"))?;
    let seen = list_at(status.mesh.as_ref()?, "/clusters").iter().find(|cluster| text_at(cluster, "/name") == name)?;
    let lack_addresses = is_empty_list(own, "gateways") && is_empty_list(row, "gateways");
    let has_no_path = matches!(text_at(row, "/standing"), "unknown" | "cutOff");
    (lack_addresses && has_no_path && text_at(seen, "/health") == "healthy").then(|| {
        Finding::note(subject, "it is up, but neither cluster has an open port, so no tunnel connects them")
            .remedy(TRANSIT_REMEDY)
    })
}

#[cfg(test)]
mod tests;
