//! Finds the node proxy that serves an ambient pod. Every command that talks to the proxy of such a pod comes here.

use anyhow::{Result, anyhow, bail};
use isthmus_kubernetes::{Client, kubectl::dynamic::DynamicClient};
use isthmus_mesh::ports;
use serde_json::Value;

use super::generation::{self, PROXY_CONTAINER, Phase, ServedPod, has_proxy, is_running, name_of, parse};
use crate::{
    json::text_at,
    pods::{is_edge_proxy, node_of, sidecar_image},
    target::AdminPort,
};

/// What one generation has of the pod.
struct Candidate<'a, P> {
    generation: &'a str,
    /// The pod's row in the proxy's list, if it has one, and the way to that proxy.
    found: Result<Option<(ServedPod, P)>>,
}

/// Returns the admin routes of any pod's proxy: its sidecar, or else the proxy of its node.
///
/// # Errors
/// Fails if it has neither.
pub async fn proxy_of(client: &Client, pod: &Value) -> Result<AdminPort> {
    let is_of_mesh = text_at(pod, "/metadata/labels/app.kubernetes.io~1name") == "isthmus";
    if sidecar_image(pod).is_some() || is_edge_proxy(pod) || is_of_mesh {
        return AdminPort::forward(client, pod, ports::ADMIN).await;
    }
    let system = generation::list(&DynamicClient::new(client.clone(), "isthmus")).await?;
    if !system.iter().any(has_proxy) {
        // Its owner may have added a sidecar under a name of their own.
        return AdminPort::forward(client, pod, ports::ADMIN).await;
    }
    let generations = generation::by_node(&system).remove(node_of(pod)).unwrap_or_default();
    admin_port(client, pod, &generations).await
}

/// Returns the admin routes of a pod in the proxy that serves it. `generations` are those of its node, the current one
/// first.
///
/// # Errors
/// Fails if no proxy serves the pod. The error has the answer of each generation.
pub async fn admin_port(client: &Client, pod: &Value, generations: &[&Value]) -> Result<AdminPort> {
    let mut candidates = vec![];
    for generation in generations.iter().copied().filter(|generation| has_proxy(generation)) {
        let found = find_in(client, generation, text_at(pod, "/metadata/uid")).await;
        let is_serving = matches!(&found, Ok(Some((row, _))) if row.phase == Phase::Serving);
        candidates.push(Candidate { generation: name_of(generation), found });
        if is_serving {
            break;
        }
    }
    let port = choose(pod, candidates)?;
    Ok(port.of_served_pod(text_at(pod, "/metadata/namespace"), text_at(pod, "/metadata/name")))
}

/// Looks by UID, because an old generation may still have the previous pod of a StatefulSet, which had the same name.
async fn find_in(client: &Client, generation: &Value, uid: &str) -> Result<Option<(ServedPod, AdminPort)>> {
    if !is_running(generation, PROXY_CONTAINER) {
        bail!("it does not run");
    }
    let port = AdminPort::forward(client, generation, ports::NODE_PROXY_ADMIN).await?;
    let rows: Vec<ServedPod> = parse(port.get_json("/pods").await?)?;
    Ok(rows.into_iter().find(|row| row.uid == uid).map(|row| (row, port)))
}

/// Returns the way to the generation that takes the pod's new connections.
fn choose<P>(pod: &Value, candidates: Vec<Candidate<'_, P>>) -> Result<P> {
    let mut usable = vec![];
    let mut reasons = vec![];
    for Candidate { generation, found } in candidates {
        let reason = match found {
            Ok(Some((row, port))) if row.phase <= Phase::Withdrawn => {
                usable.push((row.phase, port));
                continue;
            }
            Ok(Some((row, _))) => describe(&row),
            Ok(None) => "does not have it".into(),
            Err(error) => format!("does not answer: {error:#}"),
        };
        reasons.push(format!("the proxy of {generation} {reason}"));
    }
    usable.into_iter().min_by_key(|(phase, _)| *phase).map(|(_, port)| port).ok_or_else(|| {
        let name = format!("{}/{}", text_at(pod, "/metadata/namespace"), text_at(pod, "/metadata/name"));
        let reason = match node_of(pod) {
            "" => "it has no node yet".into(),
            node if reasons.is_empty() => format!("its node {node} has none"),
            _ => reasons.join(", and "),
        };
        anyhow!("no node proxy serves {name}: {reason}; `isthmus check` names the cause")
    })
}

fn describe(row: &ServedPod) -> String {
    match (row.error.as_deref().unwrap_or_default(), row.phase) {
        ("", Phase::Starting) => "waits for its certificate and its configuration".into(),
        ("", Phase::Retired) => "carries only its remaining connections".into(),
        ("", _) => "has it in a phase that this release does not know".into(),
        (error, _) => format!("reports: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn having(generation: &'static str, phase: Phase) -> Candidate<'static, &'static str> {
        Candidate { generation, found: Ok(Some((ServedPod { phase, ..ServedPod::default() }, generation))) }
    }

    fn chosen(candidates: Vec<Candidate<'static, &'static str>>) -> Result<&'static str, String> {
        let pod = json!({ "metadata": { "namespace": "shop", "name": "cart-0" }, "spec": { "nodeName": "n1" } });
        choose(&pod, candidates).map_err(|error| error.to_string())
    }

    #[test]
    fn the_generation_that_takes_new_connections_is_chosen_whichever_is_newer() {
        assert_eq!(chosen(vec![having("new", Phase::Starting), having("old", Phase::Serving)]), Ok("old"));
        assert_eq!(chosen(vec![having("new", Phase::Serving), having("old", Phase::Retired)]), Ok("new"));
        let away = Candidate { generation: "new", found: Err(anyhow!("timeout")) };
        assert_eq!(chosen(vec![away, having("old", Phase::Withdrawn)]), Ok("old"));
    }

    #[test]
    fn a_pod_that_is_not_served_has_the_answer_of_each_generation() {
        assert!(chosen(vec![]).unwrap_err().contains("serves shop/cart-0: its node n1 has none"));
        let without = Candidate { generation: "new", found: Ok(None) };
        let error = chosen(vec![without, having("old", Phase::Retired)]).unwrap_err();
        assert!(error.contains("of new does not have it, and the proxy of old carries only"), "{error}");
    }
}
