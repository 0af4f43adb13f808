//! What only the other crates of Isthmus need of a compilation, such as findings for which [`Kind`] can gain no variant.
//! It may change in any release.

use isthmus_mesh::{
    model::{
        Endpoint, Resource,
        ingress::{GatewayNames, OwnGateways},
    },
    name::ServiceName,
    persistent_map::internal::Slot,
    telemetry::MeshConfig,
};

pub use super::filters::envoy_filter::superfluous_fields;
use super::{
    Resources,
    check::MISSING_ADDRESS,
    finding::{Finding, Kind},
    inputs::{
        gateway_names::{Labels, misnamed_callers},
        workloads::Workloads,
    },
    misplaced::gateway_selectors::selector_of,
    telemetry::missing_providers,
};
pub(crate) use super::{
    gateway_api::backend::destination as backend_destination,
    inputs::{
        attached::parent_service,
        hosts::{resolve_host, services_of},
    },
};
use crate::resource::{Body, Object, istio::security::SecuritySpec};

/// Returns the endpoints that a service has in this cluster with a proxy. Those of other clusters stay packed.
#[must_use]
pub fn local_endpoints<'a>(resources: &'a Resources, service: &ServiceName) -> &'a [Endpoint] {
    match resources.slot(format!("endpoints/{service}").as_str()).and_then(Slot::abridged).map(AsRef::as_ref) {
        Some(Resource::Endpoints(endpoints)) => &endpoints.local,
        _ => &[],
    }
}

/// Returns true for the finding of a service for which a machine has no address left.
#[must_use]
pub fn is_missing_address(kind: Kind, field: &str) -> bool {
    (kind, field) == MISSING_ADDRESS
}

/// Returns true if a host in an object of `namespace` is the Service of one of the mesh's own gateways, under any names.
#[must_use]
pub fn is_gateway_service(host: &str, namespace: &str) -> bool {
    let Ok(service) = resolve_host(host, namespace) else { return false };
    [GatewayNames::Istio, GatewayNames::Isthmus].into_iter().any(|names| names.gateway_of(&service).is_some())
}

/// Returns true if the field of a finding selects or admits one of the mesh's own gateways by names that it does not have.
pub(crate) fn names_absent_gateway(finding: &Finding, object: &Object, gateways: &OwnGateways) -> bool {
    let namespace = object.metadata.namespace.as_str();
    let misses = |selector: &Labels| {
        gateways.selected_by(selector).is_some_and(|gateway| gateway.unused_names().namespace() == namespace)
    };
    match (finding.kind, &object.body) {
        (Kind::Unsupported, Body::Security(SecuritySpec::Authorization(spec))) => {
            let callers = misnamed_callers(spec, namespace, gateways, &Workloads::default());
            callers.iter().any(|(field, _)| *field == finding.field)
        }
        (Kind::NoEndpoints, Body::Security(spec)) => misses(&spec.selection().selector.match_labels),
        (Kind::NoEndpoints, body) => {
            selector_of(body, false).is_some_and(|(field, selector)| field == finding.field && misses(selector))
        }
        _ => false,
    }
}

/// Returns the provider that the field of a finding names, and that the mesh configuration lacks.
pub(crate) fn missing_provider<'a>(finding: &Finding, object: &'a Object, config: &MeshConfig) -> Option<&'a str> {
    match (finding.kind, &object.body) {
        (Kind::NoProvider, Body::Security(SecuritySpec::Authorization(spec))) => Some(&spec.provider.as_ref()?.name),
        (Kind::Invalid, Body::Telemetry(spec)) => {
            missing_providers(config, spec).into_iter().find(|one| one.field == finding.field).map(|one| one.name)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_about_providers_and_the_names_of_gateways_have_their_cause() {
        use crate::analysis::{
            InputFile,
            internal::{Cause, messages_and_causes},
        };
        let provider = |name: &str| Some(Cause::MissingProvider(name.into()));
        let policy = "apiVersion: security.istio.io/v1, kind: AuthorizationPolicy";
        let telemetry = "apiVersion: telemetry.istio.io/v1, kind: Telemetry";
        let from_ingress = "rules: [{from: [{source: {principals: [a/ns/istio-system/sa/istio-ingressgateway]}}]}]";
        for (kind, spec, cause) in [
            (policy, "action: CUSTOM, provider: {name: opa}, rules: [{}]", provider("opa")),
            (telemetry, "accessLogging: [{providers: [{name: envoy}, {name: otel}]}]", provider("otel")),
            (policy, from_ingress, Some(Cause::GatewayNames)),
            (telemetry, "selector: {matchLabels: {istio: ingressgateway}}", Some(Cause::GatewayNames)),
            (policy, "action: DENY, rules: [{}], selector: {matchLabels: {app: other}}", None),
        ] {
            let text = format!("{{{kind}, metadata: {{name: a, namespace: istio-system}}, spec: {{{spec}}}}}");
            let file = InputFile { name: "a".into(), text: Ok(text), is_found: false };
            let (messages, causes) = messages_and_causes(&[file]).unwrap();
            assert_eq!(causes.into_values().next(), cause, "{spec}: {messages:?}");
        }
    }

    #[test]
    fn a_field_without_effect_is_superfluous() {
        let spec = "configPatches: [{applyTo: LISTENER, patch: {operation: MERGE, value: {per_connection_buffer_limit_bytes: 32768}}}]";
        let fields = superfluous_fields(&serde_saphyr::from_str(spec).unwrap());
        assert_eq!(Vec::from_iter(fields), ["spec.configPatches[0].patch.value.per_connection_buffer_limit_bytes"]);
    }
}
