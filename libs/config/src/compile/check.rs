//! Collects the findings of all objects.

mod ineffective_limits;
mod lifted_constraints;
mod overridden;
mod regions;

use std::collections::BTreeMap;

use isthmus_mesh::{name::ServiceName, service_address};

use super::{
    FailoverByService, Finding, LocalCluster,
    context::Context,
    finding::{Kind, NO_ADDRESS},
    inputs::{local_objects::LocalObjects, workloads::Workloads},
    misplaced,
    service::{
        compiled_service::{CompiledService, Services},
        references,
    },
    service_index::ServiceIndex,
};

/// The most services that are reported for having no address. Thousands of equal findings would hide all others.
const MAX_MISSING_ADDRESSES: usize = 20;
/// The kind and the field of such a finding. The parser refuses an invalid name, so no other finding has both.
pub(super) const MISSING_ADDRESS: (Kind, &str) = (Kind::Invalid, "metadata.name");

/// Returns the findings that depend on several objects or services, in no order.
pub(super) fn findings(
    context: &Context,
    cluster: &LocalCluster,
    objects: &LocalObjects,
    services: &Services,
    index: &ServiceIndex,
) -> Vec<Finding> {
    let losers: Vec<_> =
        index.with_lost_hosts.iter().filter_map(|name| services.get(name).map(AsRef::as_ref)).collect();
    let mut findings = lost_hosts(&losers);
    findings.extend(misplaced::policies(objects, &context.roots));
    regions::check(context, cluster, objects, &mut findings);
    references::check_policies(objects, services, &mut findings);
    references::check_clusters(objects.shared(), context, &mut findings);
    findings
}

/// Returns the findings for failover policies and limits without effect.
pub(super) fn policies(
    context: &Context,
    objects: &LocalObjects,
    services: &Services,
    failover: &FailoverByService,
) -> Vec<Finding> {
    let mut findings = vec![];
    ineffective_limits::check(&context.local_cluster, objects, services, failover, &mut findings);
    overridden::check(context, objects, failover, &mut findings);
    lifted_constraints::check(context, objects, failover, &mut findings);
    findings
}

/// Returns the findings for VirtualServices whose hosts others route. One that has no host left has no effect at all.
fn lost_hosts(services: &[&CompiledService]) -> Vec<Finding> {
    let mut by_object = BTreeMap::<(&str, Option<usize>), usize>::new();
    let lost = || services.iter().flat_map(|service| service.lost_hosts());
    lost().for_each(|lost| *by_object.entry((&lost.finding.file, lost.finding.position)).or_default() += 1);
    let finding = |lost: &super::routing::rules::LostHost| {
        let count = by_object.get(&(lost.finding.file.as_str(), lost.finding.position)).copied().unwrap_or_default();
        let kind = if count >= lost.hosts { Kind::Conflicted } else { Kind::Invalid };
        Finding { kind, is_advice: true, ..lost.finding.clone() }
    };
    lost().map(finding).collect()
}

/// Reports the first services for which the sidecars of the demo have no address left. Other sidecars have enough.
pub(super) fn missing_addresses(workloads: &Workloads, services: &Services, index: &ServiceIndex) -> Vec<Finding> {
    let count = service_address::INDEXES.count();
    if !workloads.need_service_addresses() {
        return vec![];
    }
    let finding = |name: &ServiceName, service: &CompiledService| {
        let defined = service.draft.as_ref().filter(|draft| draft.defined);
        let (file, position) =
            defined.map_or((format!("ServiceImport/{name}"), None), |draft| draft.defined_at.clone());
        let reason = format!(
            "{name} {NO_ADDRESS} for the workloads of the demo: other services have all {count}, or the rest is kept for \
             smaller namespaces. Remove services; the address of one that is gone is free after an hour. Clients with an \
             HTTP proxy setting reach it meanwhile"
        );
        let (kind, field) = MISSING_ADDRESS;
        Finding { file, position, line: 0, field: field.into(), kind, reason, is_advice: false }
    };
    let without = index.without_address.iter().filter_map(|name| services.get_key_value(name));
    without.take(MAX_MISSING_ADDRESSES).map(|(name, service)| finding(name, service)).collect()
}
