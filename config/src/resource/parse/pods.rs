//! The pods that a Deployment or a similar object would start. Analysis uses them in place of running workloads.

use std::collections::BTreeMap;

use super::node::Node;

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

/// Returns the pods of an object, if its kind has any.
pub(super) fn template(kind: &str, root: &Node<'_>) -> Option<PodTemplate> {
    let pod = root.at(match kind {
        "Pod" => &[],
        "CronJob" => &["spec", "jobTemplate", "spec", "template"],
        _ => &["spec", "template"],
    })?;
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
