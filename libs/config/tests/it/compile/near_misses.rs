//! Keys and regions that are almost right.

use isthmus_config::{
    compile::finding::Kind,
    resource::{Body, recover_policies},
};
use isthmus_mesh::failover_policy::Constraints;

use crate::compile::{
    analysis::analyzed,
    support::{Cluster, DETAILS, POLICY, finding_fields, yaml},
};

fn reasons(kind: &str, metadata: &str, spec: &str) -> Vec<String> {
    let text = match kind {
        "Deployment" => {
            format!("{{apiVersion: apps/v1, kind: Deployment, metadata: {{name: a, {metadata}}}, spec: {{{spec}}}}}")
        }
        _ => yaml(&format!("{kind} shop/a"), metadata, &format!("spec: {{{spec}}}")),
    };
    let messages = analyzed(&[&text]).messages.into_iter();
    messages.filter(|message| message.code.name == "Unsupported").map(|message| message.reason).collect()
}

#[test]
fn a_key_that_is_almost_right_names_the_right_key() {
    for key in ["isthmus.io/rollout-waves", "isthmus.dev/waves", "istmus.dev/rolloutWaves", "rollout-waves"] {
        let found = reasons("ServiceExport", &format!("annotations: {{{key}: a}}"), "");
        assert!(matches!(&found[..], [one] if one.contains("mean isthmus.dev/rollout-waves")), "{key}: {found:?}");
    }
    assert!(reasons("Namespace", "labels: {isthmus-injection: enabled}", "")[0].contains("isthmus.dev/inject"));
}

#[test]
fn a_key_in_the_wrong_place_names_the_right_place() {
    let pods = "template: {spec: {containers: []}}";
    for (kind, metadata, spec, place) in [
        ("Service", "annotations: {isthmus.dev/rollout-waves: a}", "", "of a ServiceExport"),
        ("ServiceExport", "", "exportedAnnotations: {isthmus.dev/rollout-waves: a}", "metadata.annotations"),
        ("ServiceExport", "labels: {isthmus.dev/global: 'true'}", "", "Service or Namespace"),
        ("Namespace", "annotations: {isthmus.dev/inject: 'true'}", "", "metadata.labels"),
        ("Service", "annotations: {isthmus.dev/concurrency: '1'}", "", "of its pod"),
        ("Deployment", "annotations: {isthmus.dev/capacity: '1'}", pods, "of a Service"),
        ("Deployment", "labels: {isthmus.dev/inject: 'true'}", pods, "spec.template.metadata.labels"),
        ("Deployment", "annotations: {sidecar.istio.io/proxyCPU: '1'}", pods, "spec.template.metadata"),
    ] {
        let found = reasons(kind, metadata, spec);
        assert!(matches!(&found[..], [one] if one.contains(place)), "{metadata}{spec}: {found:?}");
    }
}

#[test]
fn right_keys_and_foreign_keys_are_not_reported() {
    let pods = "template: {metadata: {labels: {isthmus.dev/inject: 'true'}, annotations: {isthmus.dev/capture: node}}}";
    for (kind, metadata, spec) in [
        ("Service", "labels: {isthmus.dev/inject: 'true', isthmus.dev/global: 'true', global: a}", ""),
        ("Service", "annotations: {service.cilium.io/global: 'true', isthmus.example.com/team: a}", ""),
        ("Namespace", "annotations: {isthmus.dev/migration: a}", ""),
        ("Deployment", "labels: {isthmus.dev/inject: 'true'}", pods),
    ] {
        assert_eq!(reasons(kind, metadata, spec), [""; 0], "{metadata}");
    }
}

#[test]
fn the_manifests_of_the_mesh_itself_are_not_reported() {
    let messages = analyzed(&[include_str!("../../../../../deploy/kustomize/base/isthmus.yaml")]).messages;
    let reasons: Vec<_> = messages.into_iter().map(|message| message.reason).collect();
    assert_eq!(reasons, [""; 0]);
}

#[test]
fn a_region_that_no_cluster_has_is_reported_once_other_clusters_are_known() {
    for (spec, field) in [
        ("constraints: {regions: [EU, east, west, '@SameAsImporter@']}", "spec.constraints.regions"),
        ("tiers: [{regions: [EU]}]", "spec.tiers[0].regions"),
        (
            "tiers: [{propertySelector: {matchProperties: {region.topology.k8s.io: EU}}}]",
            "spec.tiers[0].propertySelector",
        ),
    ] {
        let mut east = Cluster::new("east", &[&POLICY.replace("constraints: {never: [west]}", spec), DETAILS], &["a"]);
        assert_eq!(east.compile().findings, []);
        east.import_from(&Cluster::new("west", &[DETAILS], &["a"]));
        assert_eq!(finding_fields(&east.compile()), [(Kind::NoCluster, field)]);
    }
}

#[test]
fn a_new_policy_that_excludes_a_misspelt_cluster_allows_no_cluster() {
    let recovered = recover_policies(&POLICY.replace("[west]", "[US-West]"));
    let Body::FailoverPolicy(policy) = &recovered[0].body else { panic!("{recovered:?}") };
    assert_eq!(policy.constraints, Constraints::unreadable());
}
