//! Which pods are ambient, with which settings, and their gate.

use std::collections::BTreeMap;

use isthmus_inject::{
    Namespace, Values,
    ambient::{self, Decision, Obstacle, Profile, Settings, Skip, add_gate, remove_gate},
    inject,
    pod::Pod,
    values::Ambient,
};
use isthmus_mesh::model::CapturedPorts;
use serde_json::{Value, json};

const OURS: &str = "isthmus.dev/dataplane-mode";
const ISTIOS: &str = "istio.io/dataplane-mode";

fn values() -> Values {
    let ambient = Some(Ambient { enabled: true, ..Ambient::default() });
    Values { ambient, ..Values::new("mesh.example".parse().unwrap(), "us-east".parse().unwrap()) }
}

fn pod(metadata: Value) -> Value {
    json!({"metadata": metadata, "spec": {"containers": [{"name": "app"}]}})
}

fn decide(pod: &Value, namespace_labels: Value, values: &Values) -> Decision {
    let labels: Option<BTreeMap<String, String>> = serde_json::from_value(pod["metadata"]["labels"].clone()).unwrap();
    let namespace = Namespace { name: "shop", labels: &serde_json::from_value(namespace_labels).unwrap() };
    ambient::decide(&Profile::from_pod(Pod(pod)), &labels.unwrap_or_default(), namespace, values)
}

fn in_ambient_namespace(pod: &Value) -> Decision {
    decide(pod, json!({OURS: "ambient"}), &values())
}

fn settings(pod: &Value) -> Settings {
    let Decision::Enrol(settings) = in_ambient_namespace(pod) else { panic!("{pod} is not ambient") };
    settings
}

#[test]
fn the_pod_chooses_before_its_namespace_and_our_label_before_that_of_istio() {
    for (of_pod, of_namespace, expected) in [
        (json!({}), json!({}), false),
        (json!({}), json!({ISTIOS: "ambient"}), true),
        (json!({}), json!({OURS: "none", ISTIOS: "ambient"}), false),
        (json!({ISTIOS: "none"}), json!({OURS: "ambient"}), false),
        (json!({OURS: "ambient", ISTIOS: "none"}), json!({OURS: "none"}), true),
        (json!({OURS: "", ISTIOS: "other"}), json!({OURS: "ambient"}), true),
    ] {
        let decision = decide(&pod(json!({"labels": of_pod})), of_namespace.clone(), &values());
        assert_eq!(matches!(decision, Decision::Enrol(_)), expected, "{of_pod} in {of_namespace}");
    }
}

#[test]
fn the_values_can_switch_off_the_mode_a_namespace_and_the_label_of_istio() {
    let with = |ambient| Values { ambient, ..values() };
    let without_istio = Ambient { enabled: true, istio_labels: false, ..Ambient::default() };
    for (values, skip) in [
        (with(None), Skip::Disabled),
        (with(Some(Ambient::default())), Skip::Disabled),
        (with(Some(without_istio)), Skip::NotRequested),
        (Values { excluded_namespaces: ["shop".to_owned()].into(), ..values() }, Skip::Namespace),
    ] {
        assert_eq!(decide(&pod(json!({})), json!({ISTIOS: "ambient"}), &values), Decision::Skip(skip));
    }
}

#[test]
fn a_pod_with_a_proxy_or_without_a_network_of_its_own_is_skipped() {
    let annotated = |name: &str| pod(json!({"annotations": {name: "enabled"}}));
    for (pod, obstacle) in [
        (json!({"spec": {"hostNetwork": true}}), Obstacle::HostNetwork),
        (json!({"spec": {"os": {"name": "windows"}}}), Obstacle::Windows),
        (annotated("kubernetes.io/config.mirror"), Obstacle::StaticPod),
        (inject(&pod(json!({})), &values()).unwrap().pod, Obstacle::Sidecar),
        (json!({"spec": {"containers": [{"name": "linkerd-proxy"}]}}), Obstacle::Sidecar),
        (annotated("ambient.istio.io/redirection"), Obstacle::Ztunnel),
    ] {
        assert_eq!(in_ambient_namespace(&pod), Decision::Skip(Skip::Obstacle(obstacle)));
    }
}

#[test]
fn a_refusal_names_its_cause() {
    for (pod, cause) in [
        (pod(json!({"labels": {OURS: "off"}})), "of the pod has the invalid value \"off\""),
        (json!({"spec": {"runtimeClassName": "gvisor"}}), "\"gvisor\" is in ambient.excludedRuntimeClasses"),
        (json!({"spec": {"containers": [{"ports": [{"containerPort": 15006}]}]}}), "has port 15006"),
    ] {
        let Decision::Refuse(refusal) = in_ambient_namespace(&pod) else { panic!("{cause}") };
        assert!(refusal.to_string().contains(cause), "{refusal}");
    }
}

#[test]
fn a_mistake_is_named_and_leaves_all_traffic_captured() {
    let annotated = |name: &str, value: &str| pod(json!({"annotations": {name: value}}));
    let many_ports = Vec::from_iter((10_000..13_000).map(|port| port.to_string())).join(",");
    let usual = settings(&pod(json!({})));
    for (pod, cause) in [
        (pod(json!({"labels": {OURS: "yes"}})), "of the pod has the invalid value \"yes\""),
        (pod(json!({"labels": {ISTIOS: "Ambiant"}})), "of the pod has the invalid value \"Ambiant\""),
        (annotated("ambient.istio.io/dns-capture", "no"), "dns-capture\"]: \"no\" is neither true nor false"),
        (annotated("isthmus.dev/concurrency", "0"), "is not a number of threads"),
        (annotated("traffic.sidecar.istio.io/excludeOutboundPorts", "5432;6379"), "5432;6379"),
        (annotated("traffic.sidecar.istio.io/excludeOutboundPorts", &many_ports), "more than 16 KiB"),
    ] {
        let found = settings(&pod);
        assert!(found.mistakes.concat().contains(cause), "{found:?}");
        assert_eq!(Settings { mistakes: vec![], ..found }, usual);
    }
}

#[test]
fn a_mistyped_list_does_not_fall_back_to_narrower_values_and_leaves_the_other_lists_alone() {
    let mut values = values();
    values.proxy.traffic.include_inbound_ports = "80".parse().unwrap();
    values.proxy.traffic.include_outbound_ranges = "10.0.0.0/8".parse().unwrap();
    let annotations = json!({
        "isthmus.dev/includeInboundPorts": "80;81",
        "isthmus.dev/includeOutboundPorts": "44e",
        "isthmus.dev/excludeOutboundPorts": "25",
    });
    let decision = decide(&pod(json!({"annotations": annotations})), json!({OURS: "ambient"}), &values);
    let Decision::Enrol(settings) = decision else { panic!("{decision:?}") };
    assert_eq!(settings.options, ["--exclude-outbound-ports=25", "--exclude-users=", "--exclude-groups="]);
}

#[test]
fn annotations_become_options_that_exclude_no_user_by_default() {
    assert_eq!(settings(&pod(json!({}))).options, ["--exclude-users=", "--exclude-groups="]);
    let annotations = json!({
        "ambient.istio.io/bypass-inbound-capture": "true",
        "ambient.istio.io/dns-capture": "false",
        "istio.io/reroute-virtual-interfaces": "docker0",
        "traffic.sidecar.istio.io/excludeOutboundPorts": "3306",
        "isthmus.dev/interceptionMode": "TPROXY",
        "isthmus.dev/excludeOutboundUsers": "7",
        "isthmus.dev/captureAllDNS": "true",
        "isthmus.dev/concurrency": "4",
    });
    let annotated = settings(&pod(json!({"annotations": annotations})));
    assert_eq!(
        annotated.options.join(" "),
        "--include-inbound-ports= --exclude-outbound-ports=3306 --exclude-interfaces=docker0 --exclude-users=7 \
         --exclude-groups= --no-dns"
    );
    assert_eq!(annotated.captured_ports, Some(CapturedPorts::Only([].into())));
    assert_eq!(annotated.concurrency, Some(4));
    assert_eq!(annotated.warnings.len(), 1);
    assert_eq!(settings(&json!({"spec": {"dnsPolicy": "Default"}})).options.last().unwrap(), "--no-dns");
}

#[test]
fn the_kubelet_reaches_the_ports_of_all_kinds_of_probes_and_hooks() {
    let app = json!({
        "ports": [{"name": "http", "containerPort": 8080}],
        "livenessProbe": {"httpGet": {"port": "http"}},
        "readinessProbe": {"grpc": {"port": 9000}},
        "startupProbe": {"httpGet": {"host": "example.com", "port": 1}},
        "lifecycle": {"preStop": {"httpGet": {"port": 8081}}, "postStart": {"exec": {}}},
    });
    let native_sidecar = json!({"startupProbe": {"tcpSocket": {"port": 15021}}});
    let owner = json!({"kind": "StatefulSet", "name": "db", "controller": true});
    let spec = json!({"containers": [app], "initContainers": [native_sidecar]});
    let profile = Profile::from_pod(Pod(&json!({"metadata": {"ownerReferences": [owner]}, "spec": spec})));
    assert_eq!(Vec::from_iter(profile.probe_ports), [8080, 8081, 9000, 15021]);
    assert_eq!(profile.workload.as_deref(), Some("db"));
}

#[test]
fn the_gate_is_added_once_stays_first_and_gives_way_to_a_sidecar() {
    let bare = pod(json!({}));
    let mut gated = bare.clone();
    add_gate(&mut gated, &values()).unwrap();
    let gate = gated["spec"]["initContainers"][0].clone();
    assert_eq!(gate["args"], json!(["wait", "--ambient"]));
    assert_eq!(gate["securityContext"]["runAsUser"], 1337);
    assert_eq!(gate["volumeMounts"][0]["name"], gated["spec"]["volumes"][0]["name"]);
    assert_eq!(gated["spec"]["containers"], bare["spec"]["containers"], "the application gets no token");
    let mut again = gated.clone();
    add_gate(&mut again, &values()).unwrap();
    assert_eq!(again, gated);
    assert!(Profile::from_pod(Pod(&gated)).has_gate);
    assert_eq!(inject(&gated, &values()), inject(&bare, &values()));

    let mut reordered = bare.clone();
    reordered["spec"]["initContainers"] = json!([{"name": "vault"}, gate]);
    add_gate(&mut reordered, &values()).unwrap();
    assert_eq!(reordered["spec"]["initContainers"], json!([gate, {"name": "vault"}]));

    assert_eq!(remove_gate(&mut gated), Some(gate));
    assert_eq!(gated, bare);
    let mut clashing = json!({"spec": {"containers": [{"name": "isthmus-wait"}]}});
    assert!(add_gate(&mut clashing, &values()).unwrap_err().contains("give it another"));
}

#[test]
fn the_gate_changes_neither_the_class_nor_the_cost_of_its_pod() {
    let guaranteed = |memory: &str| {
        let amounts = json!({"cpu": "20m", "memory": memory});
        json!({"requests": amounts, "limits": amounts})
    };
    let mut with_gpu = guaranteed("1Gi");
    with_gpu["limits"]["nvidia.com/gpu"] = "1".into();
    let burstable = json!({"requests": {"cpu": "5m"}});
    // The pod keeps its gate from round to round, as when an autoscaler's webhook changes the amounts after ours.
    let mut pod = pod(json!({"annotations": {"sidecar.istio.io/proxyCPULimit": "2"}}));
    for (containers, expected) in [
        (vec![guaranteed("32Mi")], guaranteed("32Mi")),
        (vec![with_gpu, guaranteed("8Mi")], guaranteed("1Gi")),
        (vec![burstable.clone(), guaranteed("8Mi")], burstable),
        (vec![json!({})], json!({})),
    ] {
        pod["spec"]["containers"] = containers.iter().map(|resources| json!({"resources": resources})).collect();
        add_gate(&mut pod, &values()).unwrap();
        assert_eq!(pod["spec"]["initContainers"][0]["resources"], expected);
    }
}
