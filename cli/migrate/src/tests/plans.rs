//! What `move` and `back` refuse, and which labels a move chooses.

use super::{model::Model, *};
use crate::record::{Labels, Target};

fn with_label(name: &str, key: &str, value: &str) -> Value {
    let mut workload = workload("Deployment", name);
    workload["spec"]["template"]["metadata"]["labels"][key] = value.into();
    workload
}

fn gateway() -> Value {
    let mut gateway = with_label("shop/api", "sidecar.istio.io/inject", "true");
    gateway["spec"]["template"]["metadata"]["annotations"] = json!({ "inject.istio.io/templates": "gateway" });
    gateway["spec"]["template"]["spec"]["containers"] = json!([{ "name": "istio-proxy", "image": "auto" }]);
    gateway
}

#[track_caller]
fn assert_refused(model: &Model, typed: &str, part: &str) {
    let error = model.plan(typed).unwrap_err();
    assert!(error.contains(part), "{error}");
}

#[tokio::test]
async fn nothing_moves_while_the_meshes_do_not_trust_each_other() {
    let model = Model::new();
    model.cluster.borrow_mut().install(&["injection.istioLabels=false".into()]);
    assert_refused(&model, "shop", "istio.coexist is off in east");
    assert!(model.back().await.unwrap_err().starts_with("istio.coexist is off"));
}

#[test]
fn istios_ambient_mode_must_be_known_to_the_installation() {
    let model = Model::new();
    model.apply(istiod(json!({ "PILOT_ENABLE_AMBIENT": "true" })));
    assert_refused(&model, "shop", "set istio.ambient=true");
}

#[test]
fn a_wrong_name_is_refused() {
    let model = Model::new();
    assert_refused(&model, "shpo", "east has no namespace shpo");
    assert_refused(&model, "plain", "Istio serves no workload in plain");
    assert_refused(&model, "shop --workload wbe", "shop has no workload wbe; it has cart, web");
    model.apply(object("v1", "Pod", "shop/plain", template("shop/plain")));
    assert_refused(&model, "shop --workload plain", "plain has no pod that Istio serves");
    model.apply(pod_with_sidecar("shop/bare"));
    assert_refused(&model, "shop --workload bare", "bare cannot be restarted");
}

#[test]
fn where_istio_injects_only_labelled_pods_so_does_this_mesh() {
    let model = Model::with(json!({}), &[]);
    model.deploy(with_label("shop/asking", "sidecar.istio.io/inject", "true"));
    let plan = model.plan("shop").unwrap();
    assert_eq!(plan.target, Target::LabelledSidecars);
    assert_eq!(plan.queue, ["Deployment asking"]);
}

#[test]
fn no_workload_joins_or_leaves_the_mesh_by_a_move() {
    let model = Model::with(json!({ "istio-injection": "enabled" }), &["ambient.enabled=true"]);
    model.deploy(with_label("shop/db", "sidecar.istio.io/inject", "false"));
    assert_eq!(model.plan("shop").unwrap().queue, ["Deployment cart", "Deployment web"]);
    assert_refused(&model, "shop --ambient", "Istio leaves out Deployment db, which would join Isthmus");
    model.deploy(with_label("shop/db", "isthmus.dev/dataplane-mode", "none"));
    assert_refused(&model, "shop --ambient", "new pods of Deployment db would be in neither mesh");
}

#[test]
fn ambient_mode_must_be_on_and_trusted_by_istiod() {
    assert_refused(&Model::new(), "shop --ambient", "ambient.enabled=true");
    let model = Model::with(json!({ "istio-injection": "enabled" }), &["ambient.enabled=true"]);
    let labels = json!({ "istio-injection": "disabled", "isthmus.dev/dataplane-mode": "ambient" });
    assert_eq!(json!(model.plan("shop --ambient").unwrap().labels), labels);
    model.apply(istiod(json!({})));
    assert_refused(&model, "shop --ambient", "CA_TRUSTED_NODE_ACCOUNTS=isthmus-system/node");
}

#[test]
fn a_gateway_moves_only_on_request_and_last() {
    let model = Model::new();
    model.deploy(gateway());
    assert_refused(&model, "shop", "add --gateways");
    assert_eq!(model.plan("shop --gateways").unwrap().queue, ["Deployment cart", "Deployment web", "Deployment api"]);
    let mut east_west = gateway();
    east_west["spec"]["template"]["metadata"]["labels"]["topology.istio.io/network"] = "east".into();
    model.deploy(east_west);
    assert_refused(&model, "shop --gateways", "east-west gateway");
}

#[tokio::test]
async fn there_is_no_way_back_without_the_former_labels_or_without_istiod() {
    let by_hand = Model::with(json!({ "istio-injection": "disabled", "isthmus.dev/inject": "true" }), &[]);
    assert!(by_hand.back().await.unwrap_err().contains("no annotation isthmus.dev/migrated-from"));
    let model = Model::new();
    model.apply(istiod(json!({})));
    assert!(model.back().await.unwrap_err().starts_with("istiod has no ready pod"));
}

#[test]
fn the_annotation_restores_only_the_labels_of_the_meshes() {
    let annotated = |text: &str| json!({ "metadata": { "annotations": { "isthmus.dev/migrated-from": text } } });
    let saved = Labels::saved(&annotated(r#"{"istio.io/rev":"a","pod-security.kubernetes.io/enforce":"privileged"}"#));
    assert_eq!(json!(saved.unwrap()), json!({ "istio.io/rev": "a" }));
    assert!(Labels::saved(&annotated("enabled")).unwrap_err().to_string().contains("is invalid"));
}
