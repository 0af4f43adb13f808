//! `/inject`, with the requests that Kubernetes sends and the responses that it expects.

use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_control::webhook::Owner;
use serde_json::{Value, json};

use crate::webhook::server::{JSON, WebhookServer, pod_creation, review};

fn pod() -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "generateName": "reviews-v1-7f9-",
            "labels": { "app": "reviews" },
            "ownerReferences": [
                { "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "reviews-v1-7f9", "uid": "5c", "controller": true },
            ],
        },
        "spec": { "containers": [{ "name": "reviews", "image": "docker.io/istio/examples-bookinfo-reviews-v1:1.20.3" }] },
    })
}

fn apply_patch(pod: &Value, response: &Value) -> Value {
    assert_eq!(response["patchType"], "JSONPatch");
    let patch = STANDARD.decode(response["patch"].as_str().unwrap()).unwrap();
    let operations: Vec<Value> = serde_json::from_slice(&patch).unwrap();
    // RFC 6902 by hand, like an independent implementation.
    let mut pod = pod.clone();
    for operation in operations {
        let (path, value) = (operation["path"].as_str().unwrap(), operation["value"].clone());
        let (parent, key) = path.rsplit_once('/').unwrap();
        let key = key.replace("~1", "/").replace("~0", "~");
        match (operation["op"].as_str().unwrap(), pod.pointer_mut(parent).unwrap()) {
            ("add" | "replace", Value::Object(fields)) => drop(fields.insert(key, value)),
            ("add", Value::Array(items)) if key == "-" => items.push(value),
            ("add", Value::Array(items)) => items.insert(key.parse().unwrap(), value),
            ("replace", Value::Array(items)) => items[key.parse::<usize>().unwrap()] = value,
            ("remove", Value::Object(fields)) => drop(fields.remove(&key).unwrap()),
            (op, _) => panic!("{op} {path}"),
        }
    }
    pod
}

#[tokio::test]
async fn a_pod_in_an_injected_namespace_gets_exactly_one_sidecar() {
    let server = WebhookServer::new(1);
    let response = server.review("/inject", pod_creation("shop", &pod())).await;
    assert_eq!((&response["allowed"], response.get("warnings")), (&json!(true), None));
    let injected = apply_patch(&pod(), &response);
    let names: Vec<_> =
        injected["spec"]["initContainers"].as_array().unwrap().iter().map(|container| &container["name"]).collect();
    assert_eq!(names, ["isthmus-capture", "isthmus-proxy"]);
    assert_eq!(injected["spec"]["containers"], pod()["spec"]["containers"]);
    // With reinvocation the pod is reviewed again, and there is nothing to change.
    let response = server.review("/inject", pod_creation("shop", &injected)).await;
    assert_eq!(response, json!({ "uid": "8f3a", "allowed": true }));
    // Updates and subresources are not injected.
    let mut debugging = pod_creation("shop", &pod());
    debugging["operation"] = "UPDATE".into();
    debugging["subResource"] = "ephemeralcontainers".into();
    assert_eq!(server.review("/inject", debugging).await, json!({ "uid": "8f3a", "allowed": true }));
    for (namespace, labels) in [("plain", json!({})), ("kube-system", json!({ "sidecar.istio.io/inject": "true" }))] {
        let mut pod = pod();
        pod["metadata"]["labels"] = labels;
        let response = server.review("/inject", pod_creation(namespace, &pod)).await;
        assert_eq!(response, json!({ "uid": "8f3a", "allowed": true }), "{namespace}");
    }
    assert_eq!((server.outcome_count("inject", "injected"), server.outcome_count("inject", "skipped")), (2, 3));
}

#[tokio::test]
async fn a_pod_of_the_largest_size_in_etcd_gets_its_sidecar() {
    let server = WebhookServer::new(6);
    let mut pod = pod();
    pod["metadata"]["annotations"] = json!({ "note": "x".repeat(1_400_000) });
    let response = server.review("/inject", pod_creation("shop", &pod)).await;
    let injected = apply_patch(&pod, &response);
    assert_eq!(injected["metadata"]["annotations"]["note"], pod["metadata"]["annotations"]["note"]);
    assert_eq!(injected["spec"]["initContainers"][1]["name"], "isthmus-proxy");
}

#[tokio::test]
async fn a_pod_that_cannot_be_injected_runs_without_a_sidecar_and_is_reported() {
    let mut server = WebhookServer::new(2);
    let mut pod = pod();
    pod["spec"]["hostNetwork"] = true.into();
    let response = server.review("/inject", pod_creation("shop", &pod)).await;
    assert_eq!((&response["allowed"], response.get("patch")), (&json!(true), None));
    let warning = response["warnings"][0].as_str().unwrap();
    assert!(warning.starts_with("this pod gets no sidecar: spec.hostNetwork"), "{warning}");
    let failure = server.failures.recv().await.unwrap();
    assert_eq!(
        (failure.namespace.as_str(), failure.pod.as_str(), failure.has_name),
        ("shop", "reviews-v1-7f9-", false)
    );
    assert!(failure.is_without_sidecar && failure.reason.contains("remove hostNetwork"), "{failure:?}");
    let owner = ["apps/v1", "ReplicaSet", "reviews-v1-7f9", "5c"].map(str::to_owned);
    let [api_version, kind, name, uid] = owner;
    assert_eq!(failure.owner, Some(Owner { api_version, kind, name, uid }));
    // A dry run reports nothing. Failures that the channel cannot hold are dropped without delay.
    let mut dry_run = pod_creation("shop", &pod);
    dry_run["dryRun"] = true.into();
    server.review("/inject", dry_run).await;
    assert!(server.failures.try_recv().is_err());
    for _ in 0..6 {
        server.review("/inject", pod_creation("shop", &pod)).await;
    }
    assert_eq!(server.outcome_count("inject", "refused"), 8);
}

/// The API server calls webhooks one after the other, and again if one of them changed the pod.
#[tokio::test]
async fn a_sidecar_made_impossible_by_another_webhook_is_removed() {
    let mut server = WebhookServer::new(7);
    let response = server.review("/inject", pod_creation("shop", &pod())).await;
    let mut with_both = apply_patch(&pod(), &response);
    with_both["metadata"]["annotations"]["sidecar.istio.io/status"] = "{}".into();
    with_both["spec"]["containers"]
        .as_array_mut()
        .unwrap()
        .push(json!({ "name": "istio-proxy", "image": "istio/proxyv2" }));
    let response = server.review("/inject", pod_creation("shop", &with_both)).await;
    let remaining = apply_patch(&with_both, &response);
    assert_eq!(remaining["metadata"]["annotations"], json!({ "sidecar.istio.io/status": "{}" }));
    assert_eq!((remaining["spec"].get("initContainers"), remaining["spec"].get("volumes")), (None, None));
    assert_eq!(remaining["spec"]["containers"], with_both["spec"]["containers"]);
    let failure = server.failures.recv().await.unwrap();
    assert!(failure.is_without_sidecar && failure.reason.contains("has Istio's sidecar already"), "{failure:?}");
    // The pod is denied, because it is unknown what to remove, and it must not run as it is.
    with_both["metadata"]["annotations"]["isthmus.dev/status"] = "{}".into();
    let response = server.review("/inject", pod_creation("shop", &with_both)).await;
    assert_eq!(response["allowed"], false);
    let message = response["status"]["message"].as_str().unwrap();
    assert!(message.contains("the sidecar cannot be removed") && message.contains("isthmus.dev/status"), "{message}");
}

#[tokio::test]
async fn an_invalid_annotation_denies_the_pod_and_an_unsupported_one_warns() {
    let mut server = WebhookServer::new(3);
    let mut pod = pod();
    pod["metadata"]["annotations"] = json!({ "traffic.sidecar.istio.io/excludeOutboundPorts": "80,x" });
    let response = server.review("/inject", pod_creation("shop", &pod)).await;
    assert_eq!((&response["allowed"], &response["status"]["code"]), (&json!(false), &json!(422)));
    let message = response["status"]["message"].as_str().unwrap();
    for part in ["excludeOutboundPorts", "\"80,x\"", "\"x\" is invalid", "such as 80,443"] {
        assert!(message.contains(part), "{part}: {message}");
    }
    pod["metadata"]["annotations"] = json!({ "sidecar.istio.io/componentLogLevel": "x".repeat(300) });
    let response = server.review("/inject", pod_creation("shop", &pod)).await;
    assert_eq!(response["allowed"], true);
    assert_eq!(
        response["warnings"],
        json!(["annotation sidecar.istio.io/componentLogLevel is not supported by this mesh"])
    );
    // Nobody reads the warnings that a ReplicaSet gets, so there is also a report. A pod that is reviewed again is not
    // reported again.
    let failure = server.failures.recv().await.unwrap();
    let kind = failure.owner.as_ref().map(|owner| owner.kind.as_str());
    assert_eq!((failure.is_without_sidecar, kind), (false, Some("ReplicaSet")));
    assert_eq!(failure.reason, "annotation sidecar.istio.io/componentLogLevel is not supported by this mesh");
    let injected = apply_patch(&pod, &response);
    assert!(server.review("/inject", pod_creation("shop", &injected)).await["warnings"].is_array());
    // A user who creates a pod reads the warning, so there is no report.
    pod["metadata"].as_object_mut().unwrap().remove("ownerReferences");
    assert!(server.review("/inject", pod_creation("shop", &pod)).await["warnings"].is_array());
    assert!(server.failures.try_recv().is_err());
    let warnings = isthmus_control::webhook::review::AdmissionResponse::with_warning("é".repeat(300));
    let request =
        isthmus_control::webhook::review::AdmissionRequest::parse(review(json!({})).to_string().as_bytes()).unwrap();
    let length = warnings.to_json(&request)["response"]["warnings"][0].as_str().unwrap().chars().count();
    assert_eq!(length, 256, "the API server passes on no more");
}

#[tokio::test]
async fn an_unknown_namespace_is_an_error_and_not_a_denial() {
    let server = WebhookServer::new(4);
    let request = review(pod_creation("unheard-of", &pod())).to_string();
    let (code, body) = server.curl("/inject", &JSON, request.as_bytes()).await;
    assert_eq!((code, body.as_str()), (503, "namespace \"unheard-of\" is not known yet; retry\n"));
}

#[tokio::test]
async fn clients_verify_the_name_and_accept_a_renewed_certificate() {
    let server = WebhookServer::new(5);
    let request = review(pod_creation("shop", &pod())).to_string();
    let other = server.run("somebody.else.svc", "/inject", &JSON, request.as_bytes()).await;
    assert!(!other.status.success(), "{other:?}");
    let long_lived = server.connect().await;
    server.certificate.renew().unwrap();
    for version in ["--http1.1", "--http2"] {
        let (code, _) = server.curl("/inject", &[&JSON[..], &[version]].concat(), request.as_bytes()).await;
        assert_eq!(code, 200, "{version}");
    }
    let (_, tls) = server.connect().await.into_inner();
    assert_eq!(tls.peer_certificates().unwrap(), server.certificate.chain());
    assert_ne!(long_lived.get_ref().1.peer_certificates(), tls.peer_certificates());
}

#[tokio::test]
async fn an_ambient_pod_gets_only_the_gate_and_a_pod_that_cannot_be_ambient_a_warning() {
    let server = WebhookServer::new(30);
    let gated = apply_patch(&pod(), &server.review("/inject", pod_creation("mall", &pod())).await);
    let mut expected = pod();
    expected["spec"]["initContainers"] = json!([gated["spec"]["initContainers"][0]]);
    expected["spec"]["volumes"] = json!([gated["spec"]["volumes"][0]]);
    assert_eq!(gated, expected);
    assert_eq!(gated["spec"]["volumes"][0]["name"], "isthmus-wait");
    assert_eq!(gated["spec"]["initContainers"][0]["args"], json!(["wait", "--ambient"]));
    assert_eq!(server.review("/inject", pod_creation("mall", &gated)).await, json!({ "uid": "8f3a", "allowed": true }));
    assert_eq!(apply_patch(&gated, &server.review("/inject", pod_creation("plain", &gated)).await), pod());

    let mut sandboxed = pod();
    sandboxed["spec"]["runtimeClassName"] = "gvisor".into();
    let response = server.review("/inject", pod_creation("mall", &sandboxed)).await;
    assert_eq!((&response["allowed"], response.get("patch")), (&json!(true), None));
    assert!(response["warnings"][0].as_str().unwrap().contains("excludedRuntimeClasses"), "{response}");
}

#[tokio::test]
async fn a_pod_is_denied_if_a_mistake_would_leave_it_unprotected() {
    let server = WebhookServer::new(31);
    for (namespace, place, key, value) in [
        ("shop", "labels", "sidecar.istio.io/inject", "ture"),
        ("shop", "annotations", "inject.istio.io/templates", "sidcar"),
        ("shop", "annotations", "sidecar.istio.io/status", "{}"),
        ("mall", "annotations", "traffic.sidecar.istio.io/excludeOutboundPorts", "5432;6379"),
        ("plain", "labels", "istio.io/dataplane-mode", "ambiant"),
    ] {
        let mut pod = pod();
        pod["metadata"][place][key] = value.into();
        let response = server.review("/inject", pod_creation(namespace, &pod)).await;
        assert_eq!(response["allowed"], false, "{key}");
        assert!(response["status"]["message"].as_str().unwrap().contains(key.split_once('/').unwrap().1), "{response}");
    }
    let mut declining = pod();
    declining["metadata"]["labels"]["sidecar.istio.io/inject"] = "No".into();
    assert_eq!(server.review("/inject", pod_creation("shop", &declining)).await["allowed"], true);
    let gated = apply_patch(&declining, &server.review("/inject", pod_creation("mall", &declining)).await);
    assert_eq!(gated["spec"]["initContainers"][0]["name"], "isthmus-wait");
}
