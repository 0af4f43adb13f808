//! The pods that a Deployment or a similar object would start. Analysis uses them in place of running workloads.

use std::collections::BTreeMap;

use super::{node::Node, source::IgnoredField, spelling::shorten};
use crate::resource::istio::metadata_keys::{Place, consequence_for_node, consequence_for_pod};

/// The pods of a workload in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodTemplate {
    /// Their labels.
    pub labels: BTreeMap<String, String>,
    /// The ports of their containers by name.
    pub ports: BTreeMap<String, u16>,
    /// Their service account.
    pub service_account: String,
}

fn template_path(kind: &str) -> &'static [&'static str] {
    match kind {
        "Pod" | "Node" => &[],
        "CronJob" => &["spec", "jobTemplate", "spec", "template"],
        _ => &["spec", "template"],
    }
}

/// Returns the labels and annotations of an object's pods, or of a Node, that change traffic only in Istio. Each has
/// its line.
pub(super) fn ignored_keys(kind: &str, root: &Node<'_>) -> Vec<(u64, IgnoredField)> {
    let path = template_path(kind);
    let Some(metadata) = root.at(path).and_then(|pod| pod.get("metadata")) else { return vec![] };
    let mut found = vec![];
    for place in [Place::Labels, Place::Annotations].map(Place::field) {
        for entry in metadata.get(place).into_iter().flat_map(Node::children) {
            let reason = match kind {
                "Node" => consequence_for_node(&entry.key).map(String::from),
                _ => consequence_for_pod(&entry.key, entry.text().unwrap_or_default()),
            };
            let Some(reason) = reason.filter(|_| found.len() < super::MAX_FAULTS) else { continue };
            let field = format!("{}.{place}[{}]", [path, &["metadata"]].concat().join("."), shorten(&entry.key));
            found.push((entry.line, IgnoredField { field, is_published: true, reason }));
        }
    }
    found
}

/// Returns the pods of an object, if its kind has any.
pub(super) fn template(kind: &str, root: &Node<'_>) -> Option<PodTemplate> {
    let pod = root.at(template_path(kind))?;
    let labels = pod.at(&["metadata", "labels"]).into_iter().flat_map(Node::children);
    let ports = pod.at(&["spec", "containers"])?.children().iter().filter_map(|container| container.get("ports"));
    let port =
        |port: &Node<'_>| Some((port.text_at(&["name"])?.into(), port.text_at(&["containerPort"])?.parse().ok()?));
    let account = ["serviceAccountName", "serviceAccount"].iter().find_map(|field| pod.text_at(&["spec", field]));
    Some(PodTemplate {
        labels: labels.filter_map(|label| Some((label.key.to_string(), label.text()?.to_owned()))).collect(),
        ports: ports.flat_map(Node::children).filter_map(port).collect(),
        service_account: account.filter(|name| !name.is_empty()).unwrap_or("default").into(),
    })
}
