//! Pure: checks that the pods with the label of ambient mode are enrolled, and the node proxies that serve them.
//!
//! The labels say which pods should be enrolled, and control says which are. Only the agent and the proxy of a node know why
//! a pod is not, and which connections it had before, so a bounded number of nodes is asked. The number of findings grows
//! neither with the pods nor with the nodes.
//!
//! | module | content |
//! | --- | --- |
//! | [`declined`] | pods with the label that control does not enrol |
//! | [`enrolment`] | whether a pod is enrolled, and if not, why |
//! | [`nodes`] | proxies that are away, generations that are still open, and which nodes to ask |

mod declined;
mod enrolment;
mod nodes;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use isthmus_access::{
    ambient::{
        generation::{Answers, served_by},
        membership::{Decider, Membership, Reason},
    },
    json::{full_name, list_at, text_at},
    node_agents::{Gate, gate, has_gate},
    pods::{has_ended, is_active, is_deleted, node_of},
};
use isthmus_inject::Values;
use isthmus_mesh::name::SYSTEM_NAMESPACE;
use isthmus_output::list::join_some;
use serde_json::Value;

use self::{
    enrolment::{Enrolment, NodeRows},
    nodes::Nodes,
};
use super::{
    finding::Finding,
    objects::{name_of, namespace_of},
};

const SUBJECT: &str = "Ambient pods";
/// The most findings about different causes. One more counts the pods that they leave out.
const MAX_CAUSES: usize = 10;

/// The answers of some generations, by the name of their pod.
pub type Survey = BTreeMap<String, Answers>;

/// The pods that a label asks for ambient mode, and what serves them.
pub struct Ambient<'a> {
    /// The pods that should be enrolled, and are not being deleted.
    pods: Vec<&'a Value>,
    declined: Vec<(&'a Value, Reason)>,
    /// The invalid labels and annotations of ambient pods.
    mistakes: Vec<(&'a Value, String)>,
    nodes: Nodes<'a>,
    /// The names by which control knows the enrolled pods. `None` if it did not answer.
    registered: Option<BTreeSet<&'a str>>,
    has_startup_gate: bool,
}

impl<'a> Ambient<'a> {
    /// `pods` are those of all namespaces, and `proxies` is control's `/api/proxies`.
    pub fn new(values: &Values, namespaces: &'a [Value], pods: &'a [Value], proxies: Option<&'a Value>) -> Self {
        let namespaces: BTreeMap<_, _> = namespaces.iter().map(|it| (name_of(it), it)).collect();
        let decider = Decider::new(values);
        let mut ambient = vec![];
        let mut declined = vec![];
        let mut mistakes = vec![];
        for pod in pods.iter().filter(|pod| !has_ended(pod) && !is_deleted(pod)) {
            let Some(namespace) = namespaces.get(namespace_of(pod)) else { continue };
            match decider.membership(namespace, pod) {
                Membership::Ambient => {
                    ambient.push(pod);
                    mistakes.extend(decider.mistakes(namespace, pod).into_iter().map(|mistake| (pod, mistake)));
                }
                Membership::Declined(reason) => declined.push((pod, reason)),
                Membership::NotRequested => {}
            }
        }
        let is_enrolled = |row: &&Value| served_by(row).is_some() && row.get("connected") == Some(&Value::Bool(true));
        let names = |rows: &'a Value| list_at(rows, "").iter().filter(is_enrolled).map(|row| text_at(row, "/name"));
        Self {
            pods: ambient,
            declined,
            mistakes,
            nodes: Nodes::new(pods),
            registered: proxies.map(|rows| names(rows).collect()),
            has_startup_gate: values.ambient.as_ref().is_none_or(|ambient| ambient.startup_gate),
        }
    }

    /// Returns the pods whose containers have started, so that they should be enrolled by now. A pod that waits at its gate
    /// is left to the check of the node agents, which knows how long it has waited.
    pub fn running_pods(&self) -> impl Iterator<Item = &'a Value> {
        let is_running = |pod: &&Value| is_active(pod) && !matches!(gate(pod), Some(Gate::Waiting { .. }));
        self.pods.iter().copied().filter(is_running)
    }

    /// Returns whether control has a pod as enrolled. `None` if control did not answer.
    fn is_registered(&self, pod: &Value) -> Option<bool> {
        let name = format!("{}.{}", name_of(pod), namespace_of(pod));
        Some(self.registered.as_ref()?.contains(name.as_str()))
    }

    /// Returns the generations of a pod's node, the current one first.
    pub fn generations_of(&self, pod: &Value) -> &[&'a Value] {
        self.nodes.generations(node_of(pod))
    }

    /// Returns the generations of the nodes that need a look most.
    pub fn generations_to_ask(&self) -> Vec<&'a Value> {
        self.nodes.to_ask(self.running_pods().map(|pod| (pod, self.is_registered(pod))))
    }
}

/// Checks the pods and their nodes.
pub fn findings(ambient: &Ambient<'_>, survey: &Survey) -> Vec<Finding> {
    let mut by_node = BTreeMap::<_, Vec<_>>::new();
    for pod in ambient.running_pods() {
        by_node.entry(node_of(pod)).or_default().push(pod);
    }
    let mut problems = declined::problems(&ambient.declined);
    problems.extend(ambient.mistakes.iter().map(|(pod, mistake)| (*pod, mistake_finding(mistake))));
    let mut enrolled = vec![];
    let mut unserved = vec![];
    for (node, pods) in by_node {
        let generations = ambient.nodes.generations(node);
        if let Some(absence) = nodes::absence(generations, survey) {
            unserved.push(nodes::Unserved { node, pods, absence });
            continue;
        }
        let rows = NodeRows::new(generations, survey);
        for pod in pods {
            match rows.enrolment(pod, ambient.is_registered(pod)) {
                Enrolment::Enrolled { older_connections } => enrolled.push((pod, older_connections)),
                Enrolment::Problem(finding) => problems.push((pod, finding)),
            }
        }
    }
    let mut findings = nodes::unserved_findings(&unserved);
    findings.extend(grouped(problems));
    if !enrolled.is_empty() {
        findings.push(Finding::ok(SUBJECT, format!("{} of {} are enrolled", enrolled.len(), ambient.pods.len())));
    }
    findings.extend(ungated_finding(&enrolled, ambient.has_startup_gate));
    findings.extend(older_connections_finding(&enrolled));
    findings.extend(ambient.nodes.open_generations_finding(survey));
    findings
}

/// Returns one finding for the pods that have the same message, the gravest first. The remedy is that of the first pod.
fn grouped(problems: Vec<(&Value, Finding)>) -> Vec<Finding> {
    let mut groups = BTreeMap::<_, (Finding, Vec<String>)>::new();
    for (pod, finding) in problems {
        let key = (std::cmp::Reverse(finding.severity), finding.message.clone());
        groups.entry(key).or_insert((finding, vec![])).1.push(full_name(pod));
    }
    let mut groups = groups.into_values();
    let with_pods = |(finding, pods): (Finding, Vec<String>)| Finding {
        message: format!("{}: {}", join_some(&pods), finding.message),
        ..finding
    };
    let mut findings: Vec<_> = groups.by_ref().take(MAX_CAUSES).map(with_pods).collect();
    if let Some((gravest, first)) = groups.next() {
        let pods: Vec<_> = first.into_iter().chain(groups.flat_map(|(_, pods)| pods)).collect();
        let message = format!("{}: not enrolled, for further causes", join_some(&pods));
        findings.push(Finding { message, ..gravest }.remedy("correct the causes above, and run this check again"));
    }
    findings
}

fn mistake_finding(mistake: &str) -> Finding {
    Finding::error(SUBJECT, format!("in the mesh despite an invalid setting: {mistake}"))
        .remedy("correct it; until then it exempts no traffic from capture, and new pods with it are refused")
}

/// Reports enrolled pods that depend on the CNI plugin. The check of the node agents warns if that is missing.
fn ungated_finding(enrolled: &[(&Value, u64)], has_startup_gate: bool) -> Option<Finding> {
    let names: Vec<_> = enrolled.iter().filter(|(pod, _)| !has_gate(pod)).map(|(pod, _)| full_name(pod)).collect();
    if names.is_empty() {
        return None;
    }
    let message = format!(
        "{}: enrolled without a gate, so after a reboot only the CNI plugin holds them back",
        join_some(&names)
    );
    Some(Finding::note(SUBJECT, message).remedy(if has_startup_gate {
        "create these pods again when it suits you, as with `kubectl rollout restart`"
    } else {
        "set ambient.startupGate=true, and create these pods again"
    }))
}

fn older_connections_finding(enrolled: &[(&Value, u64)]) -> Option<Finding> {
    let with_connections = enrolled.iter().filter(|(_, count)| *count > 0);
    let names: Vec<_> = with_connections.map(|(pod, count)| format!("{} ({count})", full_name(pod))).collect();
    (!names.is_empty()).then(|| {
        let message = format!(
            "{}: these connections predate the enrolment, so they have no mTLS and no policy applies to them",
            join_some(&names)
        );
        Finding::warning(SUBJECT, message)
            .remedy("the mesh never ends them; restart these pods, or wait until they close")
    })
}

/// Returns the command that shows the log of a generation's container.
fn log_command(generation: &str, container: &str) -> String {
    format!("`kubectl -n {SYSTEM_NAMESPACE} logs {generation} -c {container}`")
}
