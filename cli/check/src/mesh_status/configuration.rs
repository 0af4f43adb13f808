//! Pure: reports the objects in which control has found a fault.

use isthmus_access::json::{list_at, text_at};
use serde_json::Value;

use super::fields::is_true;
use crate::finding::Finding;

pub(super) fn config_findings(rows: &Value) -> Vec<Finding> {
    let rows = list_at(rows, "");
    let mut findings = vec![];
    for row in rows {
        let object = text_at(row, "/file");
        for error in list_at(row, "/errors") {
            let remedy = format!("correct it with `kubectl edit {}`", kubectl_arguments(object));
            findings.push(config_finding(row, object, error).remedy(remedy));
        }
    }
    if findings.is_empty() {
        findings.push(Finding::ok("Configuration", format!("all {} objects are valid", rows.len())));
    }
    findings
}

pub fn config_finding(row: &Value, object: &str, error: &Value) -> Finding {
    let (field, reason, kind) = (text_at(error, "/field"), text_at(error, "/reason"), text_at(error, "/kind"));
    let problem = if field.is_empty() { reason.to_owned() } else { format!("{field}: {reason}") };
    let is_active = is_true(row, "in_force") && !matches!(kind, "void" | "conflicted");
    match kind {
        "overridden" => Finding::note(object, problem),
        // The missing object may be created later, and the rest of this one is active.
        "noService" | "noSubset" | "noCluster" | "noCapacity" => Finding::warning(object, problem),
        "noEndpoints" | "unsupported" | "notEnforced" | "takesPrecedence" => Finding::warning(object, problem),
        "deniesAll" | "noProvider" => Finding::error(object, problem),
        _ if is_true(row, "former") => {
            Finding::error(object, format!("rejected: {problem}; the last valid version stays active"))
        }
        _ if is_active => Finding::error(object, format!("{problem}; the rest of the object is active")),
        _ => Finding::error(object, format!("rejected: {problem}")),
    }
}

/// Returns the arguments of kubectl for an object: `-n a service b` for `Service/a/b`.
fn kubectl_arguments(file: &str) -> String {
    match file.split('/').collect::<Vec<_>>().as_slice() {
        [kind, namespace, name] => format!("-n {namespace} {} {name}", kind.to_lowercase()),
        [kind, name] => format!("{} {name}", kind.to_lowercase()),
        _ => file.to_owned(),
    }
}
