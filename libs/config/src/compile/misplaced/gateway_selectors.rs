//! Reports selectors that look for one of the mesh's own gateways in the namespace of its other names.

use isthmus_mesh::model::ingress::OwnGateway;

use crate::{
    compile::{
        finding::Kind,
        inputs::{
            gateway_names::{Labels, remedy},
            root_namespaces::RootNamespaces,
        },
        shared_sources::{SharedOutput, SharedSources},
    },
    resource::Body,
};

/// Reports the objects that select a gateway in the namespace where it does not run. Security policies have a check of
/// their own.
pub(crate) fn report_selectors(sources: &SharedSources<'_>, output: &mut SharedOutput) {
    for gateway in sources.own_gateways().iter() {
        report_for(gateway, sources, output);
    }
}

fn report_for(gateway: &OwnGateway, sources: &SharedSources<'_>, output: &mut SharedOutput) {
    let namespace = gateway.unused_names().namespace();
    let selects_gateway = |selector: &Labels| sources.own_gateways().selected_by(selector) == Some(gateway);
    let is_root = RootNamespaces::new(sources.mesh_config()).contains(namespace);
    let of_services = sources.services_in(namespace).flat_map(|one| sources.objects_of(&one.service.name));
    let services = of_services.filter(|located| matches!(located.object.body, Body::Service(_)));
    for located in sources.objects.shared().filter(|located| located.namespace() == namespace).chain(services) {
        let Some((field, selector)) =
            selector_of(&located.object.body, is_root).filter(|(_, one)| selects_gateway(one))
        else {
            continue;
        };
        // A gateway of the user's own may run there.
        if sources.workloads_with(namespace, selector).next().is_none() {
            let reason = format!("{namespace} has no such gateway; {}", remedy(gateway));
            output.findings.push(located.finding(Kind::NoEndpoints, field, reason));
        }
    }
}

/// Returns the selector by which an object chooses among the workloads of its own namespace, with its field.
pub(crate) fn selector_of(body: &Body, is_root: bool) -> Option<(&'static str, &Labels)> {
    match body {
        Body::Service(spec) => Some(("spec.selector", &spec.selector)),
        Body::RateLimit(spec) => Some(("spec.selector", &spec.selector.match_labels)),
        Body::Telemetry(spec) => Some(("spec.selector", &spec.selector.match_labels)),
        Body::DestinationRule(spec) => Some(("spec.workloadSelector", &spec.workload_selector.as_ref()?.match_labels)),
        Body::EnvoyFilter(spec) if !is_root => Some(("spec.workloadSelector", &spec.workload_selector.labels)),
        Body::TrafficExtension(spec) if !is_root => Some(("spec.selector", &spec.selector.match_labels)),
        _ => None,
    }
}
