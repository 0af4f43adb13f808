//! Copies of injected pods without their labels and annotations, as `kubectl debug --copy-to` makes them.

use isthmus_inject::{Decision, Namespace, Values, decide, inject, remove};
use serde_json::{Value, json};

fn values() -> Values {
    Values::new("mesh.example".parse().unwrap(), "us-east".parse().unwrap())
}

fn copy_of(spec: &Value, annotations: Value, values: &Values) -> Value {
    let original = inject(&json!({"metadata": {"annotations": annotations}, "spec": spec}), values).unwrap().pod;
    json!({"spec": original["spec"]})
}

fn secret_of(pod: &Value) -> &str {
    pod["spec"]["containers"][0]["lifecycle"]["preStop"]["httpGet"]["httpHeaders"][0]["value"].as_str().unwrap()
}

#[test]
fn a_copy_gets_one_sidecar_that_runs_the_original_probes_and_hooks() {
    let spec = json!({"containers": [{
        "name": "app",
        "readinessProbe": {"httpGet": {"path": "/$ready", "port": 80}, "timeoutSeconds": 7},
        "livenessProbe": {"grpc": {"port": 81}},
        "lifecycle": {"preStop": {"httpGet": {"path": "/stop", "port": 80}}},
    }]});
    let labels = [("istio-injection".to_owned(), "enabled".to_owned())].into();
    for istio_names in [None, Some(true)] {
        let mut values = values();
        values.proxy.istio_names = istio_names;
        for annotations in [json!({}), json!({"isthmus.dev/capture": "node", "isthmus.dev/workloadAPI": "true"})] {
            let copy = copy_of(&spec, annotations, &values);
            assert_eq!(decide(&copy, Namespace { name: "shop", labels: &labels }, &values), Decision::Inject);
            let fresh = copy_of(&spec, json!({}), &values);
            let expected = fresh["spec"].to_string().replace(secret_of(&fresh), secret_of(&copy));
            assert_eq!(inject(&copy, &values).unwrap().pod["spec"], expected.parse::<Value>().unwrap());
        }
    }
}

#[test]
fn a_copy_without_init_containers_gets_them_again() {
    let whole = copy_of(&json!({"containers": [{"name": "app"}]}), json!({}), &values());
    let mut copy = whole.clone();
    copy["spec"]["initContainers"].take();
    assert_eq!(inject(&copy, &values()).unwrap().pod["spec"], whole["spec"]);
}

#[test]
fn the_copy_of_a_gateway_keeps_its_volumes() {
    let spec = json!({"containers": [{"name": "istio-proxy", "image": "auto"}]});
    let copy = copy_of(&spec, json!({"inject.istio.io/templates": "gateway"}), &values());
    assert_eq!(remove(&copy).unwrap(), copy);
}
