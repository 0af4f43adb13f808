//! The metadata that workloads exchange before their first byte. It feeds labels and never authorization
//! (docs/architecture/decisions.md, 21).

use std::collections::BTreeMap;

use isthmus_mesh::name;
use isthmus_wire::tunnel::Metadata;

use crate::config::Settings;

/// Returns the metadata of this workload.
pub(crate) fn workload_metadata(config: &Settings) -> Metadata {
    Metadata {
        cluster: config.common.cluster.to_string(),
        zone: config.common.locality.zone.clone(),
        ..of_labels(config.workload(), &config.namespace, &config.labels)
    }
}

/// Returns the metadata of a workload without its location. Canonical service and revision come from the same labels, in
/// the same order, as in Istio.
pub(crate) fn of_labels(workload: &str, namespace: &str, labels: &BTreeMap<String, String>) -> Metadata {
    let label = |names: &[&str]| {
        let all = names.iter().filter_map(|name| labels.get(*name));
        all.into_iter().find(|value| !value.is_empty()).cloned()
    };
    let canonical = label(&["service.istio.io/canonical-name", "app.kubernetes.io/name", "app"]);
    let revision = label(&["service.istio.io/canonical-revision", "app.kubernetes.io/version", "version"]);
    Metadata {
        workload: workload.to_owned(),
        namespace: namespace.to_owned(),
        app: label(&["app", "app.kubernetes.io/name"]).unwrap_or_default(),
        version: label(&["version", "app.kubernetes.io/version"]).unwrap_or_default(),
        canonical_service: canonical.unwrap_or_else(|| workload.to_owned()),
        canonical_revision: revision.unwrap_or_default(),
        ..Metadata::default()
    }
}

/// Returns the metadata to use for an endpoint until it has sent its own. The name of a pod is left out, because each
/// new pod would add a label set.
pub(crate) fn assumed(endpoint: &str, namespace: &str, cluster: String, zone: String) -> Metadata {
    let is_pod = name::unqualify_pod(endpoint, namespace).is_some();
    let workload = if is_pod { String::new() } else { endpoint.to_owned() };
    Metadata { workload, namespace: namespace.to_owned(), cluster, zone, ..Metadata::default() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn metadata(workload: Option<&str>, labels: &[(&str, &str)]) -> Metadata {
        let labels: std::collections::BTreeMap<_, _> = labels.iter().copied().collect();
        let common = json!({"mesh": "mesh.test", "cluster": "us-east", "locality": {"region": "r", "zone": "z"},
            "name": "reviews-v1-7c9-x2.shop", "address": "127.42.1.1", "state_dir": "/s"});
        let config = json!({"common": common, "control": "c:1", "workload": workload, "namespace": "shop",
            "service_account": "reviews", "labels": labels, "application": "127.42.1.1"});
        workload_metadata(&serde_json::from_value(config).unwrap())
    }

    #[test]
    fn the_workload_is_the_pods_owner_and_else_the_pod() {
        let pod = metadata(Some("reviews-v1"), &[]);
        assert_eq!((pod.workload.as_str(), pod.canonical_service.as_str()), ("reviews-v1", "reviews-v1"));
        assert_eq!(metadata(None, &[]).workload, "reviews-v1-7c9-x2");
    }

    #[test]
    fn canonical_names_come_from_labels_in_istios_order() {
        let (mut labels, mut found) = (vec![], vec![]);
        for (name, value) in [
            ("app", "a"),
            ("version", "1"),
            ("app.kubernetes.io/name", "b"),
            ("app.kubernetes.io/version", "2"),
            ("service.istio.io/canonical-name", "c"),
            ("service.istio.io/canonical-revision", "3"),
        ] {
            labels.push((name, value));
            let pod = metadata(Some("w"), &labels);
            found.push(format!("{}-{}", pod.canonical_service, pod.canonical_revision));
            assert_eq!(pod.app, "a");
        }
        assert_eq!(found, ["a-", "a-1", "b-1", "b-2", "c-2", "c-3"]);
        assert_eq!(metadata(Some("w"), &[("app", "")]).canonical_service, "w");
    }

    #[test]
    fn without_metadata_a_pod_has_no_workload_name_and_a_host_has_its_own() {
        let workload = |id: &str| assumed(id, "shop", "us-east".into(), String::new()).workload;
        assert_eq!(
            (workload("reviews-v1-7c9-x2.shop").as_str(), workload("reviews-v1-b").as_str()),
            ("", "reviews-v1-b")
        );
    }
}
