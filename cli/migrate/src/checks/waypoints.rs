//! Finds the objects for waypoints with which a move would allow more than Istio does.

use std::collections::BTreeSet;

use isthmus_access::json::{list_at, text_at};
use isthmus_config::{
    analysis::Level,
    resource::istio::waypoint::{CLASS, FOR_LABEL, NAMESPACE_LABEL, USE_LABEL},
};
use serde_json::Value;

use crate::{
    finding::Finding,
    mesh::Mesh,
    objects::{label, name_of, namespace_of, title},
    workload::Mode,
};

pub fn findings(mesh: &Mesh<'_>) -> Vec<Finding> {
    let policies = mesh.objects.of_kind("AuthorizationPolicy");
    let mut findings: Vec<_> = policies.iter().filter_map(|policy| ignored_by_istio(mesh, policy)).collect();
    findings.extend(mesh.objects.of_kind("ServiceEntry").iter().filter_map(|entry| entry_of_ambient_pods(mesh, entry)));
    findings.extend(callers_with_sidecars(mesh));
    findings
}

/// Without a waypoint, Istio ignores a policy for a Service. Here it adds to what the other ALLOW policies admit.
fn ignored_by_istio(mesh: &Mesh<'_>, policy: &Value) -> Option<Finding> {
    let allows = |policy: &Value| matches!(text_at(policy, "/spec/action"), "" | "ALLOW");
    if !allows(policy) || list_at(policy, "/spec/rules").is_empty() {
        return None;
    }
    let namespace = namespace_of(policy);
    let services = targets(policy).filter(|target| matches!(text_at(target, "/kind"), "Service" | "ServiceEntry"));
    let mut services =
        services.filter_map(|one| mesh.objects.find(text_at(one, "/kind"), namespace, text_at(one, "/name")));
    let unbound = services.find(|service| !is_bound(mesh, service))?;
    let other = of_workloads(mesh, namespace).find(|other| allows(other))?;
    let reason = format!(
        "Istio ignores it for the {}, which has no waypoint; Isthmus would admit its callers in spite of the {}",
        title(unbound),
        title(other)
    );
    Some(Finding::new(Level::Error, "WiderPolicy", policy, reason).remedy("remove that target, or use a selector"))
}

/// The proxies of this mesh know Istio's waypoints only for Services and pods.
fn entry_of_ambient_pods(mesh: &Mesh<'_>, entry: &Value) -> Option<Finding> {
    let home = namespace_of(entry);
    entry.pointer("/spec/workloadSelector")?;
    if !mesh.namespaces.get(home)?.has(Mode::Ambient) || !is_bound(mesh, entry) {
        return None;
    }
    let callers = mesh.namespaces.iter().filter(|(name, one)| **name != home && one.has(Mode::Ambient));
    let reason = "moved callers would reach its pods without passing Istio's waypoint";
    let remedy = format!("move {home} first, or replace the entry with a Service");
    Some(
        Finding::new(Level::Error, "WiderPolicy", entry, reason)
            .remedy(remedy)
            .in_namespaces(callers.map(|(name, _)| *name)),
    )
}

/// Istio's sidecars pass waypoints by, whereas every moved caller of a bound Service counts as its waypoint.
fn callers_with_sidecars(mesh: &Mesh<'_>) -> Vec<Finding> {
    let callers = || mesh.namespaces.iter().filter(|(_, one)| one.has(Mode::Sidecar)).map(|(name, _)| *name);
    let bound = mesh.objects.of_kind("Service").iter().filter(|service| is_bound(mesh, service));
    let namespaces: BTreeSet<_> = bound.map(namespace_of).collect();
    let tests_caller = |rule: &Value| {
        rule.get("from").is_some()
            || list_at(rule, "/when").iter().any(|one| text_at(one, "/key").starts_with("source."))
    };
    let finding = |namespace: &str| {
        let policy = of_workloads(mesh, namespace).find(|one| list_at(one, "/spec/rules").iter().any(tests_caller))?;
        let reason = format!(
            "at the bound Services of {namespace} it sees callers with Istio's sidecar, and after their move it sees the waypoint"
        );
        let remedy = "repeat the rules about these callers in a policy that targets the waypoint";
        Some(Finding::new(Level::Warning, "WiderPolicy", policy, reason).remedy(remedy).in_namespaces(callers()))
    };
    namespaces.into_iter().filter_map(finding).collect()
}

fn targets(policy: &Value) -> impl Iterator<Item = &Value> {
    list_at(policy, "/spec/targetRefs").iter().chain(policy.pointer("/spec/targetRef"))
}

/// Returns the policies that may select the workloads of a namespace.
fn of_workloads<'a>(mesh: &'a Mesh<'_>, namespace: &'a str) -> impl Iterator<Item = &'a Value> {
    let scopes = [namespace, mesh.istio.root_namespace()];
    let policies = mesh.objects.of_kind("AuthorizationPolicy").iter();
    policies.filter(move |policy| scopes.contains(&namespace_of(policy)) && targets(policy).next().is_none())
}

fn is_bound(mesh: &Mesh<'_>, service: &Value) -> bool {
    let namespace = namespace_of(service);
    let mut holders = [service].into_iter().chain(mesh.namespaces.get(namespace).map(|one| one.object));
    let Some(holder) = holders.find(|holder| label(holder, USE_LABEL).is_some()) else { return false };
    let is_named = |gateway: &Value| {
        text_at(gateway, "/spec/gatewayClassName") == CLASS
            && label(holder, USE_LABEL) == Some(name_of(gateway))
            && label(holder, NAMESPACE_LABEL).unwrap_or(namespace) == namespace_of(gateway)
            && matches!(label(gateway, FOR_LABEL), None | Some("service" | "all"))
    };
    text_at(service, "/spec/clusterIP") != "None" && mesh.objects.of_kind("Gateway").iter().any(is_named)
}
