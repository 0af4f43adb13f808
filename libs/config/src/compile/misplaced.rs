//! Reports objects that reach fewer proxies than their namespace suggests.
//!
//! Users of Istio keep mesh-wide objects in a root namespace, and the objects for a gateway in the namespace of that
//! gateway. The mesh's own gateways may run in another namespace, and not every kind has a mesh-wide form.

pub(super) mod gateway_selectors;

use std::collections::BTreeMap;

use isthmus_mesh::{
    model::ingress::{OwnGateway, SHARED_NAMESPACES},
    name::SYSTEM_NAMESPACE,
};

use super::{
    finding::{Finding, Kind},
    inputs::{
        local_objects::LocalObjects,
        located::Located,
        root_namespaces::{DEFAULT_ROOTS, RootNamespaces},
        workloads::selects,
    },
    shared_sources::{SharedOutput, SharedSources},
};
use crate::resource::{Body, config_map::CLASS_LABEL, istio::policy_target::Selection};

type Labels = BTreeMap<String, String>;

pub(super) fn report(sources: &SharedSources<'_>, output: &mut SharedOutput) {
    let roots = RootNamespaces::new(sources.mesh_config());
    for located in sources.objects.shared() {
        let finding = outside_configured_root(located, &roots)
            .or_else(|| without_proxies(located, &roots, sources))
            .or_else(|| class_defaults(located));
        output.findings.extend(finding);
    }
}

/// Reports the security policies that would be for the whole mesh if `rootNamespace` were not set.
pub(super) fn policies(objects: &LocalObjects, roots: &RootNamespaces) -> Vec<Finding> {
    let mut findings = vec![];
    for namespace in DEFAULT_ROOTS {
        let Some(reason) = roots.why_not_root(namespace) else { continue };
        for located in objects.policies().get(namespace).into_iter().flat_map(|policies| policies.values()) {
            if matches!(&located.object.body, Body::Security(spec) if spec.selection() == Selection::default()) {
                findings.push(located.finding(Kind::Unsupported, "metadata.namespace", reason.clone()).advice());
            }
        }
    }
    findings
}

/// Returns the field and the labels by which an object selects proxies. `None`: it has targets, or another kind.
fn selector(body: &Body) -> Option<(&'static str, &Labels)> {
    Some(match body {
        Body::Sidecar(spec) => ("spec.workloadSelector", &spec.workload_selector.labels),
        Body::EnvoyFilter(spec) if spec.target_refs.is_empty() => {
            ("spec.workloadSelector", &spec.workload_selector.labels)
        }
        Body::Telemetry(spec) if spec.target_ref.is_none() && spec.target_refs.is_empty() => {
            ("spec.selector", &spec.selector.match_labels)
        }
        Body::TrafficExtension(spec) if spec.target_refs.is_empty() => ("spec.selector", &spec.selector.match_labels),
        Body::RateLimit(spec) => ("spec.selector", &spec.selector.match_labels),
        _ => return None,
    })
}

/// Returns true if an object is for the proxies of all namespaces when it is in a root namespace.
pub(super) fn has_mesh_wide_form(body: &Body) -> bool {
    match body {
        Body::EnvoyFilter(_) => true,
        Body::TrafficExtension(spec) => spec.target_refs.is_empty(),
        Body::Sidecar(_) | Body::Telemetry(_) => selector(body).is_some_and(|(_, labels)| labels.is_empty()),
        _ => false,
    }
}

/// Reports an object without a selector that would be for the whole mesh if `rootNamespace` were not set.
fn outside_configured_root(located: &Located, roots: &RootNamespaces) -> Option<Finding> {
    let body = &located.object.body;
    selector(body).filter(|(_, labels)| labels.is_empty() && has_mesh_wide_form(body))?;
    Some(located.finding(Kind::Unsupported, "metadata.namespace", roots.why_not_root(located.namespace())?))
}

/// Reports an object in a root namespace or in a namespace for gateways that selects no proxy there.
fn without_proxies(located: &Located, roots: &RootNamespaces, sources: &SharedSources<'_>) -> Option<Finding> {
    let body = &located.object.body;
    let namespace = located.namespace();
    let (field, labels) = selector(body)?;
    let is_relevant =
        if roots.contains(namespace) { !has_mesh_wide_form(body) } else { SHARED_NAMESPACES.contains(&namespace) };
    // Gateways follow no Sidecar object.
    let fits = |gateway: &&OwnGateway| !matches!(body, Body::Sidecar(_)) && selects(labels, &gateway.labels);
    let fitting: Vec<_> = sources.own_gateways().iter().filter(fits).collect();
    if !is_relevant || fitting.iter().any(|gateway| gateway.namespace == namespace) {
        return None;
    }
    // `gateway_selectors` reports such an object, and names the value that moves the gateways to its namespace.
    if !labels.is_empty() && fitting.iter().any(|gateway| gateway.unused_names().namespace() == namespace) {
        return None;
    }
    if sources.workloads_with(namespace, labels).next().is_some() {
        return None;
    }
    let remedy = match fitting.first() {
        Some(gateway) => format!("for the mesh's own gateways, move it to {}", gateway.namespace),
        None => "move it to the namespace of its workloads".into(),
    };
    let reason = format!("it is only for proxies in {namespace}, and selects none there; {remedy}");
    Some(located.finding(Kind::NoEndpoints, field, reason))
}

/// Reports defaults for a GatewayClass outside the fixed namespaces in which they count, whatever the root namespaces are.
fn class_defaults(located: &Located) -> Option<Finding> {
    let namespace = located.namespace();
    let has_defaults =
        matches!(located.object.body, Body::ConfigMap(_)) && located.object.metadata.labels.contains_key(CLASS_LABEL);
    (has_defaults && !DEFAULT_ROOTS.contains(&namespace)).then(|| {
        let reason =
            format!("the label {CLASS_LABEL} has no effect in {namespace}; move the ConfigMap to {SYSTEM_NAMESPACE}");
        located.finding(Kind::Unsupported, "metadata.namespace", reason)
    })
}
