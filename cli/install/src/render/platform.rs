//! Pure: settings for what a cluster restricts: the ports that its API server may call, the addresses that it reaches,
//! and the IDs that pods may have. They come after the other settings, because they also change optional objects.

use anyhow::{Result, ensure};
use isthmus_access::json::text_at;
use isthmus_core::{name::SYSTEM_NAMESPACE, ports};
use serde_json::{Value, json};

use super::{Manifest, Setting, array_items_mut, find_mut, is_workload, replace_in_config, set_at};
use crate::rollout::node_agent::DAEMON_SET;

const CONTROL: &str = "isthmus-control";
/// The ports on which control listens besides that of the webhooks.
const CONTROL_PORTS: [u16; 7] =
    [ports::ADMIN, ports::CONTROL, ports::ROLLOUTS, ports::METRICS, ports::HEALTH, ports::DNS, ports::DASHBOARD];
/// The port of the kubelet, in the network of each node.
const KUBELET_PORT: u16 = 10250;

/// Applies the settings.
///
/// # Errors
/// If the port of the webhooks is taken.
pub(super) fn set(objects: &mut [Manifest], settings: &[Setting]) -> Result<()> {
    let value = |key: &str| settings.iter().find(|setting| setting.key == key).map(|setting| setting.value.as_str());
    let has_host_network = value("control.hostNetwork") == Some("true");
    let port = value("control.webhookPort").map_or(Ok(ports::WEBHOOKS), str::parse)?;
    ensure!(
        !CONTROL_PORTS.contains(&port),
        "control.webhookPort: control uses port {port} for something else; choose another"
    );
    ensure!(
        !(has_host_network && port == KUBELET_PORT),
        "control.webhookPort: with control.hostNetwork, port {port} is the kubelet's; choose another"
    );
    if port != ports::WEBHOOKS {
        set_webhook_port(objects, port)?;
    }
    if has_host_network {
        use_host_network(objects)?;
    }
    if value("podSecurity.fixedIds") == Some("false") {
        // The agent's pod is privileged, so no cluster assigns its IDs.
        for workload in objects.iter_mut().filter(|object| is_workload(object) && object.reference.name != DAEMON_SET) {
            let ids = ["runAsUser", "runAsGroup", "fsGroup"];
            remove_fields(&mut workload.document, "/spec/template/spec/securityContext", &ids);
        }
    }
    objects.iter_mut().filter(|object| object.reference.kind.kind == "Service").for_each(remove_fields_of_other_types);
    Ok(())
}

/// Gives the namespace the Pod Security Standard `privileged`, the only one that allows ports of nodes, and the node
/// agent.
pub(super) fn allow_privileged_pods(objects: &mut [Manifest]) -> Result<()> {
    let namespace = &mut find_mut(objects, "Namespace", SYSTEM_NAMESPACE)?.document;
    for mode in ["enforce", "warn"] {
        set_at(namespace, &["metadata", "labels", &format!("pod-security.kubernetes.io/{mode}")], json!("privileged"))?;
    }
    Ok(())
}

fn set_webhook_port(objects: &mut [Manifest], port: u16) -> Result<()> {
    const NEXT_KEY: &str = "advertise_gateways: ";
    replace_in_config(objects, NEXT_KEY, &format!("webhook_port: {port}\n{NEXT_KEY}"))?;
    for object in objects.iter_mut().filter(|object| object.reference.name == CONTROL) {
        for (list, field) in
            [("/spec/template/spec/containers/0/ports", "containerPort"), ("/spec/ingress/0/ports", "port")]
        {
            let numbers = array_items_mut(&mut object.document, list).filter_map(|entry| entry.get_mut(field));
            numbers.filter(|number| **number == ports::WEBHOOKS).for_each(|number| *number = json!(port));
        }
    }
    Ok(())
}

/// Runs control in the network of its nodes. An old pod stops before its replacement starts, because both need the same
/// ports.
fn use_host_network(objects: &mut [Manifest]) -> Result<()> {
    allow_privileged_pods(objects)?;
    let control = &mut find_mut(objects, "Deployment", CONTROL)?.document;
    set_at(control, &["spec", "strategy", "rollingUpdate"], json!({ "maxSurge": 0, "maxUnavailable": 1 }))?;
    set_at(control, &["spec", "template", "spec", "hostNetwork"], json!(true))?;
    set_at(control, &["spec", "template", "spec", "dnsPolicy"], json!("ClusterFirstWithHostNet"))?;
    // Control then calls the member from the address of a node, which no selector matches.
    for policy in objects.iter_mut().filter(|object| object.matches("NetworkPolicy", "isthmus-federation")) {
        array_items_mut(&mut policy.document, "/spec/ingress").for_each(|rule| remove_fields(rule, "", &["from"]));
    }
    Ok(())
}

/// Removes the fields that the type of a Service does not have. The API server would refuse them, so that the type could
/// not change while they are set.
fn remove_fields_of_other_types(service: &mut Manifest) {
    let service = &mut service.document;
    if text_at(service, "/spec/type") != "LoadBalancer" {
        remove_fields(service, "/spec", &["loadBalancerClass", "loadBalancerIP", "loadBalancerSourceRanges"]);
    }
    if text_at(service, "/spec/type") == "ClusterIP" {
        remove_fields(service, "/spec", &["externalTrafficPolicy"]);
    }
}

fn remove_fields(document: &mut Value, pointer: &str, names: &[&str]) {
    if let Some(fields) = document.pointer_mut(pointer).and_then(Value::as_object_mut) {
        fields.retain(|name, _| !names.contains(&name.as_str()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{release::Release, render};

    fn rendered(settings: &[&str]) -> Result<Vec<Manifest>> {
        let settings: Vec<Setting> = settings.iter().map(|text| text.parse().unwrap()).collect();
        render::manifests(&Release::new("us-east", "mesh.example", None, &settings), true)
    }

    #[test]
    fn the_webhook_port_changes_wherever_it_is_used() {
        let objects = rendered(&["control.webhookPort=10250", "networkPolicy.enabled=true"]).unwrap();
        let kinds_with = |text: &str| -> Vec<_> {
            let found = objects.iter().filter(|object| object.document.to_string().contains(text));
            found.map(|object| object.reference.kind.kind.as_str()).collect()
        };
        assert_eq!(kinds_with("10250"), ["ConfigMap", "NetworkPolicy", "Deployment"]);
        assert_eq!(kinds_with("15017"), Vec::<&str>::new());
    }

    #[test]
    fn a_webhook_port_that_is_taken_is_refused() {
        let error = |settings: &[&str]| rendered(settings).unwrap_err().to_string();
        assert!(error(&["control.webhookPort=15012"]).contains("for something else"));
        assert!(error(&["control.webhookPort=10250", "control.hostNetwork=true"]).contains("kubelet"));
    }

    #[test]
    fn the_namespace_admits_control_in_the_network_of_its_nodes() {
        let mut objects = rendered(&["control.hostNetwork=true"]).unwrap();
        let namespace = &find_mut(&mut objects, "Namespace", SYSTEM_NAMESPACE).unwrap().document;
        assert_eq!(namespace["metadata"]["labels"]["pod-security.kubernetes.io/enforce"], "privileged");
    }
}
