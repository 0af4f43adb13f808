//! Tests that the selectors of the injection webhooks agree with the decision of the injector. A pod that gets a
//! sidecar matches exactly one webhook. A pod that never gets one matches none, so it starts while control is down.

use std::collections::BTreeMap;

use isthmus_chart::settings::Setting;
use isthmus_inject::{Decision, Namespace, Values, decide, decide::Skip, values::Policy};
use serde_json::{Value, json};

use crate::{release::Release, render};

type Labels = BTreeMap<String, String>;

/// Returns all combinations in which each label has one of its values, or is absent.
fn label_combinations(choices: &[(&str, [&str; 2])]) -> Vec<Labels> {
    choices.iter().fold(vec![Labels::new()], |combinations, (label, values)| {
        let with_value = |labels: &Labels, value: &str| {
            let mut labels = labels.clone();
            labels.insert((*label).to_owned(), value.to_owned());
            labels
        };
        let extend = |labels: &Labels| [labels.clone(), with_value(labels, values[0]), with_value(labels, values[1])];
        combinations.iter().flat_map(extend).collect()
    })
}

fn namespace_labels() -> Vec<Labels> {
    let injection = [("isthmus.dev/inject", ["true", "false"]), ("istio-injection", ["enabled", "disabled"])];
    label_combinations(&[injection[0], injection[1], ("istio.io/rev", ["default", "other"])])
}

fn pod_labels() -> Vec<Labels> {
    let injection = [("isthmus.dev/inject", ["true", "false"]), ("sidecar.istio.io/inject", ["true", "false"])];
    label_combinations(&[injection[0], injection[1], ("istio.io/rev", ["default", "other"])])
}

/// Returns every combination of a namespace and a pod.
fn namespace_and_pod_labels() -> Vec<(Labels, Labels)> {
    let pods = pod_labels();
    let with_pods = |namespace: Labels| pods.clone().into_iter().map(move |pod| (namespace.clone(), pod));
    namespace_labels().into_iter().flat_map(with_pods).collect()
}

fn matches(selector: &Value, labels: &Labels) -> bool {
    let holds = |expression: &Value| {
        let value = labels.get(expression["key"].as_str().unwrap());
        let is_listed = |value: &String| expression["values"].as_array().unwrap().contains(&json!(value));
        match expression["operator"].as_str().unwrap() {
            "Exists" => value.is_some(),
            "DoesNotExist" => value.is_none(),
            "In" => value.is_some_and(is_listed),
            "NotIn" => !value.is_some_and(is_listed),
            other => panic!("unknown selector operator {other}"),
        }
    };
    selector["matchExpressions"].as_array().unwrap().iter().all(holds)
}

/// Returns the injection webhooks as they are applied with settings, which spaces separate.
fn webhooks(settings: &str) -> Vec<Value> {
    let settings: Vec<Setting> = settings.split(' ').map(|text| text.parse().unwrap()).collect();
    let release = Release::new("us-east", "mesh.test", None, &settings);
    let objects = render::manifests(&release, true).unwrap();
    let found =
        objects.iter().find(|object| object.matches("MutatingWebhookConfiguration", "isthmus-injection")).unwrap();
    found.document["webhooks"].as_array().unwrap().clone()
}

/// Returns the number of webhooks that match a pod.
fn matching_webhooks(webhooks: &[Value], (name, namespace): (&str, &Labels), pod: &Labels) -> usize {
    let mut labels = namespace.clone();
    labels.insert("kubernetes.io/metadata.name".into(), name.into());
    let is_match =
        |webhook: &&Value| matches(&webhook["namespaceSelector"], &labels) && matches(&webhook["objectSelector"], pod);
    webhooks.iter().filter(is_match).count()
}

#[test]
fn injected_pods_match_one_webhook_and_unlabelled_pods_none() {
    let webhooks = webhooks("injection.istioLabels=true");
    let values = Values::new("mesh.test".parse().unwrap(), "us-east".parse().unwrap());
    let mut injected = 0;
    for (namespace, pod) in namespace_and_pod_labels() {
        let document = json!({ "metadata": { "labels": pod }, "spec": { "containers": [] } });
        let count = matching_webhooks(&webhooks, ("shop", &namespace), &pod);
        match decide(&document, Namespace { name: "shop", labels: &namespace }, &values) {
            Decision::Inject => {
                assert_eq!(count, 1, "{namespace:?} {pod:?}");
                injected += 1;
            }
            Decision::Skip(Skip::NotRequested) => assert_eq!(count, 0, "{namespace:?} {pod:?}"),
            _ => assert!(count <= 1, "{namespace:?} {pod:?}"),
        }
    }
    assert!(injected > 50, "too few combinations are injected: {injected}");
}

/// Returns the labels with that of ambient mode.
fn with_ambient_label(labels: &Labels) -> Labels {
    labels.clone().into_iter().chain([("isthmus.dev/dataplane-mode".into(), "ambient".into())]).collect()
}

#[test]
fn an_ambient_pod_matches_one_webhook_unless_it_asks_for_a_sidecar() {
    for (settings, policy) in [
        ("injection.istioLabels=true", Policy::Disabled),
        ("injection.istioLabels=false", Policy::Disabled),
        ("injection.enabled=false", Policy::Disabled),
        ("injection.policy=enabled", Policy::Enabled),
        ("injection.istioLabels=false injection.policy=enabled", Policy::Enabled),
    ] {
        let webhooks = webhooks(&format!("ambient.enabled=true ambient.istioLabels=false {settings}"));
        let is_for_sidecars = |webhook: &&Value| !webhook["name"].as_str().unwrap().contains(".ambient-");
        let for_sidecars = Vec::from_iter(webhooks.iter().filter(is_for_sidecars).cloned());
        let mut values = Values::new("mesh.test".parse().unwrap(), "us-east".parse().unwrap());
        values.policy = policy;
        for (namespace, pod) in namespace_and_pod_labels() {
            let namespace = with_ambient_label(&namespace);
            let document = json!({ "metadata": { "labels": pod }, "spec": { "containers": [] } });
            let expected = match decide(&document, Namespace { name: "shop", labels: &namespace }, &values) {
                Decision::Skip(Skip::NotRequested | Skip::PodOptedOut(_) | Skip::NamespaceOptedOut(_)) => 1,
                _ => matching_webhooks(&for_sidecars, ("shop", &namespace), &pod),
            };
            let count = matching_webhooks(&webhooks, ("shop", &namespace), &pod);
            assert_eq!(count, expected, "{settings} {namespace:?} {pod:?}");
        }
    }
}

#[test]
fn next_to_istio_a_labelled_namespace_has_webhooks_only_for_the_pods_that_change() {
    let mut values = Values::new("mesh.test".parse().unwrap(), "us-east".parse().unwrap());
    values.istio = Some(Default::default());
    let webhooks = webhooks("istio.coexist=true ambient.enabled=true ambient.startupGate=false");
    let labels = [("isthmus.dev/inject", "istio-labelled"), ("istio-injection", "disabled")];
    let namespace = Labels::from(labels.map(|(label, value)| (label.to_owned(), value.to_owned())));
    for pod in pod_labels() {
        let document = json!({ "metadata": { "labels": pod }, "spec": { "containers": [] } });
        let is_injected =
            decide(&document, Namespace { name: "shop", labels: &namespace }, &values) == Decision::Inject;
        assert_eq!(matching_webhooks(&webhooks, ("shop", &namespace), &pod), usize::from(is_injected), "{pod:?}");
        assert_eq!(matching_webhooks(&webhooks, ("shop", &with_ambient_label(&namespace)), &pod), 1, "{pod:?}");
    }
}

#[test]
fn next_to_istio_no_webhook_matches_the_pods_of_istio() {
    let webhooks = webhooks("istio.coexist=true istio.ambient=true ambient.enabled=true");
    for (mut namespace, pod) in namespace_and_pod_labels() {
        namespace.insert("istio.io/dataplane-mode".into(), "ambient".into());
        if [&namespace, &pod].iter().all(|labels| !labels.contains_key("isthmus.dev/inject")) {
            assert_eq!(matching_webhooks(&webhooks, ("shop", &namespace), &pod), 0, "{namespace:?} {pod:?}");
        }
    }
}

#[test]
fn the_first_label_for_the_dataplane_mode_decides() {
    let keys = ["isthmus.dev/dataplane-mode", "istio.io/dataplane-mode"];
    let combinations = label_combinations(&keys.map(|key| (key, ["ambient", "none"])));
    for (istio_labels, counted) in [(true, &keys[..]), (false, &keys[..1])] {
        let webhooks = webhooks(&format!("ambient.enabled=true ambient.istioLabels={istio_labels}"));
        let mode = |labels: &Labels| counted.iter().find_map(|key| labels.get(*key).cloned());
        for namespace in &combinations {
            for pod in &combinations {
                let is_ambient = mode(pod).or(mode(namespace)).as_deref() == Some("ambient");
                let count = matching_webhooks(&webhooks, ("shop", namespace), pod);
                assert_eq!(count, usize::from(is_ambient), "{namespace:?} {pod:?}");
                assert_eq!(matching_webhooks(&webhooks, ("kube-system", namespace), pod), 0);
            }
        }
    }
}

#[test]
fn a_mistyped_dataplane_mode_matches_one_webhook() {
    let webhooks = webhooks("ambient.enabled=true");
    for key in ["isthmus.dev/dataplane-mode", "istio.io/dataplane-mode"] {
        let mistyped = Labels::from([(key.to_owned(), "ambiant".to_owned())]);
        assert_eq!(matching_webhooks(&webhooks, ("shop", &mistyped), &Labels::new()), 1);
        assert_eq!(matching_webhooks(&webhooks, ("shop", &Labels::new()), &mistyped), 1);
        assert_eq!(matching_webhooks(&webhooks, ("shop", &mistyped), &mistyped), 1);
    }
}

#[test]
fn without_the_gate_no_webhook_is_added() {
    assert_eq!(webhooks("ambient.enabled=true ambient.startupGate=false"), webhooks("ambient.enabled=false"));
}

#[test]
fn system_namespaces_match_no_webhook() {
    let webhooks = webhooks("injection.excludedNamespaces=infra");
    for name in ["kube-system", "kube-public", "kube-node-lease", "isthmus-system", "infra"] {
        for (namespace, pod) in namespace_and_pod_labels() {
            assert_eq!(matching_webhooks(&webhooks, (name, &namespace), &pod), 0, "{name} {namespace:?} {pod:?}");
        }
    }
}

#[test]
fn without_istio_labels_only_the_isthmus_label_matches() {
    let webhooks = webhooks("injection.istioLabels=false");
    for (namespace, pod) in namespace_and_pod_labels() {
        let values = [&namespace, &pod].map(|labels| labels.get("isthmus.dev/inject").map(String::as_str));
        let is_requested = values.contains(&Some("true")) && !values.contains(&Some("false"));
        let count = matching_webhooks(&webhooks, ("shop", &namespace), &pod);
        assert_eq!(count, usize::from(is_requested), "{namespace:?} {pod:?}");
    }
}
