//! Runs `move` and `back` against a model of a cluster, in virtual time.

use tokio::time::Instant;

use super::{
    model::{Model, merge_patch, requests},
    *,
};
use crate::{plan, record::Labels};

fn with_istio() -> Value {
    json!({ "labels": { "istio-injection": "enabled" }, "annotations": {} })
}

fn moved() -> Value {
    json!({
        "labels": { "istio-injection": "disabled", "isthmus.dev/inject": "true" },
        "annotations": { "isthmus.dev/migrated-from": r#"{"istio-injection":"enabled"}"# },
    })
}

/// Returns a model in which the new pods of `web` fail some of 100 requests.
fn with_failures(count: u64) -> Model {
    let metrics = requests("reporter=destination response_code=200", 100 - count)
        + &requests("reporter=destination response_code=503", count);
    Model { metrics: [("web", Some(metrics))].into(), ..Model::new() }
}

#[tokio::test(start_paused = true)]
async fn a_namespace_moves_one_workload_at_a_time_and_goes_back() {
    let model = Model::new();
    model.forward("shop").await.unwrap();
    let steps: Vec<_> = model.lines.take().into_iter().filter(|line| !line.starts_with("waiting")).collect();
    let expected = [
        "labelled namespace shop: isthmus.dev/inject=true istio-injection=disabled",
        "restarting Deployment cart (1 of 2)",
        "watching Deployment cart for 1m",
        "moved Deployment cart: 0 of 100 calls had errors",
        "restarting Deployment web (2 of 2)",
        "watching Deployment web for 1m",
        "moved Deployment web: 0 of 100 calls had errors",
        "done shop has moved to Isthmus",
    ];
    assert_eq!(steps, expected);
    assert_eq!(model.pods(), "cart=Isthmus web=Isthmus");
    assert_eq!(model.metadata(), moved());

    model.forward("shop").await.unwrap();
    for _ in 0..2 {
        model.back().await.unwrap();
        assert_eq!(model.pods(), "cart=Istio web=Istio");
        assert_eq!(model.metadata(), with_istio());
    }
    assert_eq!(*model.rollouts.borrow(), ["cart", "web", "web", "cart"], "a second run restarts nothing");
}

#[tokio::test(start_paused = true)]
async fn errors_above_the_limit_take_the_whole_namespace_back() {
    let model = with_failures(5);
    let expected = "shop went back to Istio because of Deployment web: 5 of 100 calls had errors (5.0 %: 5 with a 5xx or no \
                    endpoint), and --max-errors allows 1 %";
    assert_eq!(model.forward("shop").await.unwrap_err(), expected);
    assert_eq!(model.pods(), "cart=Istio web=Istio");
    assert_eq!(model.metadata(), with_istio());
    model.forward("shop --max-errors 5").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn many_errors_do_not_wait_for_the_end_of_the_watch() {
    let began = Instant::now();
    let error = with_failures(50).forward("shop --workload web --watch 1h").await.unwrap_err();
    assert!(error.starts_with("shop went back"), "{error}");
    assert!(began.elapsed().as_secs() < 30, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_workload_without_calls_moves_with_a_remark() {
    let model = Model { metrics: [("web", Some(String::new()))].into(), ..Model::new() };
    model.forward("shop").await.unwrap();
    assert!(model.output().contains("web: 0 of 0 calls had errors; these are too few to judge"), "{}", model.output());
}

#[tokio::test(start_paused = true)]
async fn metrics_that_cannot_be_read_stop_the_move_until_the_user_does_without() {
    let model = Model { metrics: [("cart", None)].into(), ..Model::new() };
    let error = model.forward("shop").await.unwrap_err();
    assert!(error.starts_with("the metrics of Deployment cart cannot be read"), "{error}");
    assert_eq!(model.pods(), "cart=Isthmus web=Istio");
    model.forward("shop --watch 0s").await.unwrap();
    assert_eq!(*model.rollouts.borrow(), ["cart", "web"]);
}

#[tokio::test(start_paused = true)]
async fn pods_that_do_not_start_or_get_no_sidecar_take_the_namespace_back() {
    let crashing = Model { crashing: ["web"].into(), ..Model::new() };
    let error = crashing.forward("shop --timeout 2m").await.unwrap_err();
    assert!(error.contains("not ready after 2m") && error.contains("isthmus-proxy is in CrashLoopBackOff"), "{error}");
    assert_eq!(crashing.pods(), "cart=Istio web=Istio");

    let without_webhook = Model { injects: false, ..Model::new() };
    let error = without_webhook.forward("shop").await.unwrap_err();
    assert!(error.starts_with("shop went back") && error.contains("cart-2 is in neither mesh"), "{error}");
    assert_eq!(without_webhook.pods(), "cart=Istio web=Istio");
}

#[tokio::test(start_paused = true)]
async fn the_stuck_pod_of_a_stateful_set_is_deleted_on_the_way_back() {
    let model = Model { crashing: ["db"].into(), ..Model::new() };
    model.deploy(workload("StatefulSet", "shop/db"));
    model.forward("shop --workload statefulset/db").await.unwrap_err();
    assert!(model.output().contains("deleted Pod shop/db-2"), "{}", model.output());
    assert_eq!(model.pods(), "cart=Istio db=Istio web=Istio");
}

#[tokio::test(start_paused = true)]
async fn a_move_that_is_killed_at_any_patch_continues_and_restarts_and_judges_each_workload_once() {
    for patches in 0.. {
        let model = Model::new();
        model.patches_left.set(patches);
        if model.forward("shop").await.is_ok() {
            assert!(patches > 5);
            break;
        }
        model.settle();
        model.patches_left.set(usize::MAX);
        model.forward("shop").await.unwrap();
        assert_eq!(*model.rollouts.borrow(), ["cart", "web"], "killed after {patches} patches");
        assert_eq!(model.watched.borrow().len(), 2, "killed after {patches} patches");
        assert_eq!(model.metadata(), moved(), "killed after {patches} patches");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failing_move_that_is_killed_at_any_patch_still_ends_with_istio() {
    for patches in 0.. {
        let model = with_failures(5);
        model.patches_left.set(patches);
        if model.forward("shop").await.unwrap_err().starts_with("shop went back") {
            break;
        }
        model.settle();
        model.patches_left.set(usize::MAX);
        let error = model.forward("shop").await.unwrap_err();
        if error.contains("on its way back") {
            model.back().await.unwrap();
        }
        assert_eq!(model.pods(), "cart=Istio web=Istio", "killed after {patches} patches: {error}");
        assert_eq!(model.metadata(), with_istio(), "killed after {patches} patches");
    }
}

#[tokio::test(start_paused = true)]
async fn a_move_stops_when_its_labels_are_undone_and_continues_with_the_printed_patch() {
    // The controller knows only Istio's label, and acts once the first workload has been restarted.
    let restore = |cluster: &mut Cluster| {
        if cluster.get("Deployment shop/cart")["status"]["observedGeneration"] == 2 {
            cluster.get("Namespace shop")["metadata"]["labels"]["istio-injection"] = "enabled".into();
        }
    };
    let mut model = Model { controller: Some(Box::new(restore)), ..Model::new() };
    let error = model.forward("shop").await.unwrap_err();
    assert!(error.contains("has undone the labels of shop") && error.contains("--print"), "{error}");
    assert_eq!(model.metadata()["labels"], with_istio()["labels"]);
    model.controller = None;
    model.settle();

    let commit = |labels: &Labels, origin: Option<&Labels>| {
        let mut cluster = model.cluster.borrow_mut();
        let namespace = cluster.get("Namespace shop");
        let patch = plan::printed_patch(namespace, labels, origin);
        merge_patch(namespace, &serde_saphyr::from_str(&patch).unwrap());
    };
    let plan = model.plan("shop --print").unwrap();
    commit(&plan.labels, Some(&plan.back.labels));
    assert_eq!(model.metadata(), moved());
    model.forward("shop").await.unwrap();
    assert_eq!(model.pods(), "cart=Isthmus web=Isthmus");
    commit(&plan.back.labels, None);
    assert_eq!(model.metadata(), with_istio());
    model.back().await.unwrap();
    assert_eq!(model.pods(), "cart=Istio web=Istio");
}

#[tokio::test(start_paused = true)]
async fn a_chosen_workload_moves_alone_and_a_bare_pod_is_left() {
    let model = Model::new();
    model.apply(pod_with_sidecar("shop/bare"));
    model.forward("shop --workload web").await.unwrap();
    assert_eq!(model.pods(), "bare=Istio cart=Istio web=Isthmus");
    model.forward("shop").await.unwrap();
    assert_eq!(model.pods(), "bare=Istio cart=Isthmus web=Isthmus");
    assert!(model.output().contains("left Pod bare: no rollout replaces it"), "{}", model.output());
}

#[tokio::test(start_paused = true)]
async fn a_revision_comes_back() {
    let model = Model::with(json!({ "istio.io/rev": "canary" }), &[]);
    model.forward("shop").await.unwrap();
    assert_eq!(model.metadata()["labels"], moved()["labels"]);
    model.back().await.unwrap();
    assert_eq!(model.metadata()["labels"], json!({ "istio.io/rev": "canary" }));
}

#[tokio::test(start_paused = true)]
async fn istios_label_of_ambient_mode_stays_until_its_last_pod_is_gone() {
    let model =
        Model::with(json!({ "istio.io/dataplane-mode": "ambient" }), &["ambient.enabled=true", "istio.ambient=true"]);
    model.forward("shop --ambient --workload web").await.unwrap();
    assert_eq!(model.pods(), "cart=Istio web=Isthmus");
    assert_eq!(model.metadata()["labels"]["istio.io/dataplane-mode"], "ambient");
    model.forward("shop").await.unwrap();
    let labels = json!({ "istio-injection": "disabled", "isthmus.dev/dataplane-mode": "ambient" });
    assert_eq!(model.metadata()["labels"], labels);
    model.back().await.unwrap();
    assert_eq!(model.pods(), "cart=Istio web=Istio");
    assert_eq!(model.metadata()["labels"], json!({ "istio.io/dataplane-mode": "ambient" }));
}
