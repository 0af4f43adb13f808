//! `/validate` denies objects that control would reject, with the field and the reason.

use serde_json::{Value, json};

use crate::webhook::server::WebhookServer;

fn admission_request(operation: &str, object: &Value, old: &Value) -> Value {
    json!({ "operation": operation, "namespace": "shop", "object": object, "oldObject": old })
}

fn route(http: &Value) -> Value {
    json!({
        "apiVersion": "networking.istio.io/v1",
        "kind": "VirtualService",
        "metadata": { "name": "reviews", "namespace": "shop", "managedFields": [{ "manager": "kubectl" }] },
        "spec": { "hosts": ["reviews"], "http": [http] },
    })
}

#[tokio::test]
async fn objects_that_control_would_reject_are_denied_with_field_and_reason() {
    let server = WebhookServer::new(11);
    let valid = route(&json!({ "route": [{ "destination": { "host": "reviews" } }] }));
    let response = server.review("/validate", admission_request("CREATE", &valid, &Value::Null)).await;
    assert_eq!(response, json!({ "uid": "8f3a", "allowed": true }));
    let policy = |spec: &Value| {
        json!({
            "apiVersion": "isthmus.dev/v1alpha1",
            "kind": "FailoverPolicy",
            "metadata": { "name": "a", "namespace": "shop" },
            "spec": spec,
        })
    };
    for (object, parts) in [
        (route(&json!({ "miror": { "host": "b" } })), &["spec.http[0].miror: ", "did you mean `mirror`?"][..]),
        (route(&json!({ "retries": { "attempts": "many" } })), &["spec.http[0].retries.attempts: ", "many"]),
        (route(&json!({ "timeouts": "1s" })), &["timeouts"]),
        (
            policy(&json!({ "tiers": [{}], "leave": { "healthyShare": 2 } })),
            &["; spec.tiers[0]", "spec.leave.healthyShare: 2 "],
        ),
        (policy(&json!(7)), &["spec"]),
    ] {
        let response = server.review("/validate", admission_request("CREATE", &object, &Value::Null)).await;
        // Istio's objects are not denied, because an Istio may support them.
        let is_istio_object = object["kind"] == "VirtualService";
        assert_eq!(response["allowed"], is_istio_object, "{object}");
        let message = if is_istio_object { &response["warnings"][0] } else { &response["status"]["message"] };
        let message = message.as_str().unwrap();
        assert!(parts.iter().all(|part| message.contains(part)), "{message}");
        assert!(message.len() < 400 && !message.contains("managedFields"), "{message}");
    }
    assert_eq!((server.outcome_count("validate", "denied"), server.outcome_count("validate", "allowed")), (2, 4));
}

#[tokio::test]
async fn deletions_and_metadata_changes_are_always_allowed() {
    let server = WebhookServer::new(12);
    let invalid = route(&json!({ "miror": { "host": "b" } }));
    let mut with_finalizers = invalid.clone();
    with_finalizers["metadata"]["finalizers"] = json!([]);
    let mut being_deleted = route(&json!({ "rewrite": 7 }));
    being_deleted["metadata"]["deletionTimestamp"] = "2026-11-27T00:00:00Z".into();
    for request in [
        admission_request("DELETE", &Value::Null, &invalid),
        admission_request("UPDATE", &with_finalizers, &invalid),
        admission_request("UPDATE", &being_deleted, &invalid),
    ] {
        let response = server.review("/validate", request).await;
        assert_eq!(response, json!({ "uid": "8f3a", "allowed": true }));
    }
    let changed_spec = route(&json!({ "rewrite": 7 }));
    assert!(
        server.review("/validate", admission_request("UPDATE", &changed_spec, &invalid)).await["warnings"].is_array()
    );
}

#[tokio::test]
async fn a_kind_without_effect_is_allowed_with_a_warning() {
    let server = WebhookServer::new(13);
    let mut policy =
        json!({ "apiVersion": "extensions.istio.io/v1alpha1", "kind": "WasmPlugin", "metadata": { "name": "a" } });
    let response = server.review("/validate", admission_request("CREATE", &policy, &Value::Null)).await;
    assert!(response["warnings"][0].as_str().unwrap().contains("get 403"), "{response}");
    policy["spec"] = json!({ "failStrategy": "FAIL_OPEN" });
    let response = server.review("/validate", admission_request("CREATE", &policy, &Value::Null)).await;
    assert_eq!(response["allowed"], true);
    let warning = response["warnings"][0].as_str().unwrap();
    assert!(warning.contains("without the extension") && warning.ends_with("no effect on the mesh"), "{warning}");
}

#[tokio::test]
async fn the_warning_for_an_invalid_security_policy_says_that_it_denies() {
    let server = WebhookServer::new(14);
    let mut policy =
        json!({ "apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy", "metadata": { "name": "a" } });
    let response = server.review("/validate", admission_request("CREATE", &policy, &Value::Null)).await;
    assert_eq!(response, json!({ "uid": "8f3a", "allowed": true }));
    policy["spec"] = json!({ "action": "DANY" });
    let response = server.review("/validate", admission_request("CREATE", &policy, &Value::Null)).await;
    let warning = response["warnings"][0].as_str().unwrap();
    assert!(warning.contains("Isthmus denies all requests") && warning.contains("spec.action"), "{warning}");
}
