//! Reports scripts that run for fewer requests than they seem to. A script is often a check, so silence would look like safety.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::model::filter::{Direction, Filter};

use super::fallbacks;
use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::{located::Located, named::ISTIO_GATEWAY},
        shared_sources::SharedSources,
    },
    resource::{Body, guard::consequence},
};

/// Returns true if a namespace has a Gateway. Its pods are no workloads, and may have any labels.
fn has_gateway(namespace: &str, sources: &SharedSources<'_>) -> bool {
    [ISTIO_GATEWAY, "Gateway"].into_iter().any(|kind| sources.reader.of_kind(kind, namespace).next().is_some())
}

/// Reports an object none of whose scripts any proxy runs. `namespace` is that of its filters, and `None` for all.
pub(super) fn report_selector(
    located: &Located,
    namespace: Option<&str>,
    filters: &[Filter],
    sources: &SharedSources<'_>,
) -> Option<Finding> {
    let (field, for_gateways) = match &located.object.body {
        Body::EnvoyFilter(_) => ("spec.workloadSelector", "context: GATEWAY"),
        // A target has a check of its own.
        Body::TrafficExtension(spec) if spec.target_refs.is_empty() => ("spec.selector", "mode: CLIENT"),
        _ => return None,
    };
    let scripts: Vec<_> = filters.iter().filter(|filter| filter.action.sources().next().is_some()).collect();
    let labels = scripts.first().map(|script| &script.labels).filter(|labels| !labels.is_empty())?;
    let directions: Vec<_> = scripts.iter().flat_map(|script| &script.directions).collect();
    let is_for_gateways = directions.contains(&&Direction::Ingress);
    let selects_pods = |namespace| sources.workloads_with(namespace, labels).next().is_some();
    let reason = if let Some(gateway) = sources.own_gateways().selected_by(labels) {
        // `gateway_selectors` reports an object in the namespace of the other names.
        let is_usual = |namespace: &&str| [gateway.namespace, gateway.unused_names().namespace()].contains(namespace);
        match namespace.filter(|namespace| !is_usual(namespace) && !selects_pods(namespace)) {
            Some(own) => format!("{own} has no such gateway; for the mesh's own, move it to {}", gateway.namespace),
            None if is_for_gateways => return None,
            None => format!("it selects a gateway, and its script is only for sidecars; write {for_gateways}"),
        }
    } else {
        let namespace = namespace?;
        let is_only_for_gateways = directions.iter().all(|direction| **direction == Direction::Ingress);
        let may_select_gateway = is_for_gateways && has_gateway(namespace, sources);
        match (selects_pods(namespace), is_only_for_gateways) {
            // In files that are analysed, the Deployment of a gateway counts as a workload.
            (true, true) if !may_select_gateway => {
                "it selects sidecars, and its script is only for gateways; correct the context".into()
            }
            // Without any workload, the files that are analysed may only lack them.
            (false, false) if !may_select_gateway && has_pods(namespace, sources) => {
                "no workload has these labels; correct them, or the namespace of the object".into()
            }
            _ => return None,
        }
    };
    Some(located.finding(Kind::NoEndpoints, field, reason))
}

fn has_pods(namespace: &str, sources: &SharedSources<'_>) -> bool {
    sources.workloads_with(namespace, &BTreeMap::new()).next().is_some()
}

/// Reports a script of a namespace that selects a pod in ambient mode. `filters` are those of the object.
pub(super) fn report_ambient_pods(
    located: &Located,
    filters: &[Filter],
    sources: &SharedSources<'_>,
) -> Option<Finding> {
    let translated: BTreeSet<_> = filters.iter().filter(|it| it.is_fallback).map(|it| &it.origin).collect();
    let scripts = filters.iter().filter(|it| it.action.sources().next().is_some() && !translated.contains(&it.origin));
    let denial = filters.iter().find(|filter| fallbacks::is_denial(filter));
    let selectors: BTreeSet<_> = scripts.chain(denial).map(|script| &script.labels).collect();
    let mut pods = selectors.into_iter().flat_map(|labels| sources.workloads_with(located.namespace(), labels));
    let pod = pods.find(|pod| pod.is_ambient())?;
    let reason = format!(
        "its script does not run for pods in ambient mode, such as {}, because their proxy holds the keys of other \
         namespaces; give them sidecars, or move the object to a root namespace",
        pod.id
    );
    Some(match denial {
        Some(_) => {
            located.finding(Kind::DeniesAll, "spec", format!("{reason}. At these pods, {}", consequence::REQUESTS))
        }
        None => located.finding(Kind::NotEnforced, "spec", reason),
    })
}
