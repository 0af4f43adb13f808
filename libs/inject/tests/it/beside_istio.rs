//! Injection next to a running Istio: which mesh gets a pod, and what Istio's proxies need of ours.

use isthmus_inject::{
    Decision, Namespace, Values, decide,
    decide::{Refusal, Skip, decide_at_admission},
    inject, inject_template,
    istio::prepare_ambient_pod,
    remove,
    values::{Istio, Policy},
};
use serde_json::{Value, json};

const TOKEN_DIRECTORY: &str = "/var/run/secrets/isthmus-istio";

fn alone() -> Values {
    Values::new("mesh.example".parse().unwrap(), "us-east".parse().unwrap())
}

fn beside(ambient: bool) -> Values {
    Values { istio: Some(Istio { ambient, ..Istio::default() }), ..alone() }
}

fn pod(labels: Value) -> Value {
    json!({"metadata": {"name": "one", "labels": labels}, "spec": {"containers": [{"name": "app", "image": "a"}]}})
}

fn gateway() -> Value {
    json!({
        "metadata": {"labels": {"sidecar.istio.io/inject": "true"}, "annotations": {"inject.istio.io/templates": "gateway"}},
        "spec": {"containers": [{"name": "istio-proxy", "image": "auto"}]},
    })
}

fn admit(pod: &Value, namespace: Value, values: &Values) -> Decision {
    decide_at_admission(pod, Namespace { name: "shop", labels: &serde_json::from_value(namespace).unwrap() }, values)
}

fn delay(pod: &Value) -> Option<u64> {
    pod["spec"]["containers"][0]["lifecycle"]["preStop"]["sleep"]["seconds"].as_u64()
}

#[test]
fn a_pod_gets_the_labels_by_which_istio_calls_it() {
    let injected = inject(&pod(json!({"app": "reviews", "version": "v2"})), &beside(false)).unwrap().pod;
    let labels = &injected["metadata"]["labels"];
    assert_eq!(labels["security.istio.io/tlsMode"], "istio");
    assert_eq!(labels["istio.io/dataplane-mode"], "none");
    assert_eq!(labels["service.istio.io/canonical-name"], "reviews");
    assert_eq!(labels["service.istio.io/canonical-revision"], "v2");
    assert_eq!(labels.get("networking.istio.io/tunnel"), None);

    let long = format!("{}-b", "a".repeat(62));
    let injected = inject_template(&pod(json!({})), Some(&long), &beside(true)).unwrap().pod;
    let labels = &injected["metadata"]["labels"];
    assert_eq!(labels["networking.istio.io/tunnel"], "http");
    assert_eq!(labels["service.istio.io/canonical-name"], "a".repeat(62));
    assert_eq!(labels["service.istio.io/canonical-revision"], "latest");
}

#[test]
fn a_list_of_captured_ports_gets_the_port_of_hbone() {
    let mut original = pod(json!({}));
    original["metadata"]["annotations"] = json!({"traffic.sidecar.istio.io/includeInboundPorts": "80"});
    for (ambient, expected) in [(false, "--include-inbound-ports=80\""), (true, "--include-inbound-ports=80,15008\"")] {
        let injected = inject(&original, &beside(ambient)).unwrap().pod.to_string();
        assert!(injected.contains(expected), "{injected}");
    }
}

#[test]
fn only_the_sidecar_has_the_token_for_istios_authority() {
    let injected = inject(&pod(json!({})), &beside(false)).unwrap().pod;
    let spec = &injected["spec"];
    let mount = spec["initContainers"][1]["volumeMounts"].as_array().unwrap().last().unwrap();
    assert_eq!(mount["mountPath"], TOKEN_DIRECTORY);
    assert_eq!(format!("{TOKEN_DIRECTORY}/token"), isthmus_mesh::model::istio::TOKEN_FILE);
    let volume = spec["volumes"].as_array().unwrap().iter().find(|volume| volume["name"] == mount["name"]).unwrap();
    let token = &volume["projected"]["sources"][0]["serviceAccountToken"];
    assert_eq!([&token["audience"], &token["path"]], ["istio-ca", "token"]);
    assert_eq!(injected.to_string().matches(TOKEN_DIRECTORY).count(), 1);
}

#[test]
fn the_additions_are_made_once_and_removed_exactly() {
    let own = pod(json!({"istio.io/dataplane-mode": "ambient", "security.istio.io/tlsMode": "disabled"}));
    for original in [own.clone(), json!({"spec": {"containers": [{"name": "app"}]}})] {
        let injected = inject(&original, &beside(true)).unwrap();
        assert_eq!(injected.warnings, [""; 0]);
        assert_eq!(injected.pod["metadata"]["labels"]["istio.io/dataplane-mode"], "none");
        assert_eq!(inject(&injected.pod, &beside(true)).unwrap(), injected);
        assert_eq!(remove(&injected.pod).unwrap(), original);
        assert_eq!(inject(&injected.pod, &alone()).unwrap(), inject(&original, &alone()).unwrap());
    }
    assert_eq!(inject(&own, &beside(true)).unwrap().pod["metadata"]["labels"]["security.istio.io/tlsMode"], "disabled");
}

#[test]
fn an_application_outlives_the_deletion_of_its_pod_by_a_part_of_its_grace_period() {
    let delay_with = |spec: Value, annotation: Option<&str>| {
        let mut pod = pod(json!({}));
        pod["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
        if let Some(seconds) = annotation {
            pod["metadata"]["annotations"] = json!({"isthmus.dev/shutdownDelaySeconds": seconds});
        }
        inject(&pod, &beside(false)).map(|injected| delay(&injected.pod))
    };
    assert_eq!(delay_with(json!({}), None), Ok(Some(5)));
    assert_eq!(delay_with(json!({"terminationGracePeriodSeconds": 6}), None), Ok(Some(2)));
    assert_eq!(delay_with(json!({"terminationGracePeriodSeconds": 0}), None), Ok(None));
    assert_eq!(delay_with(json!({"restartPolicy": "Never"}), None), Ok(None));
    assert_eq!(delay_with(json!({}), Some("0")), Ok(None));
    assert_eq!(delay_with(json!({}), Some("99")), Ok(Some(30)));
    assert!(delay_with(json!({}), Some("5s")).is_err());
    let with_hook = json!([{"name": "app", "lifecycle": {"preStop": {"exec": {"command": ["stop"]}}}}]);
    assert_eq!(delay_with(json!({"containers": with_hook}), None), Ok(None));
    assert_eq!(delay(&inject(&pod(json!({})), &alone()).unwrap().pod), None);
}

#[test]
fn the_port_of_hbone_is_the_sidecars_only_next_to_ambient_mode() {
    let mut pod = pod(json!({}));
    pod["spec"]["containers"][0]["ports"] = json!([{"containerPort": 15008}]);
    assert_eq!([false, true].map(|ambient| inject(&pod, &beside(ambient)).unwrap().warnings.len()), [0, 1]);
}

#[test]
fn an_ambient_pod_gets_the_labels_and_keeps_its_mode() {
    let mut prepared = pod(json!({}));
    prepare_ambient_pod(&mut prepared, &alone()).unwrap();
    assert_eq!(prepared, pod(json!({})));
    prepare_ambient_pod(&mut prepared, &beside(true)).unwrap();
    let expected = json!({
        "isthmus.dev/dataplane-mode": "ambient",
        "istio.io/dataplane-mode": "none",
        "security.istio.io/tlsMode": "istio",
        "networking.istio.io/tunnel": "http",
        "service.istio.io/canonical-name": "one",
        "service.istio.io/canonical-revision": "latest",
    });
    assert_eq!(prepared["metadata"]["labels"], expected);
    assert_eq!(delay(&prepared), Some(5));
    let once = prepared.clone();
    prepare_ambient_pod(&mut prepared, &beside(true)).unwrap();
    assert_eq!(prepared, once);
}

#[test]
fn in_a_labelled_namespace_pods_choose_by_istios_labels_also_after_the_move() {
    let labels = json!({"isthmus.dev/inject": "istio-labelled", "istio-injection": "disabled"});
    let labels = serde_json::from_value(labels).unwrap();
    for values in [beside(false), Values { policy: Policy::Enabled, ..alone() }] {
        let decide = |of_pod| decide(&pod(of_pod), Namespace { name: "shop", labels: &labels }, &values);
        for key in ["sidecar.istio.io/inject", "isthmus.dev/inject"] {
            assert_eq!(decide(json!({key: "true"})), Decision::Inject);
            assert_eq!(decide(json!({key: "false", "istio.io/rev": "1-28"})), Decision::Skip(Skip::PodOptedOut(key)));
        }
        assert_eq!(decide(json!({"istio.io/rev": "1-28"})), Decision::Inject);
        assert_eq!(decide(json!({})), Decision::Skip(Skip::NotLabelled));
    }
}

#[test]
fn a_pod_that_istio_will_inject_gets_no_second_sidecar() {
    let both = Decision::Refuse(Refusal::BothMeshes);
    let asks_istio = pod(json!({"sidecar.istio.io/inject": "true"}));
    let values = &beside(false);
    assert_eq!(admit(&asks_istio, json!({"isthmus.dev/inject": "true"}), values), both);
    assert_eq!(admit(&asks_istio, json!({"isthmus.dev/inject": "true"}), &alone()), Decision::Inject);
    let moved = json!({"isthmus.dev/inject": "true", "istio-injection": "disabled"});
    assert_eq!(admit(&asks_istio, moved, values), Decision::Inject);
    for namespace in [json!({"istio-injection": "enabled"}), json!({"istio.io/rev": "1-28"})] {
        assert_eq!(admit(&pod(json!({"isthmus.dev/inject": "true"})), namespace.clone(), values), both);
        let only_ours = pod(json!({"isthmus.dev/inject": "true", "sidecar.istio.io/inject": "false"}));
        assert_eq!(admit(&only_ours, namespace, values), Decision::Inject);
    }
    let of_istio = json!({"istio-injection": "enabled"});
    assert_eq!(admit(&pod(json!({})), of_istio, values), Decision::Skip(Skip::LeftToIstio));
}

#[test]
fn a_gateway_stays_istios_for_as_long_as_istio_fills_in_its_image() {
    let values = &beside(true);
    assert_eq!(admit(&gateway(), json!({"isthmus.dev/inject": "true"}), values), Decision::Skip(Skip::LeftToIstio));
    let moved = json!({"isthmus.dev/inject": "true", "istio-injection": "disabled"});
    assert_eq!(admit(&gateway(), moved, values), Decision::Inject);
    let injected = inject(&gateway(), values).unwrap();
    assert_eq!(inject(&injected.pod, values).unwrap(), injected);
    assert!(injected.pod["spec"]["containers"][0].to_string().contains(TOKEN_DIRECTORY));
    let labels = &injected.pod["metadata"]["labels"];
    assert_eq!(labels["istio.io/dataplane-mode"], "none");
    assert!(labels.get("security.istio.io/tlsMode").or(labels.get("networking.istio.io/tunnel")).is_none());
}
