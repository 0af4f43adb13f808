//! Pure: finds pods whose sidecar does not start, with the reason: traffic capture that fails, an image that cannot be
//! pulled, or a process that exits.

use std::collections::BTreeMap;

use isthmus_inject::{
    names::{CAPTURE_CONTAINER, WAIT_CONTAINER},
    status::proxy_container,
};
use k8s_openapi::api::core::v1::ContainerStatus;
use serde_json::Value;

use super::{
    finding::Finding,
    image_pull,
    objects::{name_of, namespace_of, status_of, termination, text, waiting_reason},
};

/// The reasons for which a container waits during a normal start.
const STARTING_REASONS: [&str; 2] = ["PodInitializing", "ContainerCreating"];
/// The termination message of a container is cut to this number of characters.
const MAX_MESSAGE_LENGTH: usize = 300;

/// Checks the sidecars of all pods.
pub fn findings(pods: &[Value]) -> Vec<Finding> {
    let mut failing = BTreeMap::<&str, Vec<(&Value, &str, String)>>::new();
    for pod in pods {
        if let Some((container, reason)) = failing_container(pod) {
            let of_namespace = failing.entry(namespace_of(pod)).or_default();
            of_namespace.push((pod, container, reason));
        }
    }
    failing.into_iter().filter_map(|(namespace, pods)| namespace_finding(namespace, &pods)).collect()
}

/// Returns one finding for a namespace, because its pods usually fail for the same reason. Each entry of `pods` has the
/// pod, the container and the reason.
fn namespace_finding(namespace: &str, pods: &[(&Value, &str, String)]) -> Option<Finding> {
    let (pod, container, reason) = pods.first()?;
    let name = name_of(pod);
    let others = match pods.len() - 1 {
        0 => String::new(),
        1 => " and 1 other pod".into(),
        count => format!(" and {count} other pods"),
    };
    let message = format!("{container} does not start in {name}{others}: {reason}");
    let requirements = if *container == CAPTURE_CONTAINER {
        "; it needs the capability NET_ADMIN, and nf_tables or iptables in the node's kernel"
    } else {
        ""
    };
    let remedy = image_pull::remedy(pod).unwrap_or_else(|| {
        format!("see `kubectl -n {namespace} logs {name} -c {container}` and `kubectl describe pod`{requirements}")
    });
    // Ambient pods have a gate too.
    let subject = if *container == WAIT_CONTAINER { "Gates" } else { "Sidecars" };
    Some(Finding::error(format!("{subject} in {namespace}"), message).remedy(remedy))
}

/// Returns the container of the sidecar that does not start, and the reason.
fn failing_container(pod: &Value) -> Option<(&'static str, String)> {
    let statuses = status_of(pod).init_container_statuses?;
    [CAPTURE_CONTAINER, WAIT_CONTAINER, proxy_container(pod)].into_iter().find_map(|name| {
        let status = statuses.iter().find(|status| status.name == name)?;
        Some((name, failure_reason(status)?))
    })
}

fn failure_reason(status: &ContainerStatus) -> Option<String> {
    let failure = |state| {
        let ended = termination(state).filter(|ended| ended.exit_code != 0)?;
        let message: String = text(&ended.message).trim().chars().take(MAX_MESSAGE_LENGTH).collect();
        Some(if message.is_empty() { format!("exit code {}", ended.exit_code) } else { message.replace('\n', " ") })
    };
    let waiting = waiting_reason(status);
    if waiting.is_empty() || STARTING_REASONS.contains(&waiting) {
        return failure(&status.state);
    }
    let detail = failure(&status.last_state).or_else(|| status.state.clone()?.waiting?.message).unwrap_or_default();
    Some(format!("{waiting}: {detail}").trim_end_matches([':', ' ']).to_owned())
}

#[cfg(test)]
mod tests {
    use isthmus_inject::names::PROXY_CONTAINER;
    use serde_json::json;

    use super::*;
    use crate::finding::Severity;

    fn pod(name: &str, container: &str, status: Value) -> Value {
        let mut status = status;
        status["name"] = container.into();
        json!({ "metadata": { "name": name, "namespace": "shop" }, "status": { "initContainerStatuses": [status] } })
    }

    #[test]
    fn failing_sidecar_startup_is_reported_once_per_namespace() {
        let failing = json!({
            "state": { "waiting": { "reason": "CrashLoopBackOff", "message": "back-off 20s" } },
            "lastState": { "terminated": { "exitCode": 1, "message": "isthmus: nft: no such\nprotocol" } },
        });
        let pods = ["a", "b"].map(|name| pod(name, CAPTURE_CONTAINER, failing.clone()));
        let found = findings(&pods);
        assert_eq!((found.len(), found[0].severity), (1, Severity::Error));
        let message =
            "isthmus-capture does not start in a and 1 other pod: CrashLoopBackOff: isthmus: nft: no such protocol";
        assert_eq!(found[0].message, message);
        assert!(found[0].remedy.as_deref().unwrap().contains("nf_tables"));
        let image = json!({ "state": { "waiting": { "reason": "ImagePullBackOff", "message": "not found" } } });
        for container in [PROXY_CONTAINER, WAIT_CONTAINER] {
            let found = findings(&[pod("a", container, image.clone())]);
            assert!(found[0].message.ends_with("ImagePullBackOff: not found"), "{found:?}");
            assert!(found[0].remedy.as_deref().unwrap().contains("pull Secret in shop"), "{found:?}");
        }
    }

    #[test]
    fn starting_running_and_completed_containers_are_not_reported() {
        let statuses = [
            json!({ "state": { "waiting": { "reason": "PodInitializing" } } }),
            json!({ "state": { "running": {} }, "lastState": { "terminated": { "exitCode": 1 } } }),
            json!({ "state": { "terminated": { "exitCode": 0 } } }),
        ];
        let pods = statuses.map(|status| pod("a", PROXY_CONTAINER, status));
        assert_eq!(findings(&pods), []);
        let other_container = pod("a", "init-db", json!({ "state": { "terminated": { "exitCode": 1 } } }));
        assert_eq!(findings(&[other_container]), []);
    }
}
