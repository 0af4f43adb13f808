//! The annotations that stand for `consumers`, `clusters` and `notClusters`.

use isthmus_config::resource::{Body, parse_documents};

const EXPORT: &str = "apiVersion: multicluster.x-k8s.io/v1alpha1\nkind: ServiceExport";
const POLICY: &str = "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy";

fn parse(head: &str, metadata: &str, spec: &str) -> Result<Body, String> {
    let text = format!("{head}\nmetadata: {{name: a, {metadata}}}\nspec: {{{spec}}}");
    parse_documents("f", &text).remove(0).map(|object| object.body).map_err(|errors| errors[0].to_string())
}

#[test]
fn the_annotation_of_an_export_means_the_same_as_its_field() {
    for list in ["west, region:eu", ""] {
        let annotation = format!("annotations: {{isthmus.dev/consumers: '{list}'}}");
        let field = format!("consumers: [{list}]");
        let expected = parse(EXPORT, "", &field).unwrap();
        assert_eq!(parse(EXPORT, &annotation, "").unwrap(), expected);
        assert_eq!(parse(EXPORT, &annotation, &field).unwrap(), expected);
        assert!(parse(EXPORT, &annotation, "consumers: [east]").unwrap_err().contains("differs"));
    }
}

#[test]
fn the_annotations_of_a_policy_narrow_every_rule() {
    let annotations = "annotations: {isthmus.dev/source-clusters: 'a,b', isthmus.dev/not-source-clusters: c}";
    let rule = "{when: [{key: source.cluster, values: [a, b], notValues: [c]}]}";
    let expected = parse(POLICY, "", &format!("rules: [{rule}, {rule}]")).unwrap();
    assert_eq!(parse(POLICY, annotations, "rules: [{}, {}]").unwrap(), expected);
}

#[test]
fn a_damaged_annotation_makes_its_object_invalid() {
    let too_many = format!("annotations: {{isthmus.dev/source-clusters: '{}a'}}", "a,".repeat(512));
    for (head, metadata) in [
        (EXPORT, "annotations: {isthmus.dev/consumers: 'a;b'}"),
        (EXPORT, "annotations: {isthmus.dev/consumers: [a]}"),
        (EXPORT, "annotations: {isthmus.dev/consumer: a}"),
        (EXPORT, "annotations: {isthmus.io/consumers: a}"),
        (EXPORT, "labels: {isthmus.dev/consumers: a}"),
        (POLICY, "annotations: {isthmus.dev/source-clusters: ''}"),
        (POLICY, "annotations: {isthmus.dev/not-source-clusters: 'a b'}"),
        (POLICY, "annotations: {isthmus.dev/sourceClusters: a}"),
        (POLICY, "annotations: {isthmus.dev/clusters: a}"),
        (POLICY, "annotations: {isthmus.dev/consumers: a}"),
        (POLICY, &too_many),
    ] {
        let error = parse(head, metadata, if head == POLICY { "rules: [{}, {}]" } else { "" }).unwrap_err();
        assert!(error.starts_with("f:3: metadata."), "{metadata}: {error}");
    }
    parse(EXPORT, "annotations: {example.com/consumers: team a}", "").unwrap();
}
