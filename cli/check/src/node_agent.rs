//! Pure: checks that the node agents capture the pods that rely on them.
//!
//! Such a pod has the init container `isthmus-wait`, the gate, which ends once the agent of its node has written the
//! rules. The list of pods shows which gates wait and which agents are ready. Only the agent knows why it has not
//! captured a pod, so a bounded number of agents is asked. The number of findings does not grow with the nodes.
//!
//! | module | content |
//! | --- | --- |
//! | [`report`] | what an agent answers |
//! | [`cause`] | why a pod is not captured, and the remedy |

mod cause;
pub mod report;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use isthmus_access::{
    json::full_name,
    node_agents::{DAEMON_SET, Gate, agents_by_node, gate, is_serving},
    pods::node_of,
};
use isthmus_inject::{ambient::Profile, pod::Pod};
use isthmus_mesh::name::SYSTEM_NAMESPACE;
use isthmus_output::list::join_some;
use serde_json::Value;

use self::{cause::Cause, report::Report};
use super::finding::{Finding, shorten};

const SUBJECT: &str = "Node agents";
/// A gate that has waited more seconds is an error. An agent needs about a second, or some more on a new node.
const MAX_WAIT: i64 = 30;
/// The most findings about pods that are not captured. One more counts the pods that they leave out.
const MAX_FINDINGS: usize = 10;

/// A pod that should be captured and is not.
struct Uncaptured<'a> {
    pod: &'a Value,
    /// The seconds that its gate has waited. `None` if the pod has started and then lost its rules.
    waited: Option<i64>,
    cause: Cause<'a>,
}

/// Checks the pods with a gate. `reports` are by node, and `now` is the time at which `pods` were listed, in Unix seconds.
pub fn findings(pods: &[Value], reports: &BTreeMap<String, Report>, now: i64) -> Vec<Finding> {
    let agents = agents_by_node(pods);
    let mut uncaptured = vec![];
    let mut unattended = vec![];
    let mut started = 0;
    for pod in pods {
        let agent = agents.get(node_of(pod)).copied();
        let report = reports.get(node_of(pod));
        match gate(pod) {
            Some(Gate::Waiting { since }) if now.saturating_sub(since) > MAX_WAIT => {
                let waited = Some(now.saturating_sub(since));
                uncaptured.push(Uncaptured { pod, waited, cause: Cause::of(pod, agent, report) });
            }
            // Once an ambient pod runs, its own check judges it and its node.
            Some(Gate::Passed) if Profile::from_pod(Pod(pod)).has_gate && agent.is_some() => started += 1,
            Some(Gate::Passed) if !agent.is_some_and(is_serving) => unattended.push(pod),
            Some(Gate::Passed) => match Cause::of(pod, agent, report) {
                cause @ Cause::Failed { .. } => uncaptured.push(Uncaptured { pod, waited: None, cause }),
                _ => started += 1,
            },
            Some(Gate::Waiting { .. }) | None => {}
        }
    }
    let mut findings = uncaptured_findings(uncaptured);
    findings.extend(preflight_finding(reports));
    findings.extend(unattended_finding(&unattended));
    findings.extend(plugin_finding(reports));
    if findings.is_empty() && !agents.is_empty() {
        let message = format!("{started} pods have passed their gate, and none has waited more than {MAX_WAIT} s");
        findings.push(Finding::ok(SUBJECT, message));
    }
    findings
}

/// Joins the first nodes of some pods for a message.
fn join_nodes<'a>(pods: impl Iterator<Item = &'a Value>) -> String {
    let mut nodes: Vec<_> = pods.map(node_of).collect();
    nodes.sort_unstable();
    nodes.dedup();
    join_some(&nodes)
}

/// Returns one finding for the pods of a node that have the same cause.
fn uncaptured_findings(mut uncaptured: Vec<Uncaptured<'_>>) -> Vec<Finding> {
    // Pods that run without their rules come first, and then the longest waits, whose agents were asked.
    uncaptured.sort_by_key(|one| (one.waited.is_some(), std::cmp::Reverse(one.waited)));
    let mut groups: Vec<(&Uncaptured<'_>, usize)> = vec![];
    let mut left_out = vec![];
    for one in &uncaptured {
        let is_alike = |first: &Uncaptured<'_>| {
            node_of(first.pod) == node_of(one.pod)
                && first.waited.is_some() == one.waited.is_some()
                && first.cause.is_like(&one.cause)
        };
        if let Some((_, others)) = groups.iter_mut().find(|(first, _)| is_alike(first)) {
            *others += 1;
        } else if groups.len() < MAX_FINDINGS {
            groups.push((one, 0));
        } else {
            left_out.push(one.pod);
        }
    }
    let mut findings: Vec<_> = groups.into_iter().map(|(first, others)| group_finding(first, others)).collect();
    if !left_out.is_empty() {
        let nodes = join_nodes(left_out.iter().copied());
        let message = format!("{} more pods are not captured, on {nodes}", left_out.len());
        findings.push(Finding::error(SUBJECT, message).remedy("correct the causes above, and run this check again"));
    }
    findings
}

fn group_finding(first: &Uncaptured<'_>, others: usize) -> Finding {
    let pod = full_name(first.pod);
    let node = node_of(first.pod);
    let state = match first.waited {
        Some(seconds) => format!("{pod} has waited {seconds} s for the agent of node {node}"),
        None => format!("{pod} runs on node {node}, but its traffic may pass the sidecar by"),
    };
    let others = match others {
        0 => String::new(),
        1 => " (like 1 other pod)".into(),
        count => format!(" (like {count} other pods)"),
    };
    let message = format!("{state}{others}: {}", first.cause.describe());
    Finding::error(format!("Node agent on {node}"), message).remedy(first.cause.remedy())
}

/// Reports nodes whose agents have tried the rules in vain.
fn preflight_finding(reports: &BTreeMap<String, Report>) -> Option<Finding> {
    let error = reports.values().find_map(|report| report.preflight_error.as_deref())?;
    let failed = reports.iter().filter(|(_, report)| report.preflight_error.is_some());
    let nodes: Vec<_> = failed.map(|(node, _)| node.as_str()).collect();
    let message =
        format!("the rules of traffic capture cannot be written on {}: {}", join_some(&nodes), shorten(error));
    let remedy = "load the missing modules with modprobe, or keep the pods of the mesh on nodes with another kernel";
    Some(Finding::error(SUBJECT, message).remedy(remedy))
}

/// Reports pods that have started on nodes without a ready agent. Their rules stay, so they work for now.
fn unattended_finding(pods: &[&Value]) -> Option<Finding> {
    if pods.is_empty() {
        return None;
    }
    let names: Vec<_> = pods.iter().copied().map(full_name).collect();
    let message = format!(
        "no agent is ready on {}, so these pods would not start again after a reboot, and nothing repairs their rules: {}",
        join_nodes(pods.iter().copied()),
        join_some(&names)
    );
    Some(Finding::warning(SUBJECT, message).remedy(format!(
        "see `kubectl -n {SYSTEM_NAMESPACE} describe daemonset {}`; if the agent was removed on purpose, create these pods \
         again",
        DAEMON_SET
    )))
}

/// Reports agents that should have installed the CNI plugin and have not.
fn plugin_finding(reports: &BTreeMap<String, Report>) -> Option<Finding> {
    let lacking: Vec<_> = reports.iter().filter(|(_, report)| report.has_plugin == Some(false)).collect();
    let (_, first) = lacking.first()?;
    let nodes: Vec<_> = lacking.iter().map(|(node, _)| node.as_str()).collect();
    let message = format!(
        "it is not installed on {} ({} of the {} nodes that were asked), so pods are captured only while their gate waits, \
         and an ambient pod without a gate starts unprotected after a reboot",
        join_some(&nodes),
        nodes.len(),
        reports.len()
    );
    Some(Finding::warning("CNI plugin", message).remedy(format!(
        "see why in `kubectl -n {SYSTEM_NAMESPACE} logs {}`; cni.binDir and cni.confDir must be the directories that the \
         container runtime uses",
        first.agent
    )))
}
