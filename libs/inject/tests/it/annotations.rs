//! Invalid annotations: each is reported with a valid alternative, and the pod is not injected.

use isthmus_inject::{Values, inject, values::ValuesError};
use serde_json::{Value, json};

fn values() -> Values {
    Values::new("mesh.example".parse().unwrap(), "us-east".parse().unwrap())
}

fn pod(annotations: &[(&str, &str)]) -> Value {
    let annotations: serde_json::Map<_, _> =
        annotations.iter().map(|(key, value)| ((*key).to_owned(), json!(value))).collect();
    json!({ "metadata": { "annotations": annotations }, "spec": { "containers": [{ "name": "app" }] } })
}

/// Annotation, invalid value, and a part of the message.
const INVALID: [(&str, &str, &str); 23] = [
    ("traffic.sidecar.istio.io/excludeInboundPorts", "80,x", "\"x\" is invalid; write numbers from 1 to 65535"),
    ("traffic.sidecar.istio.io/excludeOutboundPorts", "0", "\"0\" is invalid"),
    ("traffic.sidecar.istio.io/includeOutboundPorts", "65536", "\"65536\" is invalid"),
    ("traffic.sidecar.istio.io/includeInboundPorts", "80-90", "\"80-90\" is invalid"),
    ("traffic.sidecar.istio.io/excludeOutboundPorts", "*", "\"*\" is invalid"),
    ("traffic.sidecar.istio.io/includeOutboundIPRanges", "10.0.0.0/33", "write CIDR blocks"),
    ("traffic.sidecar.istio.io/excludeOutboundIPRanges", "ten", "write CIDR blocks"),
    ("traffic.sidecar.istio.io/excludeInterfaces", "eth0;rm -rf", "write names separated by commas"),
    ("traffic.sidecar.istio.io/excludeInterfaces", "eth0:1", "write names separated by commas"),
    ("sidecar.istio.io/interceptionMode", "", "write REDIRECT, TPROXY or NONE"),
    ("sidecar.istio.io/interceptionMode", "tproxy", "write REDIRECT, TPROXY or NONE"),
    ("sidecar.istio.io/proxyCPU", "lots", "write a number with a unit, such as 250m"),
    ("sidecar.istio.io/proxyMemoryLimit", "-1Gi", "is not an amount"),
    ("sidecar.istio.io/proxyImage", "two words", "write registry/name:tag"),
    ("sidecar.istio.io/proxyImage", "docker.io/istio/proxyv2:1.27.0", "is Istio's sidecar"),
    ("sidecar.istio.io/rewriteAppHTTPProbers", "maybe", "is neither true nor false"),
    ("proxy.istio.io/config", "[", "is not a YAML object"),
    ("proxy.istio.io/config", "concurrency: many", "needs a number of threads as concurrency"),
    ("proxy.istio.io/config", "- concurrency: 2", "is not a YAML object"),
    ("proxy.istio.io/config", "holdApplicationUntilProxyStarts: soon", "needs true or false as holdApplication"),
    ("isthmus.dev/excludeOutboundUsers", "root", "\"root\" is invalid; write numbers"),
    ("isthmus.dev/captureAllDNS", "1", "is neither true nor false"),
    ("isthmus.dev/concurrency", "0", "is not a number of threads, such as 2"),
];

#[test]
fn an_invalid_value_is_reported_with_a_valid_example() {
    for (key, value, message) in INVALID {
        let error = inject(&pod(&[(key, value)]), &values()).unwrap_err().to_string();
        let begin = format!("metadata.annotations[{key:?}]: {value:?} ");
        assert!(error.starts_with(&begin) && error.contains(message), "{key}: {error}");
    }
}

#[test]
fn a_pod_with_the_nameservers_of_its_node_is_told_what_its_sidecar_must_resolve() {
    let mut pod = pod(&[]);
    pod["spec"]["dnsPolicy"] = "Default".into();
    let warnings = inject(&pod, &values()).unwrap().warnings;
    assert!(
        matches!(&warnings[..], [one] if one.contains("resolve isthmus-control.isthmus-system.svc;")),
        "{warnings:?}"
    );
}

/// Istio's annotations and labels for pods (istio.io, "Resource Annotations" and "Resource Labels") that are supported,
/// each with a value.
const SUPPORTED: [(&str, &str); 21] = [
    ("sidecar.istio.io/userVolume", "[]"),
    ("sidecar.istio.io/userVolumeMount", "[]"),
    ("prometheus.istio.io/merge-metrics", "true"),
    ("sidecar.istio.io/statsEvictionInterval", "10m"),
    ("proxy.istio.io/config", "{holdApplicationUntilProxyStarts: true, concurrency: 2}"),
    ("inject.istio.io/templates", "sidecar"),
    ("sidecar.istio.io/inject", "true"),
    ("sidecar.istio.io/interceptionMode", "TPROXY"),
    ("sidecar.istio.io/proxyCPU", "100m"),
    ("sidecar.istio.io/proxyCPULimit", "2"),
    ("sidecar.istio.io/proxyImage", "registry.example/isthmus:1"),
    ("sidecar.istio.io/proxyMemory", "128Mi"),
    ("sidecar.istio.io/proxyMemoryLimit", "1Gi"),
    ("sidecar.istio.io/rewriteAppHTTPProbers", "false"),
    ("traffic.sidecar.istio.io/includeInboundPorts", "*"),
    ("traffic.sidecar.istio.io/excludeInboundPorts", " 80, 443,"),
    ("traffic.sidecar.istio.io/excludeInboundPorts", "80,,443"),
    ("traffic.sidecar.istio.io/includeOutboundIPRanges", "*"),
    ("traffic.sidecar.istio.io/excludeOutboundIPRanges", "10.0.0.0/8,fd00::/8"),
    ("traffic.sidecar.istio.io/includeOutboundPorts", ""),
    ("traffic.sidecar.istio.io/excludeOutboundPorts", "3306"),
];

/// Those that are not supported, and misspelt ones. Each causes a warning.
const UNSUPPORTED: [(&str, &str); 28] = [
    ("ambient.istio.io/bypass-inbound-capture", "true"),
    ("ambient.istio.io/dns-capture", "false"),
    ("istio.io/reroute-virtual-interfaces", "net1"),
    ("proxy.istio.io/overrides", "{}"),
    ("readiness.status.sidecar.istio.io/applicationPorts", "80"),
    ("readiness.status.sidecar.istio.io/failureThreshold", "3"),
    ("readiness.status.sidecar.istio.io/initialDelaySeconds", "1"),
    ("readiness.status.sidecar.istio.io/periodSeconds", "2"),
    ("sidecar.istio.io/agentLogLevel", "debug"),
    ("sidecar.istio.io/bootstrapOverride", "map"),
    ("sidecar.istio.io/componentLogLevel", "x:debug"),
    ("sidecar.istio.io/controlPlaneAuthPolicy", "NONE"),
    ("sidecar.istio.io/discoveryAddress", "istiod:15012"),
    ("sidecar.istio.io/enableCoreDump", "true"),
    ("sidecar.istio.io/extraStatTags", "a"),
    ("sidecar.istio.io/logLevel", "debug"),
    ("sidecar.istio.io/nativeSidecar", "false"),
    ("sidecar.istio.io/proxyImageType", "distroless"),
    ("sidecar.istio.io/statsCompression", "gzip"),
    ("sidecar.istio.io/statsHistogramBuckets", "{}"),
    ("sidecar.istio.io/statsInclusionPrefixes", "a"),
    ("sidecar.istio.io/statsInclusionRegexps", "a"),
    ("sidecar.istio.io/statsInclusionSuffixes", "a"),
    ("status.sidecar.istio.io/port", "0"),
    ("traffic.sidecar.istio.io/kubevirtInterfaces", "net1"),
    ("isthmus.dev/excludeOutboundPort", "80"),
    ("isthmus.io/excludeOutboundPorts", "80"),
    ("traffic.sidecar.istio.io/excludeOutboundPort", "80"),
];

#[test]
fn every_annotation_of_istio_is_supported_or_reported() {
    let warnings = |annotations: &[(&str, &str)]| inject(&pod(annotations), &values()).unwrap().warnings;
    for annotation in SUPPORTED {
        assert_eq!(warnings(&[annotation]), Vec::<String>::new(), "{annotation:?}");
    }
    for annotation in UNSUPPORTED {
        assert_eq!(warnings(&[annotation]), [format!("annotation {} is not supported by this mesh", annotation.0)]);
    }
    // Annotations for Istio's own tools and those of similar domains cause no warning.
    let others = ["galley.istio.io/analyze-suppress", "notistio.io/a", "istio.io.example/a", "prometheus.io/scrape"];
    assert_eq!(warnings(&others.map(|name| (name, "*"))), Vec::<String>::new());
}

#[test]
fn unsupported_labels_are_reported() {
    let mut pod = pod(&[]);
    pod["metadata"]["labels"] = json!({
        "app": "a",
        "istio-locality": "a.b",
        "istio.io/rev": "default",
        "isthmus.dev/injekt": "true",
        "security.istio.io/tlsMode": "disabled",
        "service.istio.io/canonical-name": "a",
        "service.istio.io/canonical-revision": "1",
        "sidecar.istio.io/inject": "true",
        "topology.istio.io/network": "n1",
    });
    let unsupported =
        ["isthmus.dev/injekt", "istio-locality", "security.istio.io/tlsMode", "topology.istio.io/network"];
    let injected = inject(&pod, &values()).unwrap();
    assert_eq!(injected.warnings, unsupported.map(|name| format!("label {name} is not supported by this mesh")));
    assert_eq!(
        inject(&injected.pod, &values()).unwrap().warnings,
        injected.warnings,
        "the label of Isthmus causes no warning"
    );
}

#[test]
fn a_container_with_a_port_of_the_sidecar_is_reported() {
    let mut pod = pod(&[]);
    let ports =
        json!([{ "containerPort": 15014 }, { "containerPort": 15021 }, { "containerPort": 15053, "protocol": "UDP" }]);
    pod["spec"]["containers"][0]["ports"] = ports;
    let warning = |port: u16| format!("container app has port {port}, on which the sidecar listens; use another port");
    let injected = inject(&pod, &values()).unwrap();
    assert_eq!(injected.warnings, [warning(15021), warning(15053)]);
    assert_eq!(
        inject(&injected.pod, &values()).unwrap().warnings,
        injected.warnings,
        "the sidecar itself causes no warning"
    );
}

#[test]
fn all_errors_are_reported_together_including_a_request_above_its_limit() {
    let pod = pod(&[
        ("sidecar.istio.io/proxyCPU", "2"),
        ("sidecar.istio.io/proxyCPULimit", "500m"),
        ("isthmus.dev/excludeInboundPorts", "web"),
    ]);
    let error = inject(&pod, &values()).unwrap_err().to_string();
    assert!(error.contains("proxyCPU\"]: \"2\" is more than the limit 500m"), "{error}");
    assert!(error.contains("; metadata.annotations[\"isthmus.dev/excludeInboundPorts\"]"), "{error}");
}

#[test]
fn reserved_names_in_a_pod_are_refused() {
    for (field, item) in
        [("containers", "isthmus-proxy"), ("initContainers", "isthmus-capture"), ("volumes", "isthmus-token")]
    {
        let mut pod = pod(&[]);
        pod["spec"][field] = json!([{ "name": item }]);
        let error = inject(&pod, &values()).unwrap_err().to_string();
        assert!(error.contains(item) && error.contains("give it another"), "{error}");
    }
    let mut pod = pod(&[]);
    pod["spec"]["containers"] = json!([{ "name": "istio-proxy", "image": "auto" }]);
    assert!(inject(&pod, &values()).unwrap_err().to_string().contains("the pod has no other container"));
    pod["spec"]["containers"] = json!({ "name": "app" });
    assert_eq!(
        inject(&pod, &values()).unwrap_err().to_string(),
        "spec.containers is an object, not a list: this is not a pod"
    );
}

#[test]
fn values_are_read_from_their_section_and_errors_name_the_field() {
    let valid = "injection:\n  mesh: mesh.example\n  cluster: us-east\n  policy: enabled\n  proxy:\n    traffic: {excludeOutboundIPRanges: 169.254.169.254}\nother: {x: 1}\n";
    let values = Values::from_mesh_yaml(valid).unwrap();
    assert_eq!(values.trust_domain().to_string(), "us-east.mesh.example");
    assert_eq!(values.proxy.traffic.to_args(), ["--exclude-outbound-ip-ranges=169.254.169.254/32"]);
    for (wrong, field, message) in [
        ("policy: enabled -> policy: on", "injection.policy", ""),
        ("cluster: us-east -> cluster: US", "injection.cluster", "a cluster name"),
        ("policy: enabled -> polcy: enabled", "injection", "polcy"),
        ("policy: enabled -> image: a b", "injection.image", "registry/name:tag"),
        ("policy: enabled -> resources: {requests: {cpu: many}}", "injection.resources.requests", "250m"),
        ("policy: enabled -> resources: {requests: {cpu: 2}, limits: {cpu: 1}}", "injection.resources", "more than"),
        ("169.254.169.254 -> nowhere", "injection.proxy.traffic.excludeOutboundIPRanges", "CIDR"),
    ] {
        let (from, to) = wrong.split_once(" -> ").unwrap();
        let ValuesError { field: at, reason } = Values::from_mesh_yaml(&valid.replace(from, to)).unwrap_err();
        assert!(at.starts_with(field) && reason.contains(message), "{wrong}: {at}: {reason}");
    }
}

#[test]
fn numbers_and_booleans_of_the_values_may_have_quotes() {
    let text =
        "injection: {mesh: mesh.example, cluster: us-east, proxy: {concurrency: '3', rewriteAppHTTPProbers: 'false'}}";
    let proxy = Values::from_mesh_yaml(text).unwrap().proxy;
    assert_eq!((proxy.concurrency, proxy.rewrite_probes), (Some(3), false));
}

#[test]
fn the_template_gateway_makes_an_ingress_of_the_placeholder_once() {
    let mut pod = pod(&[("inject.istio.io/templates", "gateway")]);
    let resources = json!({ "limits": { "cpu": "2" } });
    pod["spec"]["containers"] = json!([{ "name": "istio-proxy", "image": "auto", "resources": resources }]);
    let injected = inject(&pod, &values()).unwrap().pod;
    let proxy = &injected["spec"]["containers"][0];
    assert_eq!((&proxy["image"], &proxy["resources"]), (&json!(values().image), &resources));
    assert!(proxy["env"].as_array().unwrap().contains(&json!({ "name": "ISTHMUS_INGRESS", "value": "true" })));
    assert!(proxy["restartPolicy"].is_null() && injected["spec"]["initContainers"].is_null());
    assert_eq!(inject(&injected, &values()).unwrap().pod, injected);
}

#[test]
fn an_ingress_may_have_a_drain_duration() {
    let injected = |config| {
        let mut pod = pod(&[("inject.istio.io/templates", "gateway"), ("proxy.istio.io/config", config)]);
        pod["spec"]["containers"] = json!([{ "name": "istio-proxy", "image": "auto" }]);
        inject(&pod, &values())
    };
    assert_eq!(injected("terminationDrainDuration: 20s").unwrap().warnings, [""; 0]);
    let error = injected("terminationDrainDuration: 20").unwrap_err().to_string();
    assert!(error.contains("needs a duration as terminationDrainDuration"), "{error}");
}

#[test]
fn only_the_containers_that_a_pod_names_get_the_workload_api() {
    const KEY: &str = "isthmus.dev/workloadAPI";
    let mut bare = pod(&[(KEY, "app")]);
    bare["spec"]["containers"] = json!([{ "name": "app" }, { "name": "logs" }]);
    let injected = inject(&bare, &values()).unwrap();
    assert_eq!(injected.warnings, [""; 0]);
    let (mut pod, socket) = (injected.pod, "/var/run/isthmus/workload-api/socket");
    let containers = &pod["spec"]["containers"];
    assert_eq!(
        containers[0]["env"],
        json!([{ "name": "SPIFFE_ENDPOINT_SOCKET", "value": format!("unix://{socket}") }])
    );
    assert_eq!(containers[0]["volumeMounts"][0]["readOnly"], true);
    assert_eq!(containers[1], json!({ "name": "logs" }));
    assert!(pod["spec"]["initContainers"][1]["env"].to_string().contains(socket));
    assert_eq!(inject(&pod, &values()).unwrap().pod, pod);
    assert_eq!(isthmus_inject::inject::remove(&pod).unwrap(), bare);
    let mut with = |value: &str| {
        pod["metadata"]["annotations"][KEY] = value.into();
        inject(&pod, &values()).map(|injected| injected.pod.to_string())
    };
    assert_eq!(with("true").unwrap().matches("SPIFFE_ENDPOINT_SOCKET").count(), 2);
    assert!(!with("false").unwrap().contains("workload-api"));
    assert!(with("ap").unwrap_err().to_string().contains("no container of the pod"));
}

#[test]
fn the_sidecar_mounts_the_volumes_that_a_pod_asks_for_in_either_form() {
    let as_map = (r#"{"certs": {"secret": {"secretName": "a"}}}"#, r#"{"certs": {"mountPath": "/c"}}"#);
    let as_list =
        (r#"[{"name": "certs", "secret": {"secretName": "a"}}]"#, r#"[{"name": "certs", "mountPath": "/c"}]"#);
    for (volumes, mounts) in [as_map, as_list] {
        let pod = pod(&[("sidecar.istio.io/userVolume", volumes), ("sidecar.istio.io/userVolumeMount", mounts)]);
        let injected = inject(&pod, &values()).unwrap().pod;
        let last = |list: &str| injected.pointer(list).unwrap().as_array().unwrap().last().unwrap();
        assert_eq!(*last("/spec/volumes"), json!({"name": "certs", "secret": {"secretName": "a"}}));
        assert_eq!(*last("/spec/initContainers/1/volumeMounts"), json!({"name": "certs", "mountPath": "/c"}));
        assert_eq!(inject(&injected, &values()).unwrap().pod, injected);
        assert_eq!(isthmus_inject::remove(&injected).unwrap(), pod);
    }
    for invalid in ["certs", r#"{"certs": 1}"#, r#"[{"secret": {}}]"#] {
        let error = inject(&pod(&[("sidecar.istio.io/userVolume", invalid)]), &values()).unwrap_err();
        assert!(error.to_string().contains("an object for each name"), "{error}");
    }
}

#[test]
fn a_sidecar_with_istios_names_is_known_as_this_meshs_and_removed_whole() {
    let (pod, mut with_names) = (pod(&[("isthmus.dev/inject", "true"), ("isthmus.dev/workloadAPI", "true")]), values());
    with_names.proxy.istio_names = Some(true);
    let injected = inject(&pod, &with_names).unwrap().pod;
    assert_eq!(injected["spec"]["initContainers"][1]["name"], "istio-proxy");
    assert_eq!(injected["metadata"]["annotations"]["sidecar.istio.io/status"], r#"{"containers":["istio-proxy"]}"#);
    let again = inject(&injected, &with_names).unwrap();
    assert_eq!((again.pod, again.warnings), (injected.clone(), vec![]));
    assert_eq!(inject(&injected, &values()), inject(&pod, &values()));
    assert_eq!(isthmus_inject::remove(&injected).unwrap(), pod);
}
