//! Creates a test pod in each namespace with sidecars, as a dry run: all admission runs, but nothing is stored.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{StreamExt, stream};
use isthmus_access::pods::sidecar_image;
use isthmus_inject::{names::INJECT, quantity::Quantity};
use isthmus_kubernetes::kubectl::{dynamic::DynamicClient, reference::Reference};
use k8s_openapi::api::core::v1::LimitRange;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::objects::{namespace_of, quantity, read};

const NAME: &str = "isthmus-check";
/// The tests that run at a time.
const CONCURRENCY: usize = 16;
/// The time for all tests after the first. The namespaces that are left then are reported as not tested.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The result of creating a test pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It was admitted with a sidecar, as this pod.
    Injected(Value),
    /// It was admitted without a sidecar.
    NotInjected,
    /// The API server could not call the injection webhook, for this reason.
    WebhookFailed(String),
    /// It was refused for this reason, but is admitted without a sidecar.
    Refused(String),
    /// The test shows nothing about sidecars, for this reason.
    Inconclusive(String),
}

/// Returns a test pod. Without a sidecar it meets every Pod Security Standard, the LimitRanges, and what quotas require.
pub fn manifest(namespace: &str, labels: &Value, limit_ranges: &[&Value]) -> Value {
    let container = json!({
        "name": "app", "image": "isthmus.dev/never-run", "securityContext": restricted(),
        "resources": resources("1m", "1Mi", limit_ranges),
    });
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": { "name": NAME, "namespace": namespace, "labels": labels },
        "spec": { "containers": [container] },
    })
}

/// Returns the security context of a container that meets every Pod Security Standard.
pub fn restricted() -> Value {
    json!({
        "runAsNonRoot": true, "runAsUser": 1000, "allowPrivilegeEscalation": false,
        "capabilities": { "drop": ["ALL"] }, "seccompProfile": { "type": "RuntimeDefault" },
    })
}

/// Returns requests and limits of these amounts, or of the least that the LimitRanges allow.
pub fn resources(cpu: &str, memory: &str, limit_ranges: &[&Value]) -> Value {
    let specs = limit_ranges.iter().filter_map(|range| read::<LimitRange>(range).spec);
    let limits: Vec<_> = specs.flat_map(|spec| spec.limits).collect();
    let least = |resource: &str, needed: &str| {
        let minimums = limits.iter().filter_map(|limit| quantity(&limit.min, resource));
        minimums.chain(needed.parse::<Quantity>().ok()).max().map(String::from)
    };
    let amounts = json!({ "cpu": least("cpu", cpu), "memory": least("memory", memory) });
    json!({ "requests": amounts, "limits": amounts })
}

/// Creates the pods as dry runs, and returns the outcomes by namespace.
pub async fn run(client: &DynamicClient, pods: &[Value]) -> BTreeMap<String, Outcome> {
    let namespace = |pod: &Value| namespace_of(pod).to_owned();
    let Some((first, others)) = pods.split_first() else { return BTreeMap::new() };
    let outcome = create(client, first).await;
    // Each further test would wait for the timeout of the same webhook.
    let is_hopeless = matches!(outcome, Outcome::WebhookFailed(_) | Outcome::NotInjected);
    let mut outcomes = BTreeMap::from([(namespace(first), outcome)]);
    if is_hopeless {
        return outcomes;
    }
    let late = Outcome::Inconclusive(format!("the API server did not answer within {} s", TIMEOUT.as_secs()));
    outcomes.extend(others.iter().map(|pod| (namespace(pod), late.clone())));
    let tests: Vec<_> = others.iter().map(async |pod| (namespace(pod), create(client, pod).await)).collect();
    let finished = stream::iter(tests).buffer_unordered(CONCURRENCY).take_until(sleep(TIMEOUT));
    outcomes.extend(finished.collect::<Vec<_>>().await);
    outcomes
}

async fn create(client: &DynamicClient, pod: &Value) -> Outcome {
    let reference = Reference::namespaced("v1", "Pod", namespace_of(pod), NAME);
    let reason = match client.create(&reference, pod, true).await {
        Ok(created) if sidecar_image(&created).is_some() => return Outcome::Injected(created),
        Ok(_) => return Outcome::NotInjected,
        Err(error) => error.message,
    };
    if reason.contains("failed calling webhook") && reason.contains(".injection.isthmus.dev") {
        return Outcome::WebhookFailed(reason);
    }
    // The user's permissions, a full quota or a policy on images refuse every pod, which is not the fault of the sidecar.
    let mut bare = pod.clone();
    if let Some(labels) = bare.pointer_mut("/metadata/labels") {
        *labels = json!({ INJECT: "false" });
    }
    match client.create(&reference, &bare, true).await {
        Ok(_) => Outcome::Refused(reason),
        Err(error) => Outcome::Inconclusive(error.message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_test_pod_asks_for_the_least_that_the_namespace_allows() {
        let limits =
            json!([{ "type": "Container", "min": { "cpu": "20m" } }, { "type": "Pod", "min": { "cpu": "0.1" } }]);
        let pod = manifest("a", &json!({}), &[&json!({ "spec": { "limits": limits } })]);
        let amounts = json!({ "cpu": "0.1", "memory": "1Mi" });
        assert_eq!(pod["spec"]["containers"][0]["resources"], json!({ "requests": amounts, "limits": amounts }));
    }
}
