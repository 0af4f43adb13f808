//! `/validate`: denies objects that control would reject, with the field and the reason. Objects of Istio and of the
//! Gateway API only get a warning, because another controller in the cluster may support what this mesh does not.

use isthmus_config::resource::{
    Object, ObjectError, cluster_annotations, gateway_api, istio::security, parse_documents, recover_policies,
};
use serde_json::Value;

use super::review::{AdmissionRequest, AdmissionResponse};

/// The file name in parse errors. Messages leave it out.
const FILE: &str = "object";
/// The end of the API groups of Istio's objects.
const ISTIO_GROUPS: &str = ".istio.io/";
/// Most errors in one message.
const MAX_ERRORS: usize = 10;

/// Parses an object as control does, and returns the errors.
#[must_use]
pub fn review(request: &AdmissionRequest) -> AdmissionResponse {
    // Deletions and changes of the metadata or status must not fail because of an invalid spec.
    let content = |object: &Value| {
        let annotation = |key: &str| object.pointer("/metadata/annotations")?.get(key).cloned();
        (object.get("spec").cloned(), cluster_annotations::ALL.map(annotation))
    };
    let is_unchanged = !request.old_object.is_null() && content(&request.old_object) == content(&request.object);
    let is_being_deleted = request.object.pointer("/metadata/deletionTimestamp").is_some_and(|at| !at.is_null());
    if request.object.is_null() || is_unchanged || is_being_deleted || !request.sub_resource.is_empty() {
        return AdmissionResponse::allowed();
    }
    // On several lines, because messages quote the line.
    let Ok(text) = serde_json::to_string_pretty(&request.object) else { return AdmissionResponse::allowed() };
    let denial = || recover_policies(&text).first().and_then(Object::denial);
    let mut messages = vec![];
    for parsed in parse_documents(FILE, &text) {
        let errors = parsed.err().unwrap_or_default();
        if let Some(ObjectError { reason, .. }) = errors.iter().find(|error| error.field == "kind") {
            return AdmissionResponse::with_warning(match denial() {
                Some(denial) => format!("in Isthmus, {denial}: {reason}"),
                None => format!("{reason}: it has no effect on the mesh"),
            });
        }
        messages.extend(errors.iter().map(|error| message(&error.field, &error.reason)));
    }
    if messages.is_empty() {
        return AdmissionResponse::allowed();
    }
    messages.truncate(MAX_ERRORS);
    let message_text = messages.join("; ");
    let version = request.object.get("apiVersion").and_then(Value::as_str).unwrap_or_default();
    if version.starts_with(security::GROUP) {
        let denial = "denies all requests to the workloads that it selects";
        let otherwise = if request.old_object.is_null() { "" } else { "keeps the last valid version, or else " };
        return AdmissionResponse::with_warning(format!(
            "invalid policy, so Isthmus {otherwise}{denial}: {message_text}"
        ));
    }
    if version.contains(ISTIO_GROUPS) || version.starts_with(gateway_api::GROUP) {
        let otherwise = denial().map(|denial| format!(", or else {denial}")).unwrap_or_default();
        return AdmissionResponse::with_warning(format!(
            "Isthmus ignores this version and keeps the last valid one{otherwise}: {message_text}"
        ));
    }
    AdmissionResponse::denied(message_text)
}

fn message(field: &str, reason: &str) -> String {
    if field.is_empty() { reason.to_owned() } else { format!("{field}: {reason}") }
}
