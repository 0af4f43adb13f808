//! Who changed an object. The API server keeps no user with it, but the name of each program that set a field.

use kube::core::ObjectMeta;

/// The annotation in which a document has the result of `last_of_spec`.
pub const MANAGER_ANNOTATION: &str = "isthmus.dev/changed-by";

/// Returns the manager of `spec` that wrote last, such as `kubectl-edit` or `argocd-controller`.
pub(super) fn last_of_spec(metadata: &ObjectMeta) -> Option<String> {
    let entries = metadata.managed_fields.iter().flatten();
    let of_spec = entries.filter(|entry| entry.fields_v1.as_ref().is_some_and(|set| set.0.get("f:spec").is_some()));
    of_spec.max_by_key(|entry| &entry.time)?.manager.clone()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn writers_of_status_and_labels_do_not_count() {
        let entries = [("edit", 2, "f:spec"), ("helm", 1, "f:spec"), ("mesh", 3, "f:status"), ("a", 4, "f:metadata")];
        let entries = entries.map(|(manager, day, field)| {
            json!({ "manager": manager, "time": format!("2026-01-0{day}T00:00:00Z"), "fieldsV1": { field: {} } })
        });
        let metadata = serde_json::from_value(json!({ "managedFields": entries })).unwrap();
        assert_eq!(last_of_spec(&metadata).as_deref(), Some("edit"));
    }
}
