//! Finds out what an object guards. Valid objects, invalid objects and texts that are not YAML are read by the same rules,
//! which forgive misspelt and misplaced fields.
//!
//! A ServiceExport, a route and the Gateway of an ingress only grant access, so nothing has to stand in for them.

mod fields;
mod filters;
mod settings;

use std::sync::Arc;

use isthmus_mesh::name::ServiceName;

pub(super) use self::fields::Fields;
use super::{
    invalid_policy::{field, first_text, selection},
    kinds,
    node::Node,
    spelling::resembles,
};
use crate::resource::{
    Object,
    gateway_api::GROUP as GATEWAY_API,
    guard::Guard,
    istio::{
        policy_target::Selection,
        security::{AUTHORIZATION, GROUP as SECURITY, PEER, REQUEST},
        traffic_extension::{GROUP as EXTENSIONS, WASM_PLUGIN},
    },
};

const NETWORKING: &str = "networking.istio.io";

/// The kinds that may be guards: the name, the API group, and fields that tell the kind from the others of its group.
pub(super) const KINDS: [(&str, &str, &[&str]); 14] = [
    (PEER, SECURITY, &["mtls", "portLevelMtls"]),
    (REQUEST, SECURITY, &["jwtRules"]),
    (AUTHORIZATION, SECURITY, &["metadata"]),
    ("EnvoyFilter", NETWORKING, &["configPatches"]),
    ("TrafficExtension", EXTENSIONS, &["lua", "wasm"]),
    (WASM_PLUGIN, EXTENSIONS, &["url"]),
    ("RateLimit", "isthmus.dev", &["rules"]),
    ("Sidecar", NETWORKING, &["egress", "ingress", "outboundTrafficPolicy"]),
    ("IstioOperator", "install.istio.io", &["meshConfig"]),
    ("DestinationRule", NETWORKING, &["trafficPolicy"]),
    ("BackendTLSPolicy", GATEWAY_API, &["caCertificateRefs", "wellKnownCACertificates"]),
    ("MeshCluster", "isthmus.dev", &["consent", "imports", "operators"]),
    ("Gateway", GATEWAY_API, &["gatewayClassName"]),
    ("Namespace", "", &[]),
];

/// Returns the kind of guard that a document was meant to be.
pub(super) fn kind_of(head: &Node<'_>, fields: Fields<'_>) -> Option<&'static str> {
    let text = |name| field(head, name).and_then(first_text).unwrap_or_default();
    let written = text("kind");
    let group = text("apiVersion").split_once('/').map_or("", |(group, _)| group);
    // Other products have kinds of the same names.
    let is_own = |own| own == SECURITY || !group.contains('.') || group.ends_with("istio.io") || resembles(group, own);
    if let Some((kind, ..)) = KINDS.iter().find(|(kind, own, _)| resembles(written, kind) && is_own(*own)) {
        return Some(kind);
    }
    if kinds::reader_of(group, written).is_some() {
        return None;
    }
    let by_fields = KINDS.iter().find(|(_, own, names)| group == *own && fields.any(|key, _| names.contains(&key)));
    by_fields.map(|(kind, ..)| *kind)
}

/// Returns what an object of a known kind guards.
pub(super) fn of_tree(kind: &str, root: &Node<'_>) -> Option<Arc<Guard>> {
    KINDS.iter().find(|(name, group, _)| *name == kind && *group != SECURITY)?;
    read(kind, &selection(root.get("spec").unwrap_or(root)), Fields::Tree(root)).map(Arc::new)
}

/// Returns what a document guards. `None`: it restricts nothing, or is a security policy.
pub(super) fn read(kind: &str, selection: &Selection, fields: Fields<'_>) -> Option<Guard> {
    match kind {
        "EnvoyFilter" => filters::envoy_filter(selection, fields),
        "TrafficExtension" | WASM_PLUGIN => filters::extension(kind, selection, fields),
        "RateLimit" => Some(filters::rate_limit(selection, fields)),
        "Sidecar" => settings::sidecar(selection, fields),
        "IstioOperator" => settings::mesh_config(fields),
        "DestinationRule" => settings::destination_rule(selection, fields),
        "BackendTLSPolicy" => settings::backend_tls(selection, fields),
        "MeshCluster" => settings::mesh_cluster(fields),
        "Gateway" => settings::waypoint(fields),
        "Namespace" => settings::namespace(fields),
        _ => None,
    }
}

/// Returns the field and the reason if a mistake would move a guard away from the namespace that it protects.
pub(super) fn namespace_error(object: &Object) -> Option<(String, String)> {
    object.guard()?;
    let is_namespace = |field: &str| field.strip_prefix("metadata.").is_some_and(|name| resembles(name, "namespace"));
    if let Some(misspelt) = object.source.ignored.iter().find(|ignored| is_namespace(&ignored.field)) {
        return Some((misspelt.field.clone(), misspelt.reason.clone()));
    }
    let error = ServiceName::new(&object.metadata.namespace, "any").err()?;
    Some(("metadata.namespace".into(), error.to_string()))
}
