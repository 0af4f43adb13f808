//! Reports policies that protect less than they seem to: they select no workload, or one that cannot enforce them.
//! A changed workload makes only the policies that select it be examined again.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::model::{
    ingress::{INGRESS_NAMES_VALUE, IngressNamespace, OwnGateways, SHARED_NAMESPACES},
    security::Target,
};

use super::targets::Resolved;
use crate::{
    compile::{
        Workload,
        finding::{Finding, Kind, join_names},
        inputs::{
            gateway_names,
            workload_changes::WorkloadChanges,
            workloads::{NamespaceWorkloads, Workloads, is_contested, selects},
        },
    },
    resource::{Body, istio::security::SecuritySpec},
};

const FIELD: &str = "spec.selector";

/// The findings for the policies of a namespace, or of the mesh, that depend on workloads.
#[derive(Clone, Debug, Default)]
pub(super) struct Coverage {
    /// In the order of the policies.
    by_policy: Vec<Vec<Finding>>,
    overlaps: Vec<Finding>,
    /// The positions of the policies that name a gateway which users may run themselves.
    naming_gateways: BTreeSet<usize>,
    /// The names of the mesh's own gateways that the findings assume.
    gateways: Option<OwnGateways>,
    has_workloads: bool,
}

impl Coverage {
    /// Brings the findings up to date. After a change of the policies it must be called on the default.
    pub(super) fn update(
        &mut self,
        scope: Option<&str>,
        policies: &[Resolved],
        workloads: &Workloads,
        changes: &WorkloadChanges,
        gateways: &OwnGateways,
    ) {
        let has_workloads = namespaces(scope, workloads).next().is_some();
        let is_new = self.by_policy.len() != policies.len();
        if is_new {
            let naming = policies.iter().enumerate().filter(|(_, policy)| names_gateway(policy));
            self.naming_gateways = naming.map(|(position, _)| position).collect();
        }
        // A policy of any namespace may name a gateway as its caller.
        let has_new_gateways =
            !self.naming_gateways.is_empty() && SHARED_NAMESPACES.iter().any(|namespace| changes.is_any_in(namespace));
        let has_new_names = self.gateways.as_ref() != Some(gateways);
        let are_all_outdated = is_new || has_new_names || self.has_workloads != has_workloads;
        if !are_all_outdated && !has_new_gateways && !changes.any(scope, |_| true) {
            return;
        }
        if has_new_names {
            self.gateways = Some(gateways.clone());
        }
        self.has_workloads = has_workloads;
        self.by_policy.resize(policies.len(), vec![]);
        let namespaces: Vec<_> = namespaces(scope, workloads).collect();
        for (position, (policy, findings)) in policies.iter().zip(&mut self.by_policy).enumerate() {
            let has_new_callers = has_new_gateways && self.naming_gateways.contains(&position);
            if are_all_outdated || has_new_callers || changes.any(scope, |workload| policy.selects(workload)) {
                *findings = misnamed_gateways(policy, gateways, workloads);
                findings.extend(older_sidecars(policy, &namespaces));
                let problem =
                    selector(policy).and_then(|target| selector_problem(scope, target, &namespaces, gateways));
                findings.extend(problem.map(|(kind, reason)| policy.located.finding(kind, FIELD, reason)));
            }
        }
        let peer_selectors = || peers(policies).map(|(_, target)| &target.labels);
        if is_new || changes.any(scope, |workload| is_contested(peer_selectors(), &workload.labels)) {
            self.overlaps = overlaps(policies, &namespaces);
        }
    }

    pub(super) fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.by_policy.iter().flatten().chain(&self.overlaps)
    }
}

fn namespaces<'a>(
    scope: Option<&str>,
    workloads: &'a Workloads,
) -> impl Iterator<Item = &'a NamespaceWorkloads> + use<'a> {
    let all = scope.is_none().then(|| workloads.namespaces()).into_iter().flatten();
    all.chain(scope.and_then(|namespace| workloads.in_namespace(namespace)))
}

/// Returns the target of a policy that chooses its workloads by labels.
fn selector(policy: &Resolved) -> Option<&Target> {
    policy.targets.first().filter(|target| !policy.has_references && !target.labels.is_empty())
}

/// Returns the PeerAuthentications that have a selector.
fn peers(policies: &[Resolved]) -> impl Iterator<Item = (&Resolved, &Target)> {
    let peers = policies.iter().filter(|one| matches!(one.located.object.body, Body::Security(SecuritySpec::Peer(_))));
    peers.filter_map(|policy| Some((policy, selector(policy)?)))
}

fn overlaps(policies: &[Resolved], namespaces: &[&NamespaceWorkloads]) -> Vec<Finding> {
    let mut findings = vec![];
    let mut first_peers = BTreeMap::new();
    for (policy, target) in peers(policies) {
        let selected = namespaces.iter().flat_map(|namespace| namespace.select(&target.labels));
        let firsts =
            selected.map(|one| (one, *first_peers.entry((one.identity.namespace(), &one.id)).or_insert(policy)));
        findings.extend(firsts.filter_map(|(workload, first)| overlap(policy, first, workload)).min());
    }
    findings
}

fn names_gateway(Resolved { located, .. }: &Resolved) -> bool {
    let Body::Security(SecuritySpec::Authorization(spec)) = &located.object.body else { return false };
    gateway_names::names_other_identity(spec, located.namespace())
}

fn misnamed_gateways(
    Resolved { located, .. }: &Resolved,
    gateways: &OwnGateways,
    workloads: &Workloads,
) -> Vec<Finding> {
    let Body::Security(SecuritySpec::Authorization(spec)) = &located.object.body else { return vec![] };
    let faults = gateway_names::misnamed_callers(spec, located.namespace(), gateways, workloads).into_iter();
    faults.map(|(field, reason)| located.finding(Kind::Unsupported, field, reason).advice()).collect()
}

fn older_sidecars(policy: &Resolved, namespaces: &[&NamespaceWorkloads]) -> Option<Finding> {
    let mut names = BTreeSet::new();
    for namespace in namespaces {
        let older = namespace.with_older_sidecars().filter(|workload| policy.selects(workload));
        names.extend(older.map(|workload| workload.id.to_string()));
    }
    (!names.is_empty()).then(|| {
        let names = join_names(names.iter());
        let reason = format!("the sidecars of {names} are of an older release and do not enforce it; upgrade them");
        policy.located.finding(Kind::NotEnforced, FIELD, reason)
    })
}

fn selector_problem(
    scope: Option<&str>,
    target: &Target,
    namespaces: &[&NamespaceWorkloads],
    gateways: &OwnGateways,
) -> Option<(Kind, String)> {
    let selected = || namespaces.iter().flat_map(|namespace| namespace.select(&target.labels));
    if selected().any(|workload| !workload.is_outside_mesh()) {
        return None;
    }
    if let Some(gateway) = gateways.selected_by(&target.labels) {
        let home = gateway.namespace;
        let namespace = scope.filter(|namespace| *namespace != home)?;
        let mut reason = format!("{namespace} has no such gateway; for the mesh's own, move it to {home}");
        if namespace == gateway.unused_names().namespace() {
            reason = format!("{reason}, because {}", gateway_names::remedy(gateway));
        } else if namespace == IngressNamespace::IstioIngress.as_str() {
            reason = format!("{reason}, or set {INGRESS_NAMES_VALUE}");
        }
        return Some((Kind::NoEndpoints, reason));
    }
    if selected().next().is_some() {
        return Some((Kind::NotEnforced, "no pod that it selects has a sidecar; turn injection on for them".into()));
    }
    let reason = "no workload has these labels; correct them, or the namespace of the policy";
    (!namespaces.is_empty()).then(|| (Kind::NoEndpoints, reason.into()))
}

/// Reports a PeerAuthentication that loses a workload to another. One that loses all possible ones is reported already.
fn overlap(policy: &Resolved, first: &Resolved, workload: &Workload) -> Option<Finding> {
    (!selects(&first.targets.first()?.labels, &policy.targets.first()?.labels)).then(|| {
        let (first, id) = (first.located.describe(), &workload.id);
        policy
            .located
            .finding(Kind::NotEnforced, FIELD, format!("{first} comes first for {id}; merge the two"))
            .advice()
    })
}
