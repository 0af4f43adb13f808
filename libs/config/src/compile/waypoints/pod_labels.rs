//! Reports the pods whose labels ask for a waypoint and bind none. A pod is no object of the compiler, so its Namespace gets
//! the finding.

use std::collections::{BTreeMap, BTreeSet};

use super::{Waypoints, binding::named_by};
use crate::{
    compile::{
        Workload,
        finding::{Finding, Kind, join_names},
        inputs::{local_objects::LocalObjects, workload_changes::WorkloadChange},
    },
    resource::{
        Body,
        istio::waypoint::{FOR_LABEL, NAMESPACE_LABEL, USE_LABEL},
        nearest,
    },
};

type Labels = BTreeMap<String, String>;

/// The most findings for the pods of one namespace.
const MAX_FINDINGS: usize = 16;

/// The names of the pods that have labels for a waypoint, by namespace and by those labels.
#[derive(Clone, Debug, Default)]
pub(crate) struct PodLabels(BTreeMap<String, BTreeMap<Labels, BTreeSet<String>>>);

impl PodLabels {
    pub(crate) fn update(&mut self, changes: &[WorkloadChange]) {
        for change in changes.iter().filter(|change| change.concerns_selectors()) {
            change.old.iter().for_each(|pod| self.remove(pod));
            change.new.iter().for_each(|pod| self.insert(pod));
        }
    }

    fn insert(&mut self, pod: &Workload) {
        let labels = waypoint_labels(pod);
        if !labels.is_empty() {
            let groups = self.0.entry(pod.identity.namespace().to_owned()).or_default();
            groups.entry(labels).or_default().insert(pod.id.to_string());
        }
    }

    fn remove(&mut self, pod: &Workload) {
        let Some(groups) = self.0.get_mut(pod.identity.namespace()) else { return };
        let labels = waypoint_labels(pod);
        let Some(names) = groups.get_mut(&labels) else { return };
        names.remove(&pod.id.to_string());
        if names.is_empty() {
            groups.remove(&labels);
        }
        if groups.is_empty() {
            self.0.remove(pod.identity.namespace());
        }
    }

    pub(crate) fn findings(&self, waypoints: &Waypoints, objects: &LocalObjects) -> Vec<Finding> {
        let mut findings = vec![];
        for (namespace, groups) in &self.0 {
            let unbound = groups.iter().filter_map(|(labels, pods)| {
                let (kind, cause) = why_unbound(waypoints, namespace, labels)?;
                let reason =
                    format!("the label of the pods {} binds nothing, because {cause}", join_names(pods.iter()));
                let file = format!("Namespace/{namespace}");
                let field = "metadata.name".into();
                Some((namespace, Finding { file, position: None, line: 0, field, kind, reason, is_advice: true }))
            });
            findings.extend(unbound.take(MAX_FINDINGS));
        }
        if findings.is_empty() {
            return vec![];
        }
        // Files often have no Namespace. A waypoint of the namespace then takes its place.
        let mut holders: BTreeMap<_, _> = waypoints.all().map(|one| (one.located.namespace(), &one.located)).collect();
        let namespaces = objects.shared().filter(|located| matches!(located.object.body, Body::Namespace));
        holders.extend(namespaces.map(|located| (located.object.metadata.name.as_str(), located)));
        let located = findings.into_iter().map(|(namespace, finding)| match holders.get(namespace.as_str()) {
            Some(holder) => Finding { file: holder.file.to_string(), position: Some(holder.index), ..finding },
            None => finding,
        });
        located.collect()
    }
}

/// Returns the labels of a pod that choose a waypoint, and their near misses.
fn waypoint_labels(pod: &Workload) -> Labels {
    // The slash and the length spare most keys the comparison.
    let resembles = |key: &str, label: &str| {
        key.contains('/') && key.len().abs_diff(label.len()) <= 3 && nearest(key, [label]).is_some()
    };
    let chosen = pod.labels.iter().filter(|(key, _)| resembles(key, USE_LABEL) || resembles(key, NAMESPACE_LABEL));
    chosen.map(|(key, value)| (key.clone(), value.clone())).collect()
}

fn why_unbound(waypoints: &Waypoints, namespace: &str, labels: &Labels) -> Option<(Kind, String)> {
    let known = [USE_LABEL, NAMESPACE_LABEL];
    if let Some(key) = labels.keys().find(|key| !known.contains(&key.as_str())) {
        return Some((Kind::Unsupported, format!("its key is {key}; did you mean {}?", nearest(key, known)?)));
    }
    match named_by(&waypoints.all, labels, namespace, waypoints.namespaces.get(namespace))? {
        Ok(waypoint) if waypoint.is_for_pods => None,
        Ok(waypoint) => {
            let name = waypoint.located.qualified_name();
            Some((Kind::Unsupported, format!("the waypoint {name} is not for pods; set its label {FOR_LABEL} to all")))
        }
        Err(problem) => Some(problem),
    }
}
