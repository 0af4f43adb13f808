//! The choice of injection: Istio's documented rules ("Installing the Sidecar") and those of Isthmus, one in each row.

use std::collections::BTreeMap;

use isthmus_inject::{
    Decision, Namespace, Values, decide,
    decide::{Refusal, Skip},
    values::Policy,
};
use serde_json::{Value, json};

const INJECT: &str = "sidecar.istio.io/inject";
const OWN: &str = "isthmus.dev/inject";

fn values(policy: Policy, revision: &str) -> Values {
    let mut values = Values::new("mesh.example".parse().unwrap(), "us-east".parse().unwrap());
    (values.policy, values.revision) = (policy, revision.to_owned());
    values.excluded_namespaces.insert("vault".into());
    values
}

type Entries<'a> = &'a [(&'a str, &'a str)];

fn map(entries: Entries<'_>) -> BTreeMap<String, String> {
    entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn pod(labels: Entries<'_>, annotations: Entries<'_>) -> Value {
    json!({
        "metadata": { "labels": map(labels), "annotations": map(annotations) },
        "spec": { "containers": [{ "name": "a" }] },
    })
}

fn decision_for(namespace: Entries<'_>, labels: Entries<'_>, annotations: Entries<'_>, values: &Values) -> Decision {
    decide(&pod(labels, annotations), Namespace { name: "shop", labels: &map(namespace) }, values)
}

/// Labels of the namespace, labels and annotations of the pod, and whether the pod is injected with the policy
/// `disabled` and `enabled`.
type Row<'a> = (Entries<'a>, Entries<'a>, Entries<'a>, bool, bool);

const ENABLED: (&str, &str) = ("istio-injection", "enabled");
const DISABLED: (&str, &str) = ("istio-injection", "disabled");

const ROWS: [Row<'_>; 22] = [
    (&[], &[], &[], false, true),
    (&[ENABLED], &[], &[], true, true),
    (&[DISABLED], &[], &[], false, false),
    // "If either label is disabled, the pod is not injected."
    (&[ENABLED], &[(INJECT, "false")], &[], false, false),
    (&[DISABLED], &[(INJECT, "true")], &[], false, false),
    (&[], &[(INJECT, "false")], &[], false, false),
    // "If either label is enabled, the pod is injected."
    (&[], &[(INJECT, "true")], &[], true, true),
    (&[ENABLED], &[(INJECT, "true")], &[], true, true),
    // An empty value counts as missing.
    (&[], &[(INJECT, "")], &[], false, true),
    // Annotations, which labels override.
    (&[ENABLED], &[], &[(INJECT, "false")], false, false),
    (&[], &[], &[(INJECT, "true")], true, true),
    (&[ENABLED], &[(INJECT, "true")], &[(INJECT, "false")], true, true),
    (&[ENABLED], &[(INJECT, "false")], &[(INJECT, "true")], false, false),
    // The names of Isthmus, which take precedence over Istio's.
    (&[(OWN, "true")], &[], &[], true, true),
    (&[(OWN, "false"), ENABLED], &[], &[], false, false),
    (&[(OWN, "true"), DISABLED], &[], &[], true, true),
    (&[ENABLED], &[(OWN, "false"), (INJECT, "true")], &[], false, false),
    (&[ENABLED], &[(INJECT, "true")], &[(OWN, "false")], true, true),
    // Revisions: this one is `default`.
    (&[("istio.io/rev", "default")], &[], &[], true, true),
    (&[("istio.io/rev", "canary")], &[], &[], false, false),
    (&[("istio.io/rev", "canary"), ENABLED], &[], &[], true, true),
    (&[], &[("istio.io/rev", "canary"), (INJECT, "true")], &[], false, false),
];

#[test]
fn pods_are_injected_by_the_rules_that_istio_documents() {
    for (namespace, labels, annotations, off, on) in ROWS {
        for (policy, injected) in [(Policy::Disabled, off), (Policy::Enabled, on)] {
            let decision = decision_for(namespace, labels, annotations, &values(policy, "default"));
            assert_eq!(
                decision == Decision::Inject,
                injected,
                "namespace {namespace:?}, labels {labels:?}, annotations {annotations:?}, policy {policy:?}: {decision:?}"
            );
            assert!(!matches!(decision, Decision::Refuse(_)), "{decision:?}");
        }
    }
}

#[test]
fn a_revision_injects_only_pods_that_request_it() {
    let canary = values(Policy::Enabled, "canary");
    let names: (&str, &str) = ("istio.io/rev", "canary");
    assert_eq!(decision_for(&[names], &[], &[], &canary), Decision::Inject);
    assert_eq!(decision_for(&[], &[names], &[], &canary), Decision::Inject);
    assert_eq!(decision_for(&[names], &[(INJECT, "false")], &[], &canary), Decision::Skip(Skip::PodOptedOut(INJECT)));
    let others = Decision::Skip(Skip::OtherRevision(None));
    assert_eq!(decision_for(&[ENABLED], &[], &[], &canary), others);
    assert_eq!(decision_for(&[], &[(INJECT, "true")], &[], &canary), others);
    assert_eq!(decision_for(&[], &[], &[], &canary), others, "the policy is the default revision's");
}

#[test]
fn system_and_excluded_namespaces_never_get_sidecars() {
    let values = values(Policy::Enabled, "default");
    for name in ["kube-system", "kube-public", "kube-node-lease", "isthmus-system", "vault"] {
        let labels = map(&[ENABLED]);
        let decision = decide(&pod(&[(INJECT, "true")], &[]), Namespace { name, labels: &labels }, &values);
        assert_eq!(decision, Decision::Skip(Skip::Namespace(name.into())));
    }
    let mirror = decision_for(&[ENABLED], &[], &[("kubernetes.io/config.mirror", "x")], &values);
    assert_eq!(mirror, Decision::Skip(Skip::StaticPod));
}

#[test]
fn a_requested_sidecar_that_cannot_work_is_refused_with_a_reason() {
    let values = values(Policy::Disabled, "default");
    let refused = |namespace: Entries<'_>, pod: &Value| match decide(
        pod,
        Namespace { name: "shop", labels: &map(namespace) },
        &values,
    ) {
        Decision::Refuse(refusal) => Some(refusal),
        _ => None,
    };
    let mut on_host = pod(&[], &[]);
    on_host["spec"]["hostNetwork"] = true.into();
    assert_eq!(refused(&[ENABLED], &on_host), Some(Refusal::HostNetwork));
    assert_eq!(refused(&[], &on_host), None);
    let mut windows = pod(&[], &[]);
    windows["spec"]["os"] = json!({ "name": "windows" });
    assert_eq!(refused(&[ENABLED], &windows), Some(Refusal::Windows));
    windows["spec"] = json!({ "nodeSelector": { "kubernetes.io/os": "windows" }, "containers": [{ "name": "a" }] });
    assert_eq!(refused(&[ENABLED], &windows), Some(Refusal::Windows));
    let istio = pod(&[], &[("sidecar.istio.io/status", "{}")]);
    assert_eq!(refused(&[ENABLED], &istio), Some(Refusal::HasIstio));
    for (list, container, mesh) in [
        ("containers", "istio-proxy", "Istio"),
        ("initContainers", "linkerd-proxy", "Linkerd"),
        ("containers", "consul-dataplane", "Consul"),
        ("containers", "kuma-sidecar", "Kuma"),
    ] {
        let mut other_mesh = pod(&[], &[]);
        other_mesh["spec"][list] = json!([{ "name": container, "image": "x" }]);
        assert_eq!(refused(&[ENABLED], &other_mesh), Some(Refusal::OtherMesh { mesh, container }));
        assert_eq!(refused(&[], &other_mesh), None);
    }
    let gateway = pod(&[(INJECT, "true")], &[("inject.istio.io/templates", "gateway")]);
    assert_eq!(refused(&[], &gateway), Some(Refusal::Template("gateway".into())));
    let misspelt = refused(&[("istio-injection", "on")], &pod(&[(INJECT, "true")], &[])).unwrap();
    assert_eq!(
        misspelt.to_string(),
        "istio-injection of the namespace has the invalid value \"on\"; write enabled or disabled"
    );
    assert_eq!(refused(&[("istio-injection", "on")], &pod(&[(INJECT, "false")], &[])), None, "it does not want one");
    let misspelt = refused(&[ENABLED], &pod(&[(INJECT, "yes")], &[])).unwrap();
    assert_eq!(
        misspelt.to_string(),
        "sidecar.istio.io/inject of the pod has the invalid value \"yes\"; write true or false"
    );
}
