//! Tests of the settings for clusters with a private control plane.

use super::*;

#[test]
fn the_webhook_port_changes_wherever_it_is_used() {
    let objects = try_render(&["control.webhookPort=10250", "networkPolicy.enabled=true"]).unwrap();
    let kinds_with = |text: &str| -> Vec<_> {
        let found = objects.iter().filter(|object| object.document.to_string().contains(text));
        found.map(|object| object.reference.kind.kind.as_str()).collect()
    };
    assert_eq!(kinds_with("10250"), ["NetworkPolicy", "ConfigMap", "Deployment"]);
    assert_eq!(kinds_with("15017"), Vec::<&str>::new());
}

#[test]
fn a_webhook_port_that_is_taken_is_refused() {
    let error = |settings: &[&str]| try_render(settings).unwrap_err().to_string();
    assert!(error(&["control.webhookPort=15012"]).contains("for something else"));
    assert!(error(&["control.webhookPort=10250", "control.hostNetwork=true"]).contains("kubelet"));
}

#[test]
fn the_namespace_admits_control_in_the_network_of_its_nodes() {
    let objects = try_render(&["control.hostNetwork=true"]).unwrap();
    let namespace = &find(&objects, "Namespace", SYSTEM_NAMESPACE).document;
    assert_eq!(namespace["metadata"]["labels"]["pod-security.kubernetes.io/enforce"], "privileged");
}
