//! `status` and `finish`.

use std::time::Duration;

use isthmus_install::ownership::is_created_by_mesh;

use super::{
    model::{Model, merge_patch},
    *,
};
use crate::{
    finish,
    objects::namespace_of,
    status::{self, Status},
};

const NOW: u64 = 1_800_000_000;
const CONNECTIONS: &str = "isthmus_istio_connections_total{direction=\"inbound\",protocol=\"mtls\"} 3\n\
                           isthmus_istio_connections_total{direction=\"inbound\",protocol=\"hbone\"} 4\n\
                           isthmus_istio_connections_total{direction=\"outbound\",protocol=\"mtls\"} 2\n\
                           isthmus_istio_last_connection_timestamp_seconds 1799999880.5\n";

/// Returns a model in which Istio serves only `shop`.
fn only_shop() -> Model {
    let model = Model::new();
    model.cluster.borrow_mut().0.retain(|object| namespace_of(object) != "billing");
    model.apply(namespace("billing", json!({})));
    model
}

async fn status_of(model: &Model) -> Status {
    let objects = model.objects();
    Status::new(&objects, &status::read_connections(model, &objects).await)
}

async fn obstacles(model: &Model, quiet_seconds: u64) -> String {
    finish::obstacles(&model.objects(), &status_of(model).await, Duration::from_secs(quiet_seconds), NOW).join("\n")
}

fn of_release(mut object: Value, name: &str) -> Value {
    let release = json!({ "meta.helm.sh/release-name": name, "meta.helm.sh/release-namespace": "istio-system" });
    merge_patch(&mut object["metadata"], &json!({ "annotations": release }));
    object
}

fn crd(annotations: Value) -> Value {
    let labels = json!({ "app.kubernetes.io/managed-by": "Helm", "operator.istio.io/component": "Base" });
    let fields = json!({ "metadata": { "labels": labels, "annotations": annotations }, "spec": { "group": "security.istio.io" } });
    of_release(
        object("apiextensions.k8s.io/v1", "CustomResourceDefinition", "policies.security.istio.io", fields),
        "base",
    )
}

#[tokio::test(start_paused = true)]
async fn the_status_has_these_keys() {
    let model = Model { metrics: [("web", Some(CONNECTIONS.into()))].into(), ..only_shop() };
    assert_eq!(json!(status_of(&model).await)["namespaces"][0]["state"], "istio");
    model.forward("shop --workload web").await.unwrap();
    let shop = json!({
        "name": "shop",
        "state": "moving",
        "istio_pods": 1,
        "isthmus_pods": 1,
        "connections": { "from_istio": 7, "to_istio": 2, "failed_handshakes": 0, "last_at": NOW - 120 },
        "unread_pods": {},
    });
    let status = status_of(&model).await;
    assert_eq!(json!(status), json!({ "context": "east", "installed": true, "coexist": true, "namespaces": [shop] }));
    assert!(status.render(NOW).contains("2m ago"), "{}", status.render(NOW));
    model.forward("shop").await.unwrap();
    assert_eq!(json!(status_of(&model).await)["namespaces"][0]["state"], "moved");
}

#[tokio::test(start_paused = true)]
async fn finish_waits_for_istios_pods_its_labels_and_its_connections() {
    let mut model = Model { metrics: [("web", Some(CONNECTIONS.into()))].into(), ..only_shop() };
    let expected = "shop has pods of Istio in Deployment cart, Deployment web; run `isthmus migrate move shop`";
    assert_eq!(obstacles(&model, 600).await, expected);
    model.forward("shop").await.unwrap();
    assert!(obstacles(&model, 600).await.contains("a peer of Istio 2m ago, which may be in another cluster; wait 8m"));
    assert_eq!(obstacles(&model, 120).await, "");
    model.metrics.insert("cart", None);
    assert!(obstacles(&model, 120).await.starts_with("the metrics of pod shop/cart-2 cannot be read"));
    assert_eq!(obstacles(&model, 0).await, "");

    model.apply(namespace("plain", json!({ "istio.io/rev": "canary" })));
    assert_eq!(obstacles(&model, 0).await, "new pods of plain would join Istio; run `isthmus migrate move plain`");
    let mut gateway = object("v1", "Pod", "istio-system/ingress", template("istio-system/ingress"));
    gateway["spec"]["containers"] = json!([{ "name": "istio-proxy", "args": ["proxy", "router"] }]);
    model.apply(gateway);
    assert!(obstacles(&model, 0).await.starts_with("istio-system has Istio's gateways Pod ingress"));
}

#[test]
fn a_crd_that_is_taken_over_belongs_to_no_installer() {
    let mut crd = crd(json!({}));
    let patch = finish::ownership_patch(&crd).unwrap();
    merge_patch(&mut crd, &patch);
    assert_eq!(crd["metadata"]["labels"], json!({ "app.kubernetes.io/managed-by": "isthmus-migrate" }));
    assert_eq!(crd["metadata"]["annotations"]["helm.sh/resource-policy"], "keep");
    assert_eq!(finish::ownership_patch(&crd), None);
    assert!(!is_created_by_mesh(&crd), "`isthmus uninstall` must leave it");
}

#[test]
fn the_steps_uninstall_only_a_release_that_keeps_its_crds() {
    let steps = |crd: &Value| {
        let mut istiod = of_release(istiod(json!({})), "istiod");
        istiod["metadata"]["labels"] = json!({ "app": "istiod" });
        let webhooks = json!({ "webhooks": [{ "name": "validation.istio.io" }] });
        let validator =
            object("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", "validator", webhooks);
        let mut cluster = Cluster::with([istiod, validator, crd.clone()]);
        cluster.install(&["istio.coexist=true".into()]);
        let text = finish::removal_steps(&cluster.objects("east"));
        text.lines().filter_map(|line| line.strip_prefix("    ")).map(String::from).collect::<Vec<_>>()
    };
    let expected = [
        "helm --kube-context east -n istio-system uninstall istiod",
        "helm --kube-context east -n istio-system uninstall base",
        "kubectl --context east delete validatingwebhookconfiguration validator --ignore-not-found",
    ];
    assert_eq!(steps(&crd(json!({ "helm.sh/resource-policy": "keep" }))), expected);

    let mut unprotected = crd(json!({}));
    let before = steps(&unprotected);
    assert_eq!(before[2], "kubectl --context east -n istio-system delete secret -l 'owner=helm,name=base'");
    let patch = finish::ownership_patch(&unprotected).unwrap();
    merge_patch(&mut unprotected, &patch);
    assert_eq!(steps(&unprotected), before, "Helm does not read the annotation that was added");
}
