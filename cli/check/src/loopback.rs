//! Pure: finds pods whose application sees every caller at a loopback address, which many servers trust.

use isthmus_access::{
    json::full_name,
    pods::{has_ended, is_edge_proxy},
};
use isthmus_mesh::interception::{APPLICATION_SOURCE_V4, CALL_FROM_POD_ADDRESS};
use serde_json::Value;

use super::{
    finding::Finding,
    objects::{annotation_of, list, spec_of, text},
};

/// Servers whose images let local clients in without a password by default.
const TRUSTING_SERVERS: [&str; 6] = ["redis", "valkey", "postgres", "mongo", "rabbitmq", "clickhouse"];

/// Returns one note for all pods. It is no warning, because the settings of the servers are unknown.
pub fn finding(pods: &[Value]) -> Option<Finding> {
    let affected = pods.iter().filter(|pod| sees_loopback(pod));
    let example = affected.min_by_key(|pod| !runs_trusting_server(pod))?;
    let message = format!(
        "applications with a sidecar, such as {}, see all callers at {APPLICATION_SOURCE_V4}; a server that trusts \
         loopback, as Valkey does by default, then trusts the callers of all clusters",
        full_name(example)
    );
    let remedy = format!("give the pod template of such a server the annotation {CALL_FROM_POD_ADDRESS}: \"true\"");
    Some(Finding::note("Loopback", message).remedy(remedy))
}

fn sees_loopback(pod: &Value) -> bool {
    let spec = spec_of(pod);
    let mut variables = list(&spec.init_containers).iter().flat_map(|container| list(&container.env));
    let is_redirected = variables.any(|one| one.name == "ISTHMUS_INTERCEPTION_MODE" && text(&one.value) == "REDIRECT");
    let setting = annotation_of(pod, CALL_FROM_POD_ADDRESS);
    is_redirected && setting.is_none_or(|value| value == "false") && !has_ended(pod) && !is_edge_proxy(pod)
}

fn runs_trusting_server(pod: &Value) -> bool {
    let mut images = spec_of(pod).containers.into_iter().filter_map(|container| container.image);
    images.any(|image| TRUSTING_SERVERS.iter().any(|server| image.contains(server)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(image: &str, mode: &str, annotations: &Value) -> Value {
        let sidecar = json!({ "env": [{ "name": "ISTHMUS_INTERCEPTION_MODE", "value": mode }] });
        json!({ "metadata": { "namespace": "shop", "name": image, "annotations": annotations },
            "spec": { "initContainers": [sidecar], "containers": [{ "image": image }] } })
    }

    #[test]
    fn a_server_that_trusts_loopback_is_named_until_it_has_a_safe_setting() {
        let pods = ["web", "valkey"].map(|image| pod(image, "REDIRECT", &json!({})));
        assert!(finding(&pods).unwrap().message.contains("shop/valkey"));
        let annotated = pod("valkey", "REDIRECT", &json!({ CALL_FROM_POD_ADDRESS: "true" }));
        assert!(finding(&[annotated, pod("valkey", "TPROXY", &json!({}))]).is_none());
    }
}
