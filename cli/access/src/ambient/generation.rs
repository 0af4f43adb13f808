//! The pods of `isthmus-node`, and what their agents and proxies answer. Each such pod is a generation of its node. After an
//! upgrade a node has several, because an old one stays until its last connection ends.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use isthmus_kubernetes::{
    Client,
    kubectl::{dynamic::DynamicClient, reference::ObjectKind},
};
use isthmus_mesh::{name::SYSTEM_NAMESPACE, ports};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;

use crate::{
    json::{has_condition, list_at, text_at},
    node_agents::is_agent,
    pods::{has_ended, is_deleted, node_of},
    target::AdminPort,
};

/// The container of the node proxy.
pub const PROXY_CONTAINER: &str = "proxy";
/// The container of the node agent.
pub const AGENT_CONTAINER: &str = "agent";
/// Control knows a node proxy by the name of its pod with this prefix.
pub const PROXY_NAME_PREFIX: &str = "proxy.";
/// The key with which a row of control's `/api/proxies` names the node proxy of an ambient pod.
pub const SERVED_BY_KEY: &str = "servedBy";

/// A pod as a node proxy lists it.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct ServedPod {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub name: String,
    /// The pod's UID.
    pub uid: String,
    /// How far the proxy is with the pod.
    pub phase: Phase,
    /// Its open connections.
    pub connections: u64,
    /// Why it is not served.
    pub error: Option<String>,
}

/// What a node proxy does for a pod. The least is the one that a command prefers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// The proxy accepts the pod's connections.
    Serving,
    /// The pod leaves the mesh, and its outbound traffic still passes the proxy.
    Withdrawn,
    /// The proxy waits for the pod's certificate and policies.
    Starting,
    /// The proxy carries only the connections that were open.
    Retired,
    /// A phase of a later release.
    #[default]
    #[serde(other)]
    Unknown,
}

/// A pod as a node agent lists it.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CapturedPod {
    /// The pod's UID.
    pub uid: String,
    /// `sidecar`, `ambient` or `outside`.
    pub mode: String,
    /// `waiting`, `enrolling`, `captured`, `failed`, `leaving` or `elsewhere`.
    pub state: String,
    /// Why the agent has failed to capture the pod.
    pub error: Option<String>,
    /// Its open connections that began before it was enrolled.
    pub older_connections: u64,
}

/// What an agent says about its generation.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AgentStatus {
    /// True while the proxy of the same pod is connected to the agent.
    pub has_proxy: bool,
    /// The pods that the generation has.
    pub pods: Vec<HeldPod>,
}

/// A pod that a generation has.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HeldPod {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub name: String,
    /// True if the generation takes no new connections of the pod.
    pub is_retired: bool,
}

/// The answers of a generation that has a proxy. Each part is there, or the reason why it is not.
#[derive(Debug)]
pub struct Answers {
    /// The agent's `/generation`.
    pub status: Result<AgentStatus, String>,
    /// The agent's `/pods`.
    pub captured: Result<Vec<CapturedPod>, String>,
    /// The proxy's `/pods`.
    pub served: Result<Vec<ServedPod>, String>,
}

/// Lists the generations of all nodes.
///
/// # Errors
/// If the API server does not answer.
pub async fn list(objects: &DynamicClient) -> Result<Vec<Value>> {
    let kind = ObjectKind::new("v1", "Pod");
    let mut pods = objects.list(&kind, Some(SYSTEM_NAMESPACE), "app.kubernetes.io/name=isthmus").await?;
    pods.retain(|pod| is_agent(pod) && !has_ended(pod));
    Ok(pods)
}

/// Returns the generations among some pods, by node. The current one of a node comes first: the newest that is not being
/// deleted.
pub fn by_node(pods: &[Value]) -> BTreeMap<&str, Vec<&Value>> {
    let mut generations: Vec<_> = pods.iter().filter(|pod| is_agent(pod) && !has_ended(pod)).collect();
    generations.sort_by_key(|&pod| (is_deleted(pod), std::cmp::Reverse(text_at(pod, "/metadata/creationTimestamp"))));
    let mut nodes = BTreeMap::<_, Vec<_>>::new();
    for generation in generations {
        nodes.entry(node_of(generation)).or_default().push(generation);
    }
    nodes
}

/// Returns the name of a generation's pod.
pub fn name_of(generation: &Value) -> &str {
    text_at(generation, "/metadata/name")
}

/// Returns true if a generation has a node proxy. It has none while ambient mode is off.
pub fn has_proxy(generation: &Value) -> bool {
    list_at(generation, "/spec/containers").iter().any(|container| text_at(container, "/name") == PROXY_CONTAINER)
}

/// Returns the status of a generation's container.
pub fn container_status<'a>(generation: &'a Value, container: &str) -> Option<&'a Value> {
    list_at(generation, "/status/containerStatuses").iter().find(|status| text_at(status, "/name") == container)
}

/// Returns true if the kubelet last saw a container of a generation run.
pub fn is_running(generation: &Value, container: &str) -> bool {
    container_status(generation, container).is_some_and(|status| status.pointer("/state/running").is_some())
}

/// Returns true if a node has one generation, which is ready and stays.
pub fn is_settled(generations: &[&Value]) -> bool {
    matches!(generations, [only] if has_condition(only, "Ready") && !is_deleted(only))
}

/// Returns the node proxy in a row of control's `/api/proxies`, if the row is that of an ambient pod.
pub fn served_by(row: &Value) -> Option<&str> {
    row.get(SERVED_BY_KEY)?.as_str()
}

/// Asks the agent and the proxy of a generation.
pub async fn ask(client: &Client, generation: &Value) -> Answers {
    let (status, captured, served) = tokio::join!(
        read(client, generation, ports::ADMIN, "/generation"),
        read(client, generation, ports::ADMIN, "/pods"),
        read(client, generation, ports::NODE_PROXY_ADMIN, "/pods"),
    );
    Answers { status, captured, served }
}

async fn read<T: DeserializeOwned>(client: &Client, generation: &Value, port: u16, route: &str) -> Result<T, String> {
    let container = if port == ports::ADMIN { AGENT_CONTAINER } else { PROXY_CONTAINER };
    if !is_running(generation, container) {
        return Err(format!("the container {container} does not run"));
    }
    let response = async { parse(AdminPort::forward(client, generation, port).await?.get_json(route).await?) };
    response.await.map_err(|error| format!("the container {container} does not answer: {error:#}"))
}

/// Reads an answer of an agent or a proxy.
///
/// # Errors
/// If it has another form.
pub fn parse<T: DeserializeOwned>(response: Value) -> Result<T> {
    serde_json::from_value(response).context("its response cannot be read; use the `isthmus` command of its release")
}

/// Objects for the tests of the commands.
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "only tests call these, also those of other crates")]
pub mod fixtures {
    use serde_json::json;

    use super::*;

    /// Returns a ready generation whose agent and proxy run.
    pub fn generation(name: &str, node: &str) -> Value {
        let labels = json!({ "app.kubernetes.io/name": "isthmus", "app.kubernetes.io/component": "node" });
        let names = [AGENT_CONTAINER, PROXY_CONTAINER];
        let containers = names.map(|name| json!({ "name": name, "image": "i:2" }));
        let statuses = names.map(|name| json!({ "name": name, "state": { "running": {} } }));
        json!({
            "metadata": { "name": name, "namespace": SYSTEM_NAMESPACE, "labels": labels },
            "spec": { "nodeName": node, "containers": containers },
            "status": {
                "phase": "Running", "containerStatuses": statuses, "conditions": [{ "type": "Ready", "status": "True" }],
            },
        })
    }

    /// Returns a generation that an upgrade has replaced.
    pub fn retiring(name: &str, node: &str) -> Value {
        let mut pod = generation(name, node);
        pod["metadata"]["labels"]["app.kubernetes.io/component"] = "node-retiring".into();
        pod["metadata"]["deletionTimestamp"] = "2027-01-02T00:00:00Z".into();
        pod
    }

    /// Returns answers from the JSON of the three routes.
    pub fn answers(status: Value, captured: Value, served: Value) -> Answers {
        Answers {
            status: Ok(parse(status).unwrap()),
            captured: Ok(parse(captured).unwrap()),
            served: Ok(parse(served).unwrap()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{fixtures::*, *};

    #[test]
    fn the_current_generation_of_a_node_comes_first_also_after_a_rollback() {
        let created = |mut pod: Value, time: &str| {
            pod["metadata"]["creationTimestamp"] = time.into();
            pod
        };
        let mut evicted = generation("evicted", "n1");
        evicted["status"]["phase"] = "Failed".into();
        let pods = [
            created(retiring("bad", "n1"), "2027-01-03T00:00:00Z"),
            created(generation("old", "n1"), "2027-01-01T00:00:00Z"),
            created(generation("new", "n1"), "2027-01-02T00:00:00Z"),
            evicted,
            generation("other", "n2"),
            json!({ "spec": { "nodeName": "n1" } }),
        ];
        let nodes = by_node(&pods);
        assert_eq!(nodes["n1"].iter().copied().map(name_of).collect::<Vec<_>>(), ["new", "old", "bad"]);
        assert!(is_settled(&nodes["n2"]) && !is_settled(&nodes["n1"]));
    }

    #[test]
    fn a_phase_of_a_later_release_does_not_hide_the_other_pods() {
        let pods: Vec<ServedPod> =
            parse(json!([{ "phase": "paused" }, { "phase": "serving", "error": null }])).unwrap();
        assert_eq!(pods.iter().map(|pod| pod.phase).collect::<Vec<_>>(), [Phase::Unknown, Phase::Serving]);
    }
}
