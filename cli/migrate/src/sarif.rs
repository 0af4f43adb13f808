//! Renders a report as SARIF. An object in a cluster has no file, so its place is a logical location.

use isthmus_output::sarif;
use serde_json::{Value, json};

use super::{finding::Finding, report::Report};

pub fn log(report: &Report<'_>) -> Value {
    let mut results = vec![];
    for cluster in &report.clusters {
        results.extend(cluster.findings.iter().map(|finding| result(finding, cluster.context)));
    }
    sarif::log("isthmus migrate check", &results)
}

fn result(finding: &Finding, context: Option<&str>) -> Value {
    let remedy = finding.remedy.as_ref().map(|remedy| format!("; {remedy}")).unwrap_or_default();
    let full_name = context.map_or_else(|| finding.object.clone(), |context| format!("{context}: {}", finding.object));
    json!({
        "ruleId": finding.code,
        "level": sarif::level(finding.level),
        "message": { "text": format!("{}: {}{remedy}", finding.object, finding.reason) },
        "locations": [{ "logicalLocations": [{
            "name": finding.object,
            "fullyQualifiedName": full_name,
            "kind": "resource",
        }]}],
        "properties": { "namespaces": finding.namespaces },
    })
}
