//! Pods whose traffic the node agent captures.

use isthmus_inject::{Injected, Values, inject, remove, values::Capture};
use serde_json::{Value, json};

fn values(capture: Capture) -> Values {
    Values { capture, ..Values::new("mesh.example".parse().unwrap(), "us-east".parse().unwrap()) }
}

fn pod(annotations: Value) -> Value {
    json!({"metadata": {"annotations": annotations}, "spec": {"containers": [{"name": "app"}]}})
}

fn first_container(injected: &Injected) -> &Value {
    &injected.pod["spec"]["initContainers"][0]
}

#[test]
fn the_gate_has_the_options_of_the_capture_container_and_no_privileges() {
    let pod = pod(json!({"traffic.sidecar.istio.io/excludeOutboundPorts": "3306", "isthmus.dev/workloadAPI": "true"}));
    let injected = inject(&pod, &values(Capture::Node)).unwrap();
    let gate = first_container(&injected);
    assert_eq!(gate["name"], "isthmus-wait");
    assert_eq!(gate["args"], json!(["wait", "--exclude-outbound-ports=3306"]));
    assert_eq!(gate["securityContext"]["runAsNonRoot"], true);
    assert_eq!(gate["securityContext"]["capabilities"], json!({"drop": ["ALL"]}));
    assert_eq!(gate["volumeMounts"], Value::Null);
    assert_eq!(injected.warnings, [""; 0]);
    assert_eq!(remove(&injected.pod).unwrap(), pod);

    let switched = inject(&injected.pod, &values(Capture::InitContainer)).unwrap();
    assert_eq!(switched, inject(&pod, &values(Capture::InitContainer)).unwrap());
}

#[test]
fn the_annotation_overrides_the_value() {
    for (value, annotation, name) in
        [(Capture::Node, "initContainer", "isthmus-capture"), (Capture::InitContainer, "node", "isthmus-wait")]
    {
        let injected = inject(&pod(json!({"isthmus.dev/capture": annotation})), &values(value)).unwrap();
        assert_eq!(first_container(&injected)["name"], name);
    }
    let error = inject(&pod(json!({"isthmus.dev/capture": "cni"})), &values(Capture::Node)).unwrap_err().to_string();
    assert!(error.contains("neither initContainer nor node"), "{error}");
}

#[test]
fn a_pod_that_the_agent_cannot_capture_gets_the_capture_container_and_a_warning() {
    let many_ports = Vec::from_iter((10_000..13_000).map(|port| port.to_string())).join(",");
    for (annotations, reason) in [
        (json!({"sidecar.istio.io/interceptionMode": "TPROXY"}), "TPROXY"),
        (json!({"traffic.sidecar.istio.io/excludeOutboundPorts": many_ports}), "more than 16 KiB"),
    ] {
        let injected = inject(&pod(annotations), &values(Capture::Node)).unwrap();
        assert_eq!(first_container(&injected)["name"], "isthmus-capture");
        assert!(matches!(&injected.warnings[..], [warning] if warning.contains(reason)), "{:?}", injected.warnings);
    }
}
