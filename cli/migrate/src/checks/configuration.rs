//! Compiles a cluster's objects as `isthmus analyze` does, and decides what each message means for a move.

use anyhow::Result;
use isthmus_config::{
    analysis::{
        InputFile, Level, Message,
        internal::{Cause, messages_and_causes},
    },
    compile::internal::{is_gateway_service, superfluous_fields},
    resource::{config_map, istio::security},
};
use serde_json::Value;

use super::{loss::is_loss, reach};
use crate::{
    finding::Finding,
    mesh::Mesh,
    objects::{group_of, kind_of, namespace_of, strings},
    values::as_operator,
};

/// The codes of messages that say nothing about a move. Istio has the same unreachable rules, Secrets are not read, and
/// ambient namespaces have a finding of their own.
const IRRELEVANT: [&str; 4] = ["UnreachableRule", "IneffectiveMatch", "SecretNotFound", "Ambient"];

/// # Errors
/// Fails if the objects cannot be compiled at all.
pub fn findings(mesh: &Mesh<'_>) -> Result<Vec<Finding>> {
    let operator = as_operator(&mesh.mesh_config.accepted);
    let mut objects: Vec<&Value> = mesh.objects.all().filter(|object| is_configuration(object)).collect();
    objects.extend(mesh.workloads().map(|workload| workload.object));
    // Each object is a file whose name is its index, so that a message leads back to its object.
    let inputs = objects.iter().copied().chain([&operator]);
    let files: Vec<_> = inputs.enumerate().map(|(index, object)| as_file(index, object)).collect();
    let mut findings = vec![];
    let (messages, causes) = messages_and_causes(&files)?;
    for message in messages {
        if IRRELEVANT.contains(&message.code.name) {
            continue;
        }
        match message.file.parse().ok().and_then(|index: usize| objects.get(index)) {
            Some(object) if is_only_true_of_files(&message, object) => {}
            Some(object) => findings.extend(defer_for_gateways(
                of_object(&message, causes.get(&message), object, mesh),
                object,
                mesh,
            )),
            // The message is about the `meshConfig`, which has no object of its own.
            None => findings.push(finding(&message, message.level, mesh.istio.config_map).in_all_namespaces()),
        }
    }
    Ok(findings)
}

fn is_configuration(object: &Value) -> bool {
    match kind_of(object) {
        "Namespace" | "Service" | "Ingress" | "IngressClass" => true,
        "ConfigMap" => {
            let mut keys = config_map::PATCHES.into_iter().chain([config_map::ROOTS]);
            keys.any(|key| object.get("data").is_some_and(|data| data.get(key).is_some()))
        }
        _ => group_of(object).ends_with(".istio.io") || group_of(object).starts_with("gateway.networking."),
    }
}

fn as_file(index: usize, object: &Value) -> InputFile {
    let mut object = object.clone();
    // The record of field managers is often larger than the object, and would count towards the limits.
    if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
        metadata.remove("managedFields");
    }
    InputFile { name: index.to_string(), text: Ok(object.to_string()), is_found: false }
}

/// Returns true for the message that all Gateways share one ingress. On Kubernetes each has proxies of its own.
fn is_only_true_of_files(message: &Message, object: &Value) -> bool {
    (security::KINDS.contains(&kind_of(object)) || kind_of(object) == "TrafficExtension")
        && message.code.name == "Unsupported"
        && message.field.starts_with("spec.targetRef")
}

fn of_object(message: &Message, cause: Option<&Cause>, object: &Value, mesh: &Mesh<'_>) -> Finding {
    let code = message.code.name;
    let kind = kind_of(object);
    // Istio applies a DestinationRule of a third namespace to no other callers either, whatever its `exportTo` says.
    if kind == "VirtualService" && code == "Unsupported" && message.field == "spec.exportTo" {
        return reach::of_export(
            Finding { code: "RouteScope", ..finding(message, Level::Error, object) },
            object,
            mesh,
        );
    }
    if !is_loss(message, cause, object, mesh) {
        let mut warning = finding(message, message.level.min(Level::Warning), object);
        if cause == Some(&Cause::GatewayNames) || misses_gateway_service(message, object) {
            warning =
                warning.remedy("change nothing while Istio's gateway runs; do this when you replace that gateway");
        } else if kind == "EnvoyFilter" && is_superfluous(&message.field, object) {
            warning = warning.remedy("Istio's proxies may need it, so remove it only after they have moved");
        }
        return reach::of_selector(warning, object, mesh);
    }
    let remedy = "change or remove the object, or leave the namespaces that need it with Istio";
    let error = finding(message, Level::Error, object).remedy(remedy);
    if kind == "DestinationRule" && reach::is_applied_by_callers(object) {
        reach::of_destination_rule(error, object, mesh)
    } else if reach::is_applied_by_callers(object) {
        reach::of_export(error, object, mesh)
    } else if reach::is_applied_by_gateways(object, mesh) {
        reach::of_gateways(error, object, mesh)
    } else {
        reach::of_selector(error, object, mesh)
    }
}

/// Returns true if an object of Istio refers to the Service of a gateway that the chart would create.
fn misses_gateway_service(message: &Message, object: &Value) -> bool {
    if message.code.name != "ServiceNotFound" || !group_of(object).ends_with(".istio.io") {
        return false;
    }
    let pointer = format!("/{}", message.field.replace(['.', '['], "/").replace(']', ""));
    object.pointer(&pointer).into_iter().flat_map(strings).any(|host| is_gateway_service(host, namespace_of(object)))
}

/// Returns true if the mesh advises to remove a field of an EnvoyFilter.
fn is_superfluous(field: &str, filter: &Value) -> bool {
    let spec = filter.get("spec").and_then(|spec| serde_json::from_value(spec.clone()).ok());
    spec.is_some_and(|spec| superfluous_fields(&spec).contains(field))
}

/// Splits a warning off an error, for the namespaces whose applications can move while Istio's gateways apply the object.
fn defer_for_gateways(mut finding: Finding, object: &Value, mesh: &Mesh<'_>) -> Vec<Finding> {
    // An invalid security policy may deny more than it selects, and a ServiceEntry selects endpoints, not its callers.
    let is_invalid_policy = finding.code == "Invalid" && security::KINDS.contains(&kind_of(object));
    if finding.level != Level::Error || is_invalid_policy || reach::is_applied_by_callers(object) {
        return vec![finding];
    }
    let mut deferred = vec![];
    for (&name, namespace) in &mesh.namespaces {
        if finding.namespaces.contains(name) && reach::stays_with_istio(object, namespace, mesh) {
            finding.namespaces.remove(name);
            deferred.push(name);
        }
    }
    if deferred.is_empty() {
        return vec![finding];
    }
    let remedy = "only gateways apply the object; change or remove it before you replace them";
    let warning = Finding { level: Level::Warning, ..finding.clone() }.remedy(remedy).in_namespaces(deferred);
    // The report leaves out an error that has no namespace left.
    vec![finding, warning]
}

fn finding(message: &Message, level: Level, object: &Value) -> Finding {
    let reason = match message.field.as_str() {
        "" | "kind" => message.reason.clone(),
        field => format!("{field}: {}", message.reason),
    };
    Finding { field: message.field.clone(), ..Finding::new(level, message.code.name, object, reason) }
}
