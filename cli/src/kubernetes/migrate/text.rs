//! Renders a report for people.

use isthmus_config::analysis::Level;
use isthmus_core::escape;
use serde_json::Value;

use super::{
    finding::Finding,
    report::{ClusterReport, NamespaceReport, Report},
    values,
    workload::Mode,
};
use crate::{kubernetes::check::join_some, output::table};

pub fn render(report: &Report<'_>) -> String {
    let mut sections = vec![];
    for cluster in &report.clusters {
        if report.clusters.len() > 1 {
            sections.push(format!("== {}", escape::line(cluster.context.unwrap_or_default())));
        }
        sections.extend(cluster.findings.iter().map(finding));
        sections.extend(manifests(cluster));
        sections.push(installation(cluster));
        let rows = cluster.namespaces.iter().map(row);
        sections.push(table::render_rows(&["NAMESPACE", "WORKLOADS", "ERRORS", "WARNINGS", "MOVE"], rows));
    }
    if !report.order.is_empty() {
        let steps =
            report.order.iter().enumerate().map(|(index, names)| format!("\n  {}. {}", index + 1, names.join(", ")));
        sections.push(format!("Move in this order, callees first:{}", steps.collect::<String>()));
    }
    sections.join("\n\n")
}

fn finding(finding: &Finding) -> String {
    let level = match finding.level {
        Level::Info => "info",
        Level::Warning => "warning",
        Level::Error => "error",
    };
    let verb = if finding.level == Level::Error { "blocks" } else { "affects" };
    let affected = match &finding.namespaces {
        Some(names) => join_some(&Vec::from_iter(names)),
        None => "all namespaces".into(),
    };
    let mut lines = vec![format!("{level} [{}] {} {verb} {affected}", finding.code, finding.object)];
    lines.push(format!("  {}", finding.reason));
    lines.extend(finding.remedy.iter().map(|remedy| format!("  → {remedy}")));
    lines.iter().map(|line| escape::line(line)).collect::<Vec<_>>().join("\n")
}

fn manifests(cluster: &ClusterReport<'_>) -> Option<String> {
    let manifests = cluster.findings.iter().filter_map(|finding| finding.manifest.as_ref());
    let documents: String = manifests.map(|manifest| format!("\n---\n{}", yaml(manifest))).collect();
    (!documents.is_empty()).then(|| format!("Add these objects:{documents}"))
}

fn installation(cluster: &ClusterReport<'_>) -> String {
    let mut command =
        if cluster.installed { "isthmus upgrade".to_owned() } else { "isthmus install --cluster NAME".to_owned() };
    if let Some(context) = cluster.context {
        command.push_str(&format!(" --context {}", shell_word(context)));
    }
    for setting in values::settings(&cluster.values) {
        command.push_str(&format!(" \\\n    --set {}", shell_word(&setting)));
    }
    format!("These values of the chart continue Istio's settings:\n---\n{}\n---\n{command}", yaml(&cluster.values))
}

/// Quotes a text for a POSIX shell, unless it has only characters without a meaning there.
fn shell_word(text: &str) -> String {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "-_.=/:@".contains(character);
    if text.chars().all(is_plain) { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

fn yaml(value: &Value) -> String {
    // JSON is YAML too.
    serde_saphyr::to_string(value).unwrap_or_else(|_| value.to_string()).trim_end().to_owned()
}

fn row(namespace: &NamespaceReport<'_>) -> Vec<String> {
    let count = |(mode, number): (&Mode, &usize)| match mode {
        Mode::Sidecar => format!("{number} sidecar"),
        Mode::Ambient => format!("{number} ambient"),
        Mode::Gateway => format!("{number} gateway"),
    };
    let workloads: Vec<_> = namespace.workloads.iter().map(count).collect();
    vec![
        namespace.name.to_owned(),
        if workloads.is_empty() { "none".to_owned() } else { workloads.join(", ") },
        namespace.errors.to_string(),
        namespace.warnings.to_string(),
        if namespace.errors == 0 { "ready" } else { "blocked" }.to_owned(),
    ]
}
