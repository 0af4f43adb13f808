//! The ServiceAccount, Deployment and Service of a Gateway. The Gateway owns them, so Kubernetes deletes them with it.

use std::sync::Arc;

use isthmus_core::compile::gateway_api::status::{Deployment, GATEWAY_LABEL};
use serde_json::{Value, json};

use crate::status::ObjectStatus;

/// The label of all objects that are created for Gateways.
pub(super) const MANAGED_LABEL: &str = "isthmus.dev/managed-gateway";
/// The annotation that chooses the type of the Service, as in Istio.
const SERVICE_TYPE_ANNOTATION: &str = "networking.istio.io/service-type";

/// Fills in the proxy's container in the pod template of the workload with this name.
pub type Injector = Arc<dyn Fn(&Value, &str) -> Result<Value, String> + Send + Sync>;

/// Returns the ServiceAccount, the Deployment and the Service.
pub(super) fn render(gateway: &ObjectStatus, wanted: &Deployment, injector: &Injector) -> Result<[Value; 3], String> {
    let mut wanted = wanted.clone();
    wanted.labels.insert(GATEWAY_LABEL.into(), wanted.gateway_label.clone());
    wanted.labels.insert(MANAGED_LABEL.into(), wanted.name.clone());
    let owner = json!({
        "apiVersion": gateway.kind.api_resource(&gateway.version).api_version, "kind": gateway.kind.as_str(),
        "name": gateway.key.name, "uid": gateway.uid, "controller": true,
    });
    let metadata = json!({
        "name": wanted.name, "namespace": gateway.key.namespace,
        "labels": wanted.labels, "annotations": wanted.annotations, "ownerReferences": [owner],
    });
    let selector = json!({MANAGED_LABEL: wanted.name});
    // Without `replicas`, which belongs to whoever scales it.
    let deployment =
        json!({"selector": {"matchLabels": selector}, "template": injector(&pod_template(&wanted), &wanted.name)?});
    Ok([
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata}),
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": deployment}),
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": service_spec(&wanted, &selector)}),
    ])
}

/// The template has no ports, so that a new listener restarts no pod.
fn pod_template(wanted: &Deployment) -> Value {
    let (mut labels, mut annotations) = (wanted.labels.clone(), wanted.annotations.clone());
    for webhook in ["isthmus.dev/inject", "sidecar.istio.io/inject"] {
        labels.insert(webhook.into(), "false".into());
    }
    // The permission to write a Gateway is not one to run any image, or to mount Secrets.
    annotations.retain(|name, _| !name.ends_with("/proxyImage") && !name.contains("/userVolume"));
    annotations.insert("inject.istio.io/templates".into(), "gateway".into());
    json!({
        "metadata": {"labels": labels, "annotations": annotations},
        "spec": {
            "serviceAccountName": wanted.name,
            "automountServiceAccountToken": false,
            "securityContext": {"sysctls": [{"name": "net.ipv4.ip_unprivileged_port_start", "value": "0"}]},
            "containers": [{"name": "istio-proxy", "image": "auto"}],
        },
    })
}

fn service_spec(wanted: &Deployment, selector: &Value) -> Value {
    let port = |port| json!({"name": format!("tcp-{port}"), "port": port, "protocol": "TCP"});
    let ports: Vec<_> = wanted.ports.iter().map(port).collect();
    let kind = wanted.annotations.get(SERVICE_TYPE_ANNOTATION).map_or("LoadBalancer", String::as_str);
    let address = wanted.addresses.first().map(|address| ("loadBalancerIP", json!(address)));
    [("type", json!(kind)), ("selector", selector.clone()), ("ports", ports.into())]
        .into_iter()
        .chain(address)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{kind::Kind, status::conditions::tests::object_status};

    #[test]
    fn a_gateway_chooses_labels_and_the_type_of_its_service_but_no_image() {
        let map = |pairs: Value| serde_json::from_value(pairs).unwrap();
        let wanted = Deployment {
            name: "near-isthmus".into(),
            gateway_label: "near".into(),
            labels: map(json!({"team": "a", GATEWAY_LABEL: "other"})),
            annotations: map(json!({SERVICE_TYPE_ANNOTATION: "ClusterIP", "sidecar.istio.io/proxyImage": "own"})),
            ports: [80].into(),
            addresses: vec![],
            manual: None,
        };
        let injector: Injector = Arc::new(|template, _| Ok(template.clone()));
        let [account, deployment, service] = render(&object_status(Kind::Gateway, 1, &[]), &wanted, &injector).unwrap();
        let pod = &deployment["spec"]["template"]["metadata"];
        assert_eq!([&pod["labels"]["team"], &pod["labels"][GATEWAY_LABEL]], ["a", "near"]);
        assert!(!pod.to_string().contains("proxyImage"));
        assert_eq!(service["spec"]["type"], "ClusterIP");
        assert_eq!(account["metadata"]["ownerReferences"][0]["uid"], "5c");
    }
}
