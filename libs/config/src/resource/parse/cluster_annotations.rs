//! Reads the [annotations that name clusters](crate::resource::cluster_annotations) into the `spec` of their object.
//!
//! They restrict access. So unlike with other annotations, a wrong value or a near miss of the key makes the object invalid.

use isthmus_mesh::name::ClusterName;
use serde::de::Error;

use super::{MAX_FAULTS, fault::Fault, node::Node, own_keys::name_for_isthmus, reader::Reader, spelling::nearest};
use crate::resource::{
    cluster_annotations::{ALL, CONSUMERS, DROPPED_FIELD, NOT_SOURCE_CLUSTERS, SOURCE_CLUSTERS},
    consumer::Consumer,
    istio::authorization_policy::{AuthorizationPolicySpec, ConditionSpec},
    kubernetes::ServiceExportSpec,
};

const ANNOTATIONS: &str = "annotations";
/// The most names in an annotation. In a policy each name counts once for each rule, because each rule gets a copy.
const MAX_NAMES: usize = 1024;

/// Reads the `spec` of a ServiceExport.
pub(super) fn export(reader: &mut Reader<'_>) -> Option<ServiceExportSpec> {
    let mut spec: ServiceExportSpec = reader.optional_spec()?;
    check_keys(reader, &[CONSUMERS]);
    let annotated = read(reader, CONSUMERS, |names| {
        let consumers = names.into_iter().map(Consumer::try_from).collect::<Result<Vec<_>, _>>()?;
        if spec.consumers.as_ref().is_some_and(|written| *written != consumers) {
            return Err("it differs from spec.consumers; keep one of them".into());
        }
        Ok(consumers)
    });
    spec.consumers = annotated.or(spec.consumers);
    Some(spec)
}

/// Reads the `spec` of an AuthorizationPolicy.
pub(super) fn policy(reader: &mut Reader<'_>) -> Option<AuthorizationPolicySpec> {
    let mut spec: AuthorizationPolicySpec = reader.optional_spec()?;
    check_keys(reader, &[SOURCE_CLUSTERS, NOT_SOURCE_CLUSTERS]);
    let rules = spec.rules.len();
    let values = read(reader, SOURCE_CLUSTERS, |names| clusters(names, rules)).unwrap_or_default();
    let not_values = read(reader, NOT_SOURCE_CLUSTERS, |names| clusters(names, rules)).unwrap_or_default();
    if !values.is_empty() || !not_values.is_empty() {
        let condition = ConditionSpec { key: "source.cluster".into(), values, not_values };
        spec.rules.iter_mut().for_each(|rule| rule.when.push(condition.clone()));
    }
    Some(spec)
}

fn clusters(names: Vec<String>, rules: usize) -> Result<Vec<String>, String> {
    if names.is_empty() {
        return Err("it names no cluster; add names or remove it".into());
    }
    if names.len().saturating_mul(rules) > MAX_NAMES {
        return Err(format!("its names times the {rules} rules exceed {MAX_NAMES}; split the policy"));
    }
    for name in &names {
        name.parse::<ClusterName>().map_err(|error| format!("{error}; separate the names by commas"))?;
    }
    Ok(names)
}

/// Parses an annotation. `None`: it is absent, or its fault was reported.
fn read<T>(reader: &mut Reader<'_>, key: &str, parse: impl FnOnce(Vec<String>) -> Result<T, String>) -> Option<T> {
    let root = reader.root;
    let entry = root.at(&["metadata", ANNOTATIONS, key])?;
    names(entry).and_then(parse).inspect_err(|reason| refuse(reader, ANNOTATIONS, entry, reason)).ok()
}

fn names(entry: &Node<'_>) -> Result<Vec<String>, String> {
    let text = entry.text().ok_or("write the names as one text, separated by commas")?;
    if text.trim().is_empty() {
        return Ok(vec![]);
    }
    if text.split(',').count() > MAX_NAMES {
        return Err(format!("it has more than {MAX_NAMES} names; shorten the list"));
    }
    Ok(text.split(',').map(|name| name.trim().to_owned()).collect())
}

/// Refuses the keys that show a restriction which would not take effect. `valid` are the annotations of the kind.
fn check_keys(reader: &mut Reader<'_>, valid: &[&str]) {
    let root = reader.root;
    if let Some(reason) = root.text_at(&["metadata", ANNOTATIONS, DROPPED_FIELD]) {
        // The fault has no node, because an export that had no other field may have lost its whole `spec`.
        reader.faults.push(Fault::custom(reason));
    }
    for place in ["labels", ANNOTATIONS] {
        let entries = root.at(&["metadata", place]).into_iter().flat_map(Node::children);
        let unread = entries.filter(|entry| place != ANNOTATIONS || !valid.contains(&&*entry.key));
        for entry in unread.filter(|entry| is_near_miss(&entry.key)).take(MAX_FAULTS) {
            let reason = format!("it would restrict nothing; write {} in metadata.annotations", valid.join(" or "));
            refuse(reader, place, entry, &reason);
        }
    }
}

fn is_near_miss(key: &str) -> bool {
    let Some(name) = name_for_isthmus(key) else { return false };
    ["clusters", "notClusters", "not-clusters"].contains(&name)
        || nearest(name, ALL.into_iter().filter_map(name_for_isthmus)).is_some()
}

fn refuse(reader: &mut Reader<'_>, place: &str, entry: &Node<'_>, reason: &str) {
    let root = reader.root;
    let path = [Some(entry), root.at(&["metadata", place]), root.get("metadata")];
    reader.faults.push(path.into_iter().flatten().fold(Fault::custom(reason), Fault::in_field));
}
