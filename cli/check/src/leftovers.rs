//! Pure: finds parts of the mesh that keep pods from starting: what a deleted namespace leaves, and a broken CNI plugin.

use std::collections::BTreeSet;

use isthmus_access::pods::{is_deleted, node_of};
use isthmus_mesh::name::SYSTEM_NAMESPACE;
use isthmus_output::list::join_some;
use k8s_openapi::api::{admissionregistration::v1::MutatingWebhookConfiguration, core::v1::Event};
use serde_json::Value;

use crate::{
    finding::{Finding, shorten},
    objects::{name_of, read, read_all, spec_of, status_of, text, uid_of},
};

/// Reports that the mesh's namespace is being deleted.
pub fn namespace_finding(namespaces: &[Value]) -> Option<Finding> {
    namespaces.iter().find(|it| name_of(it) == SYSTEM_NAMESPACE && is_deleted(it))?;
    let message = format!("the namespace {SYSTEM_NAMESPACE} is being deleted, which removes the mesh");
    Some(
        Finding::error("Mesh", message).remedy("run `isthmus uninstall` to finish that; then you can install it again"),
    )
}

/// Reports the injection webhook of a mesh that is not installed.
pub fn webhook_finding(webhooks: &[Value]) -> Option<Finding> {
    let injection = webhooks.iter().find(|it| name_of(it) == "isthmus-injection")?;
    read::<MutatingWebhookConfiguration>(injection).webhooks?.first()?;
    let message =
        format!("its webhook has outlasted what was in {SYSTEM_NAMESPACE}, and refuses the pods that it selects");
    Some(Finding::error("Mesh", message).remedy("run `isthmus uninstall`, or install the mesh again"))
}

/// Returns true for a pod that is on a node, and has no network yet.
pub fn lacks_sandbox(pod: &Value) -> bool {
    let status = status_of(pod);
    text(&status.phase) == "Pending" && text(&status.pod_ip).is_empty() && !text(&spec_of(pod).node_name).is_empty()
}

/// Reports the nodes on which the plugin has failed a pod that still waits.
pub fn plugin_finding(pods: &[Value], events: &[Value]) -> Option<Finding> {
    let mut ours: Vec<Event> = read_all(events);
    ours.retain(|event| {
        text(&event.reason) == "FailedCreatePodSandBox" && text(&event.message).contains("isthmus-cni")
    });
    let uids: BTreeSet<_> = ours.iter().map(|event| text(&event.involved_object.uid)).collect();
    let failed = pods.iter().filter(|pod| uids.contains(uid_of(pod)) && lacks_sandbox(pod));
    let nodes = Vec::from_iter(BTreeSet::from_iter(failed.map(node_of)));
    let failure = text(&ours.last().filter(|_| !nodes.is_empty())?.message);
    let cause = failure.split_once("failed (add): ").map_or(failure, |(_, cause)| cause);
    let message = format!("it keeps pods from starting on {}: {}", join_some(&nodes), shorten(cause));
    Some(Finding::error("CNI plugin", message).remedy(
        "if the runtime does not find it, set cni.enabled=true and cni.binDir to the path that it names; otherwise set \
         cni.enabled=false, and take the pods without a gate out of ambient mode. \
         If no agent runs on the node, delete 0-isthmus.json, 00-isthmus.conflist and the entry isthmus-cni from \
         its CNI configuration, such as with `kubectl debug node/NODE`",
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_deletion_of_the_namespace_and_a_webhook_that_stays_are_named() {
        let mut namespaces = [json!({ "metadata": { "name": SYSTEM_NAMESPACE } })];
        assert!(namespace_finding(&namespaces).is_none());
        namespaces[0]["metadata"]["deletionTimestamp"] = "2027-01-01T00:00:00Z".into();
        assert!(namespace_finding(&namespaces).unwrap().message.contains("is being deleted"));
        let is_named =
            |name: &str| webhook_finding(&[json!({ "metadata": { "name": name }, "webhooks": [{}] })]).is_some();
        assert_eq!(["isthmus-injection", "istio"].map(is_named), [true, false]);
    }

    #[test]
    fn a_failure_of_the_plugin_counts_while_its_pod_waits() {
        let message = "plugin type=\"isthmus-cni\" failed (add): permission denied";
        let events =
            [json!({ "reason": "FailedCreatePodSandBox", "message": message, "involvedObject": { "uid": "a" } })];
        let mut pods =
            [json!({ "metadata": { "uid": "a" }, "spec": { "nodeName": "n1" }, "status": { "phase": "Pending" } })];
        assert!(plugin_finding(&pods, &events).unwrap().message.ends_with("on n1: permission denied"));
        pods[0]["status"]["podIP"] = "10.0.0.7".into();
        assert!(plugin_finding(&pods, &events).is_none());
    }
}
