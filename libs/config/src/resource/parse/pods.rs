//! The pods that a Deployment or a similar object would start. Analysis uses them in place of running workloads.

use std::collections::BTreeMap;

use super::{
    node::Node,
    own_keys::{self, POD},
    source::IgnoredField,
    spelling::shorten,
};
use crate::resource::istio::metadata_keys::{Place, consequence_for_node, consequence_for_pod, is_read};

/// The most labels, and the most annotations, of one object that are checked. Each may cost a search in the template.
const MAX_CHECKED_KEYS: usize = 1024;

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

/// Returns the labels and annotations without effect of an object and of its pods. Each has its line.
pub(super) fn ignored_keys(kind: &str, root: &Node<'_>) -> Vec<(u64, IgnoredField)> {
    let path = template_path(kind);
    let mut found = keys_at(root, path, |place, entry| match kind {
        "Node" => consequence_for_node(&entry.key).map(String::from),
        _ => consequence_for_pod(&entry.key, entry.text().unwrap_or_default())
            .or_else(|| own_keys::why_unread(POD, place, &entry.key)),
    });
    // The compiler checks the metadata of a Rollout.
    if !path.is_empty() && kind != "Rollout" {
        found.extend(keys_at(root, &[], |place, entry| why_unread_outside_pods(kind, root, place, &entry.key)));
    }
    found
}

/// Says why a key in the metadata of the object itself has no effect.
fn why_unread_outside_pods(kind: &str, root: &Node<'_>, place: Place, key: &str) -> Option<String> {
    let path = template_path(kind);
    if !own_keys::is_read_on_pods(place, key) && !is_read(key, place, POD) {
        return own_keys::why_unread(kind, place, key);
    }
    // Charts give all their objects the keys of their pods, so only a key that the pods lack is a mistake.
    let pod = root.at(path)?;
    let is_on_pods = ["labels", "annotations"].into_iter().any(|field| pod.at(&["metadata", field, key]).is_some());
    (!is_on_pods).then(|| format!("it has no effect here; it belongs in {}.metadata.{}", path.join("."), place.field()))
}

/// Returns the keys of the `metadata` at a path for which `why` gives a reason.
fn keys_at(
    root: &Node<'_>,
    path: &[&str],
    why: impl Fn(Place, &Node<'_>) -> Option<String>,
) -> Vec<(u64, IgnoredField)> {
    let Some(metadata) = root.at(path).and_then(|parent| parent.get("metadata")) else { return vec![] };
    let parent = [path, &["metadata"]].concat().join(".");
    let mut found = vec![];
    for place in [Place::Labels, Place::Annotations] {
        for entry in metadata.get(place.field()).into_iter().flat_map(Node::children).take(MAX_CHECKED_KEYS) {
            let Some(reason) = why(place, entry).filter(|_| found.len() < super::MAX_FAULTS) else { continue };
            let field = format!("{parent}.{}[{}]", place.field(), shorten(&entry.key));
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
