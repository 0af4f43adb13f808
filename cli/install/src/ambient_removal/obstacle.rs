//! Pure: whether a generation can be ended without leaving a pod with rules that redirect to nothing.

use isthmus_access::{
    ambient::generation::{self, AGENT_CONTAINER, Answers, Phase, name_of},
    pods::{is_deleted, node_of},
};
use isthmus_output::list::join_some;
use serde_json::Value;

/// Returns why a generation has to go on. `None` if it has no pods but retired ones.
pub(super) fn find(pod: &Value, answers: &Answers) -> Option<String> {
    reason(pod, answers).map(|reason| format!("{} on node {} {reason}", name_of(pod), node_of(pod)))
}

/// Returns the first of some obstacles as one text. A cluster may have thousands.
pub(super) fn join(obstacles: &[String]) -> String {
    if obstacles.is_empty() { "the node agents have not answered".to_owned() } else { join_some(obstacles) }
}

fn reason(pod: &Value, answers: &Answers) -> Option<String> {
    let (status, captured) = match (&answers.status, &answers.captured) {
        (Ok(status), Ok(captured)) => (status, captured),
        // The kubelet restarts no container of a deleted pod, so only the proxy can tell what is left.
        _ if is_deleted(pod) && !generation::is_running(pod, AGENT_CONTAINER) => {
            let served = answers.served.iter().flatten().filter(|served| served.phase != Phase::Retired);
            return still_serves(served.map(|served| format!("{}/{}", served.namespace, served.name)).collect());
        }
        // An agent that has never run, as with a wrong image, has written no rules.
        _ if !has_started(pod) => return None,
        (Err(error), _) | (_, Err(error)) => return Some(format!("cannot be asked: {error}")),
    };
    let held = status.pods.iter().filter(|held| !held.is_retired);
    if let Some(reason) = still_serves(held.map(|held| format!("{}/{}", held.namespace, held.name)).collect()) {
        return Some(reason);
    }
    if captured.iter().any(|captured| captured.mode == "ambient") {
        return Some("has not learnt from control that its pods leave".to_owned());
    }
    // An agent without its proxy touches no rules. It lists a pod that has left as long as the pod may have some.
    (!status.has_proxy && captured.iter().any(|captured| captured.mode == "outside"))
        .then(|| "cannot take its pods out while its proxy is not connected".to_owned())
}

fn still_serves(pods: Vec<String>) -> Option<String> {
    (!pods.is_empty()).then(|| format!("still serves {}", join_some(&pods)))
}

fn has_started(pod: &Value) -> bool {
    let Some(status) = generation::container_status(pod, AGENT_CONTAINER) else { return false };
    status.pointer("/state/waiting").is_none() || status.pointer("/lastState/terminated").is_some()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use isthmus_access::ambient::generation::fixtures::{answers, generation, retiring};

    fn with_pod(has_proxy: bool, is_retired: bool, mode: &str) -> Answers {
        let held = json!([{ "namespace": "shop", "name": "cart", "isRetired": is_retired }]);
        answers(
            json!({ "hasProxy": has_proxy, "pods": held }),
            json!([{ "mode": mode, "state": "leaving" }]),
            json!([]),
        )
    }

    fn silent() -> Answers {
        Answers { status: Err("timeout".into()), captured: Err("timeout".into()), served: Err("timeout".into()) }
    }

    #[test]
    fn only_retired_pods_do_not_keep_a_generation() {
        let pod = generation("a", "n1");
        assert_eq!(find(&pod, &with_pod(true, false, "outside")).unwrap(), "a on node n1 still serves shop/cart");
        assert!(find(&pod, &with_pod(true, true, "ambient")).unwrap().contains("has not learnt"));
        assert!(find(&pod, &with_pod(false, true, "outside")).unwrap().contains("proxy is not connected"));
        assert_eq!(find(&pod, &with_pod(true, true, "outside")), None);
    }

    #[test]
    fn a_silent_agent_is_waited_for_unless_it_has_never_run() {
        let mut pod = generation("a", "n1");
        assert!(find(&pod, &silent()).unwrap().ends_with("cannot be asked: timeout"));
        pod["status"]["containerStatuses"][0]["state"] = json!({ "waiting": {} });
        assert_eq!(find(&pod, &silent()), None);
        pod["status"]["containerStatuses"][0]["lastState"] = json!({ "terminated": {} });
        assert!(find(&pod, &silent()).is_some());
    }

    #[test]
    fn the_proxy_answers_for_a_deleted_pod_whose_agent_has_exited() {
        let mut pod = retiring("a", "n1");
        pod["status"]["containerStatuses"][0]["state"] = json!({ "terminated": {} });
        assert_eq!(find(&pod, &silent()), None);
        let served = generation::parse(json!([{ "namespace": "shop", "name": "cart", "phase": "serving" }])).unwrap();
        assert!(find(&pod, &Answers { served: Ok(served), ..silent() }).unwrap().ends_with("still serves shop/cart"));
    }
}
