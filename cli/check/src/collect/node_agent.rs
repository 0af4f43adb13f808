//! Asks a bounded number of node agents, all at the same time, for their pods, their CNI plugin and their certificate.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::Result;
use futures_util::future::join_all;
use isthmus_access::{node_agents::agents_to_ask, pods::node_of, target::MeshTarget};
use isthmus_client::admin;
use isthmus_kubernetes::kubectl::{dynamic::DynamicClient, reference::ObjectKind};
use serde_json::Value;

use crate::{
    leftovers::lacks_sandbox,
    node_agent::report::{Report, has_plugin},
    objects::{name_of, namespace_of},
};

/// The time for the metrics, which is the same as for the other requests.
const METRICS_TIMEOUT: Duration = Duration::from_secs(10);
/// The most namespaces whose Events are read. A broken plugin fails the pods of all.
const MAX_NAMESPACES: usize = 5;

/// Returns the reports by node. `pods` are those of all namespaces.
pub(super) async fn collect(target: &MeshTarget, pods: &[Value]) -> BTreeMap<String, Report> {
    let reports = agents_to_ask(pods).into_iter().map(async |agent| {
        let report = ask(target, agent).await.unwrap_or_else(|error| Report {
            agent: name_of(agent).to_owned(),
            pods: Err(format!("{error:#}")),
            has_plugin: None,
            preflight_error: None,
            certificates: None,
        });
        (node_of(agent).to_owned(), report)
    });
    join_all(reports).await.into_iter().collect()
}

/// Returns the Events of some namespaces in which pods wait for their sandbox, as far as the user may read them.
pub(super) async fn sandbox_events(objects: &DynamicClient, pods: Option<&[Value]>) -> Vec<Value> {
    let waiting = pods.into_iter().flatten().filter(|pod| lacks_sandbox(pod));
    let namespaces: BTreeSet<_> = waiting.map(namespace_of).collect();
    let kind = ObjectKind::new("v1", "Event");
    let lists = namespaces.into_iter().take(MAX_NAMESPACES).map(|namespace| objects.list(&kind, Some(namespace), ""));
    join_all(lists).await.into_iter().flatten().flatten().collect()
}

async fn ask(target: &MeshTarget, agent: &Value) -> Result<Report> {
    let address = target.pod_admin_address(agent).await?;
    // An agent that does not answer this is not asked for the rest.
    let pods = admin::get_json(address, "/pods").await?;
    let metrics = admin::get_bytes(address, "/metrics", METRICS_TIMEOUT).await.ok();
    // Agents of earlier releases lack this route.
    let preflight = admin::get_json(address, "/preflight").await.unwrap_or(Value::Null);
    Ok(Report {
        agent: name_of(agent).to_owned(),
        pods: Ok(pods),
        has_plugin: metrics.and_then(|metrics| has_plugin(&String::from_utf8_lossy(&metrics))),
        preflight_error: preflight.get("error").and_then(Value::as_str).map(String::from),
        certificates: admin::get_json(address, "/certificates").await.ok(),
    })
}
