//! Tests that names and settings are set in all objects that use them.

mod ambient;
mod cluster_proxy;
mod dns;
mod gateway_names;
mod istio;
mod node;
mod permissions;
mod platform;

use isthmus_access::json::text_at;
use isthmus_chart::settings::Setting;

use super::*;
use crate::{manifests::is_workload, rollout::node_agent::DAEMON_SET};

fn release(settings: &[&str]) -> Release {
    let settings: Vec<Setting> = settings.iter().map(|text| text.parse().unwrap()).collect();
    Release::new("us-east", "mesh.example", Some("reg.example/isthmus:1".into()), &settings)
}

fn try_render(settings: &[&str]) -> Result<Vec<Manifest>> {
    manifests(&release(settings), true)
}

fn render(settings: &[&str]) -> Vec<Manifest> {
    try_render(settings).unwrap()
}

fn find<'a>(objects: &'a [Manifest], kind: &str, name: &str) -> &'a Manifest {
    let found = objects.iter().find(|object| object.matches(kind, name));
    found.unwrap_or_else(|| panic!("no {kind} {name}"))
}

fn document(objects: &[Manifest], kind: &str, name: &str) -> Value {
    find(objects, kind, name).document.clone()
}

fn workloads(objects: &[Manifest]) -> Vec<Value> {
    objects.iter().filter(|object| is_workload(object)).map(|object| object.document.clone()).collect()
}

fn config_file(objects: &[Manifest], name: &str) -> String {
    document(objects, "ConfigMap", "isthmus")["data"][name].as_str().unwrap().to_owned()
}

#[test]
fn names_images_and_managed_by_label_are_set() {
    let objects = render(&[]);
    let map = document(&objects, "ConfigMap", "isthmus");
    let data = ["cluster", "mesh", "image"].map(|key| map["data"][key].as_str().unwrap().to_owned());
    assert_eq!(data, ["us-east", "mesh.example", "reg.example/isthmus:1"]);
    let recorded: Release =
        serde_json::from_str(map["metadata"]["annotations"][RELEASE_ANNOTATION].as_str().unwrap()).unwrap();
    assert_eq!(recorded, release(&[]));
    let workloads = workloads(&objects);
    assert_eq!(workloads.len(), 3);
    for workload in workloads {
        assert_eq!(workload["spec"]["template"]["spec"]["containers"][0]["image"], "reg.example/isthmus:1");
    }
    for object in &objects {
        assert_eq!(
            object.document["metadata"]["labels"]["app.kubernetes.io/managed-by"], FIELD_MANAGER,
            "{}",
            object.reference
        );
    }
    let in_foreign_namespace = super::manifests(&release(&[]), false).unwrap();
    let namespace = document(&in_foreign_namespace, "Namespace", "isthmus-system");
    assert!(namespace["metadata"]["labels"].get("app.kubernetes.io/managed-by").is_none());
    assert!(!serde_json::to_string(&in_foreign_namespace[0].document).unwrap().contains("CLUSTER_NAME"));
}

#[test]
fn settings_are_set_where_the_roles_read_them() {
    let objects = render(&[
        "cluster.region=r1",
        "federation.persistence.size=2Gi",
        "federation.persistence.storageClass=-",
        "control.replicas=3",
        "gateway.replicas=3",
    ]);
    let claim = &document(&objects, "StatefulSet", "isthmus-federation")["spec"]["volumeClaimTemplates"][0]["spec"];
    assert_eq!(
        (claim["storageClassName"].as_str(), claim["resources"]["requests"]["storage"].as_str()),
        (Some(""), Some("2Gi"))
    );
    for deployment in ["isthmus-control", "isthmus-gateway"] {
        assert_eq!(document(&objects, "Deployment", deployment)["spec"]["replicas"], 3);
    }
    for workload in workloads(&objects) {
        let variables = workload["spec"]["template"]["spec"]["containers"][0]["env"].as_array().unwrap().clone();
        assert!(variables.contains(&json!({ "name": "ISTHMUS_REGION", "value": "r1" })));
    }
    let objects = render(&["image.pullPolicy=Never", "injection.failurePolicy=Ignore", "log=debug"]);
    let webhooks = document(&objects, "MutatingWebhookConfiguration", "isthmus-injection");
    assert!(webhooks["webhooks"].as_array().unwrap().iter().all(|webhook| webhook["failurePolicy"] == "Ignore"));
    assert!(
        workloads(&objects)
            .iter()
            .all(|workload| workload["spec"]["template"]["spec"]["containers"][0]["imagePullPolicy"] == "Never")
    );
    assert!(
        ["control.yaml", "federation.yaml", "gateway.yaml"]
            .iter()
            .all(|name| config_file(&objects, name).contains("log: \"debug\""))
    );
    let values = injection_values(&document(&objects, "ConfigMap", "isthmus")).unwrap();
    assert_eq!(values.image_pull_policy, isthmus_inject::values::PullPolicy::Never);
}

#[test]
fn values_that_control_rejects_are_rejected_before_apply() {
    let release = Release::new("us-east", "mesh.example", Some("no image".into()), &[]);
    let error = super::manifests(&release, true).unwrap_err().to_string();
    assert!(error.contains("injection.image"), "{error}");
    let error = try_render(&[r#"meshConfig={"extensionProviders": [1]}"#]).unwrap_err().to_string();
    assert!(error.contains("meshConfig"), "{error}");
}

#[test]
fn values_that_do_not_fit_into_the_record_are_refused() {
    let setting = format!("gateway.podAnnotations.a={}", "a".repeat(MAX_ANNOTATIONS_KIB << 10));
    assert!(try_render(&[&setting]).unwrap_err().to_string().contains("256 KiB"));
}

#[test]
fn exposure_decides_the_gateway_services() {
    let services = |exposure: &str| {
        let objects = render(&[&format!("gateway.exposure={exposure}")]);
        let is_gateway_service = |object: &&Manifest| {
            object.reference.kind.kind == "Service" && object.reference.name.starts_with("isthmus-gateway")
        };
        let name_and_spec = |object: &Manifest| (object.reference.name.clone(), object.document["spec"].clone());
        objects.iter().filter(is_gateway_service).map(name_and_spec).collect::<Vec<_>>()
    };
    let node_port = services("NodePort");
    let (name, spec) = &node_port[0];
    assert_eq!((name.as_str(), spec["type"].as_str(), node_port.len()), ("isthmus-gateway", Some("NodePort"), 1));
    let per_protocol = services("LoadBalancerPerProtocol");
    let protocols: Vec<_> = per_protocol
        .iter()
        .map(|(name, spec)| {
            let ports = spec["ports"].as_array().unwrap();
            (name.as_str(), ports.len(), ports[0]["protocol"].as_str())
        })
        .collect();
    assert_eq!(protocols, [("isthmus-gateway-udp", 1, Some("UDP")), ("isthmus-gateway-tcp", 1, Some("TCP"))]);
    let [(name, spec)] = &services("LoadBalancerTcp")[..] else { panic!("not one Service") };
    assert_eq!((name.as_str(), &spec["type"]), ("isthmus-gateway", &json!("LoadBalancer")));
    assert_eq!(Vec::from_iter(spec["ports"].as_array().unwrap().iter().map(|port| &port["protocol"])), ["TCP"]);
    assert_eq!(services("DialOut"), vec![]);
    assert_eq!(services("HostPort"), vec![]);
}

#[test]
fn settings_of_links_are_in_the_configuration_only_if_they_differ_from_the_default() {
    let file = |settings: &[&str]| config_file(&render(settings), "gateway.yaml");
    assert_eq!(
        file(&["gateway.transit=false", "gateway.outageTimeoutSeconds=60", "gateway.streamMemoryMiB=256"]),
        file(&[])
    );
    let changed = file(&["gateway.transit=true", "gateway.outageTimeoutSeconds=3", "gateway.streamMemoryMiB=16"]);
    for line in ["transit: true", "outage_timeout_seconds: 3", "stream_memory_mib: 16", "drain_deadline_seconds: 25"] {
        assert!(changed.lines().any(|other| other == line), "no {line} in {changed}");
    }
}

#[test]
fn gateway_addresses_are_set_in_control_and_federation() {
    let objects = render(&["gateway.addresses=gw.example:32000,[::1]:1"]);
    let listed = r#"["gw.example:32000","[::1]:1"]"#;
    let by_transport = format!("advertise_gateways: {{udp: {listed}, tcp: {listed}}}\n");
    assert!(config_file(&objects, "control.yaml").contains(&by_transport));
    assert!(config_file(&objects, "federation.yaml").contains(&format!("advertise: {listed}\n")));
}

#[test]
fn pods_are_replaced_only_when_their_configuration_changes() {
    let digests = |settings: &[&str]| -> Vec<String> {
        let annotation = "/spec/template/metadata/annotations/isthmus.dev~1configuration";
        workloads(&render(settings))
            .iter()
            .map(|workload| workload.pointer(annotation).unwrap().as_str().unwrap().to_owned())
            .collect()
    };
    assert_eq!(digests(&[]), digests(&["gateway.replicas=5"]));
    assert!(digests(&[]).iter().zip(digests(&["log=debug"])).all(|(before, after)| *before != after));
    let beside_istio = digests(&["istio.coexist=true"]);
    let replaced = digests(&[]).iter().zip(beside_istio).filter(|(before, after)| *before != after).count();
    assert_eq!(replaced, 1, "only control reads mesh.yaml");
}

#[test]
fn host_ports_are_the_tunnel_ports_and_old_pods_stop_first() {
    let gateway = |objects: &[Manifest]| document(objects, "Deployment", "isthmus-gateway");
    let ports = |gateway: &Value| {
        let ports = gateway["spec"]["template"]["spec"]["containers"][0]["ports"].as_array().unwrap().clone();
        ports.iter().filter_map(|port| port.get("hostPort").map(|host| (port["name"].clone(), host.clone()))).collect()
    };
    let host_ports: Vec<_> = ports(&gateway(&render(&["gateway.exposure=HostPort"])));
    assert_eq!(host_ports, [(json!("tunnel-udp"), json!(15443)), (json!("tunnel-tcp"), json!(15443))]);
    let update = gateway(&render(&["gateway.exposure=HostPort"]))["spec"]["strategy"]["rollingUpdate"].clone();
    assert_eq!(update, json!({ "maxSurge": 0, "maxUnavailable": 1 }));
    assert_eq!(ports(&gateway(&render(&[]))), []);
    let pod_security = |settings: &[&str]| {
        let namespace = document(&render(settings), "Namespace", SYSTEM_NAMESPACE);
        namespace["metadata"]["labels"]["pod-security.kubernetes.io/enforce"].clone()
    };
    assert_eq!(pod_security(&["gateway.exposure=HostPort"]), "privileged", "other standards forbid host ports");
    assert_eq!(pod_security(&[]), "restricted");
}

/// Returns the short names of the injection webhooks, and the labels in their selectors.
fn webhook_names_and_labels(objects: &[Manifest]) -> (Vec<String>, Vec<String>) {
    let webhooks = document(objects, "MutatingWebhookConfiguration", "isthmus-injection")["webhooks"].clone();
    let webhooks = webhooks.as_array().unwrap();
    let name = |webhook: &Value| webhook["name"].as_str().unwrap().split('.').next().unwrap().to_owned();
    let expressions = webhooks.iter().flat_map(|webhook| {
        let of_selector = |selector: &str| webhook[selector]["matchExpressions"].as_array().unwrap().clone();
        [of_selector("namespaceSelector"), of_selector("objectSelector")].concat()
    });
    let labels = expressions.map(|expression| expression["key"].as_str().unwrap().to_owned()).collect();
    (webhooks.iter().map(name).collect(), labels)
}

#[test]
fn without_istio_labels_only_isthmus_webhooks_remain() {
    let (webhooks, labels) = webhook_names_and_labels(&render(&["injection.istioLabels=false"]));
    assert_eq!(webhooks, ["namespace", "both", "pod"]);
    assert!(labels.iter().all(|label| ["isthmus.dev/inject", "kubernetes.io/metadata.name"].contains(&label.as_str())));
    let (webhooks, _) = webhook_names_and_labels(&render(&["injection.istioLabels=true"]));
    assert_eq!(webhooks.len(), 7);
}

#[test]
fn excluded_namespaces_are_neither_selected_nor_injected() {
    let objects = render(&["injection.excludedNamespaces=infra,tools"]);
    let webhooks = document(&objects, "MutatingWebhookConfiguration", "isthmus-injection")["webhooks"].clone();
    for webhook in webhooks.as_array().unwrap() {
        let expression = &webhook["namespaceSelector"]["matchExpressions"][0];
        assert_eq!(expression["operator"], "NotIn");
        let names = expression["values"].as_array().unwrap();
        assert!(["kube-system", "infra", "tools"].iter().all(|name| names.contains(&json!(name))), "{expression}");
    }
    let values = injection_values(&document(&objects, "ConfigMap", "isthmus")).unwrap();
    assert_eq!(Vec::from_iter(values.excluded_namespaces), ["infra", "tools"]);
}

#[test]
fn crds_and_webhooks_can_be_switched_on_and_off() {
    let has_crd =
        |objects: &[Manifest], name: &str| objects.iter().any(|object| object.matches(manifests::CRD_KIND, name));
    let virtual_service = "virtualservices.networking.istio.io";
    assert!(!has_crd(&render(&[]), virtual_service));
    let objects = render(&["istioCRDs.enabled=true", "crds.mcs=false"]);
    assert!(has_crd(&objects, virtual_service) && has_crd(&objects, "meshclusters.isthmus.dev"));
    assert!(!has_crd(&objects, "serviceexports.multicluster.x-k8s.io"));
    let is_crd: Vec<_> = objects.iter().map(|object| object.reference.kind.kind == manifests::CRD_KIND).collect();
    let first = is_crd.iter().position(|is_crd| *is_crd).unwrap();
    let last = is_crd.iter().rposition(|is_crd| *is_crd).unwrap();
    assert!(is_crd[first..=last].iter().all(|is_crd| *is_crd), "all CRDs are applied before other objects");
    let control_file = |settings: &[&str]| config_file(&render(settings), "control.yaml");
    let without_injection = control_file(&["injection.enabled=false"]);
    assert!(without_injection.contains("injection: /etc"), "validation still needs the webhook server");
    let disabled = ["injection.enabled=false", "injection.failurePolicy=Ignore", "validation.enabled=false"];
    assert!(!control_file(&disabled).contains("injection:"));
    assert!(render(&disabled).iter().all(|object| !object.reference.kind.kind.ends_with("WebhookConfiguration")));
}

#[test]
fn nested_fields_and_lists_of_the_mesh_config_can_be_set() {
    let settings = ["meshConfig.pathNormalization.normalization=NONE", "meshConfig.trustDomainAliases={old-td,a.test}"];
    let file = config_file(&render(&settings), "control.yaml");
    assert!(file.contains(r#"{"normalization":"NONE"}"#) && file.contains(r#"["old-td","a.test"]"#), "{file}");
}
