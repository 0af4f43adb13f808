//! Pure: the nodes of ambient pods. Finds proxies that are away and old generations, and chooses the nodes to ask.

use std::collections::BTreeMap;

use isthmus_access::{
    ambient::generation::{self, PROXY_CONTAINER, container_status, has_proxy, is_running, is_settled, name_of},
    json::full_name,
    node_agents::{DAEMON_SET, MAX_AGENTS, has_gate},
    pods::{is_deleted, node_of},
};
use isthmus_mesh::name::SYSTEM_NAMESPACE;
use isthmus_output::list::join_some;
use k8s_openapi::api::core::v1::ContainerStatus;
use serde_json::Value;

use super::{Survey, log_command};
use crate::{
    finding::{Finding, shorten},
    objects::{read, termination, text, waiting_reason},
};

const SUBJECT: &str = "Node proxies";
/// The most nodes that get a finding of their own. One more finding names the others.
const MAX_NODES: usize = 10;

/// The generations that have a proxy, by node.
pub(super) struct Nodes<'a>(BTreeMap<&'a str, Vec<&'a Value>>);

/// How much a node needs a look. The most urgent is the least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    PodNotRegistered,
    /// It has several generations, or one that is not ready.
    Unsettled,
    /// A pod was enrolled while it ran, so it may have older connections.
    PodWithoutGate,
    InUse,
}

/// Why no proxy serves on a node.
pub(super) struct Absence {
    cause: String,
    remedy: String,
}

/// A node whose proxy is away, with its running ambient pods.
pub(super) struct Unserved<'a> {
    pub(super) node: &'a str,
    pub(super) pods: Vec<&'a Value>,
    pub(super) absence: Absence,
}

impl<'a> Nodes<'a> {
    pub(super) fn new(pods: &'a [Value]) -> Self {
        let mut nodes = generation::by_node(pods);
        nodes.values_mut().for_each(|generations| generations.retain(|generation| has_proxy(generation)));
        nodes.retain(|_, generations| !generations.is_empty());
        Self(nodes)
    }

    pub(super) fn generations(&self, node: &str) -> &[&'a Value] {
        self.0.get(node).map_or(&[], Vec::as_slice)
    }

    /// Returns the generations of at most [`MAX_AGENTS`] nodes. `pods` are the running ambient pods, each with whether
    /// control has it as enrolled.
    pub(super) fn to_ask(&self, pods: impl Iterator<Item = (&'a Value, Option<bool>)>) -> Vec<&'a Value> {
        let unsettled = self.0.iter().filter(|(_, generations)| !is_settled(generations));
        let mut urgencies: BTreeMap<_, _> = unsettled.map(|(node, _)| (*node, Urgency::Unsettled)).collect();
        for (pod, is_registered) in pods {
            let urgency = match is_registered {
                Some(false) => Urgency::PodNotRegistered,
                _ if has_gate(pod) => Urgency::InUse,
                _ => Urgency::PodWithoutGate,
            };
            let known = urgencies.entry(node_of(pod)).or_insert(urgency);
            *known = urgency.min(*known);
        }
        let mut nodes: Vec<_> = urgencies.into_iter().filter(|(node, _)| self.0.contains_key(node)).collect();
        nodes.sort_by_key(|(_, urgency)| *urgency);
        nodes.into_iter().take(MAX_AGENTS).flat_map(|(node, _)| self.generations(node)).copied().collect()
    }

    /// Names the generations that an upgrade has replaced. They are meant to stay for a while, so this is a note.
    pub(super) fn open_generations_finding(&self, survey: &Survey) -> Option<Finding> {
        let describe = |generation: &Value| {
            let place = format!("{} on {}", name_of(generation), node_of(generation));
            let served = survey.get(name_of(generation)).and_then(|answers| answers.served.as_ref().ok());
            match served.map_or(&[][..], Vec::as_slice) {
                [] => place,
                [only] => format!("{place} (for {}/{})", only.namespace, only.name),
                [first, others @ ..] => {
                    format!("{place} (for {}/{} and {} more)", first.namespace, first.name, others.len())
                }
            }
        };
        let open: Vec<_> = self.0.values().flatten().copied().filter(|it| is_deleted(it)).map(describe).collect();
        (!open.is_empty()).then(|| {
            let message = format!("old generations are still open until their connections end: {}", join_some(&open));
            Finding::note(SUBJECT, message)
                .remedy("`isthmus node status` lists the connections, and `isthmus node retire NODE` ends them now")
        })
    }
}

/// Returns why none of a node's generations has a working proxy, with the cause of the current one. `None` if one has.
pub(super) fn absence(generations: &[&Value], survey: &Survey) -> Option<Absence> {
    let Some(current) = generations.first().copied() else {
        return Some(Absence {
            cause: format!("no pod of {DAEMON_SET} with a proxy is there"),
            remedy: format!(
                "node.nodeSelector and node.tolerations must cover the node; `kubectl -n {SYSTEM_NAMESPACE} describe \
                 daemonset {DAEMON_SET}` shows why its pods are refused"
            ),
        });
    };
    let causes: Option<Vec<_>> = generations.iter().map(|generation| cause_in(generation, survey)).collect();
    let cause = causes?.into_iter().next()?;
    let name = name_of(current);
    Some(Absence {
        cause: format!("in {name} {cause}"),
        remedy: format!("see {} and `kubectl describe pod`", log_command(name, PROXY_CONTAINER)),
    })
}

fn cause_in(generation: &Value, survey: &Survey) -> Option<String> {
    let answers = survey.get(name_of(generation));
    if !is_running(generation, PROXY_CONTAINER) {
        let status: ContainerStatus = container_status(generation, PROXY_CONTAINER).map(read).unwrap_or_default();
        let reasons = [waiting_reason(&status), termination(&status.state).map_or("", |ended| text(&ended.reason))];
        let reason = reasons.into_iter().find(|reason| !reason.is_empty()).unwrap_or("not started yet");
        return Some(format!("it does not run ({})", shorten(reason)));
    }
    // A generation that answers nothing may only be out of reach, as for a user who may not forward ports.
    match (&answers?.status, &answers?.served) {
        (Ok(status), _) if !status.has_proxy => Some("it is not connected to the agent".into()),
        (Ok(status), Ok(served)) if is_deleted(generation) && status.pods.iter().all(|pod| pod.is_retired) => {
            // A generation whose pods are all retired takes no connection of theirs, whatever became of its successor.
            (!served.is_empty()).then(|| "it carries only its remaining connections".into())
        }
        _ => None,
    }
}

/// Returns one finding for each of the first nodes.
pub(super) fn unserved_findings(unserved: &[Unserved<'_>]) -> Vec<Finding> {
    let of_node = |Unserved { node, pods, absence }: &Unserved<'_>| {
        let names: Vec<_> = pods.iter().copied().map(full_name).collect();
        let message = format!(
            "it is away: {}; enrolled pods make and take no connections, and others are not enrolled: {}",
            absence.cause,
            join_some(&names)
        );
        Finding::error(format!("Node proxy on {node}"), message).remedy(&absence.remedy)
    };
    let mut findings: Vec<_> = unserved.iter().take(MAX_NODES).map(of_node).collect();
    let others: Vec<_> = unserved.iter().skip(MAX_NODES).map(|one| one.node).collect();
    if !others.is_empty() {
        let message = format!("the proxy is also away on {}", join_some(&others));
        findings.push(Finding::error(SUBJECT, message).remedy("correct the causes above, and run this check again"));
    }
    findings
}
