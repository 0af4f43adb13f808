//! Removes the node agent ahead of the other objects, for `isthmus uninstall` and `isthmus upgrade`.
//!
//! An agent takes its pods out of ambient mode by itself once its objects are deleted. If control still runs then, sidecars and
//! gateways learn of that too. Agents of release 0.3 act only when control tells them, which a label on its pods brings about.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use futures_util::{StreamExt, stream};
use isthmus_access::{
    ambient::generation::{self, AGENT_CONTAINER, name_of},
    node_agents::DAEMON_SET,
    pods::{has_ended, is_deleted, node_of},
    target::AdminPort,
};
use isthmus_client::admin;
use isthmus_kubernetes::{
    ApiServerConfig,
    kubectl::{
        dynamic::{DynamicClient, ObjectError},
        reference::{ObjectKind, Reference},
    },
};
use isthmus_mesh::{model::node_pod::UNINSTALLING_LABEL, name::SYSTEM_NAMESPACE, ports};
use isthmus_output::{OutputArgs, OutputFormat, list::join_some};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::{
    cluster::{KubernetesCluster, POLL_INTERVAL},
    gated_pods,
    progress::Progress,
};

/// Selects the pods of control.
const CONTROL_SELECTOR: &str = "app.kubernetes.io/name=isthmus,app.kubernetes.io/component=control";
/// The time that the generations get to end. A pod leaves in 20 s.
const END_TIMEOUT: Duration = Duration::from_secs(120);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The seconds that the containers of a generation have to exit, once its agent is done.
const GRACE_SECONDS: u32 = 10;
/// Generations that are asked at the same time.
const CONCURRENCY: usize = 16;
/// How to go on without the agents.
const BY_FORCE: &str = "run `kubectl -n isthmus-system delete \
                        pods -l 'app.kubernetes.io/component in (node,node-retiring)' --grace-period=1`, repeat this \
                        command, and then restart all ambient pods, which cannot connect until then";

/// Takes all pods out of ambient mode, and deletes the node agent. Returns false, and does nothing, if no node has a proxy.
///
/// # Errors
/// If a request fails, or a generation does not end.
pub async fn run(cluster: &KubernetesCluster, progress: &mut Progress, dry_run: bool) -> Result<bool> {
    let generations = list_with_proxy(&cluster.objects).await?;
    if generations.is_empty() {
        return Ok(false);
    }
    let unready = cluster.unready_nodes().await?;
    if !dry_run {
        for pod in list_control(&cluster.objects).await? {
            set_label(&cluster.objects, &pod, Some("true")).await?;
        }
        delete_objects(&cluster.objects).await?;
        progress.report_new("waiting", vec!["for the pods to leave ambient mode".to_owned()]);
        end_generations(cluster, &unready).await?;
    }
    progress.step("removed", "the pods from ambient mode");
    progress.step("deleted", format_args!("{}, and the connections that its proxies still carried", daemon_set()));
    for (node, pods) in generation::by_node(&generations) {
        if unready.contains(node) || !pods.iter().any(|pod| generation::is_running(pod, AGENT_CONTAINER)) {
            let reason = "no agent ran there, so they may keep rules that redirect their connections; restart them";
            progress.step("left", format_args!("the ambient pods of node {node}: {reason}"));
        }
    }
    Ok(true)
}

/// Lets pods be ambient again after a removal that was not completed.
///
/// # Errors
/// If a request fails.
pub async fn cancel(objects: &DynamicClient) -> Result<()> {
    for pod in list_control(objects).await?.iter().filter(|pod| is_labelled(pod)) {
        set_label(objects, pod, None).await?;
    }
    Ok(())
}

/// Runs `isthmus remove-ambient`, the hook of the chart of release 0.3.
///
/// # Errors
/// Outside of a pod, and as [`run`].
pub async fn run_in_pod() -> Result<()> {
    let client = ApiServerConfig::default().client().await;
    let client = client.context("this command is for the hooks of the Helm chart; use `isthmus uninstall`")?;
    let cluster = KubernetesCluster::new(client);
    let mut progress = Progress::new(OutputArgs { output: OutputFormat::Table }, false);
    if run(&cluster, &mut progress, false).await? {
        gated_pods::warn(&cluster.objects, &progress).await;
    } else {
        progress.step("nothing", "to do, because no node has a proxy");
    }
    Ok(())
}

/// Deletes the DaemonSet, and the objects by which its agents tell a removal from an outage.
async fn delete_objects(objects: &DynamicClient) -> Result<()> {
    for (version, kind) in [("v1", "Service"), ("rbac.authorization.k8s.io/v1", "RoleBinding")] {
        match objects.delete(&Reference::namespaced(version, kind, SYSTEM_NAMESPACE, DAEMON_SET), false).await {
            // The chart of release 0.3 has neither these objects, nor the permission for its hook.
            Ok(_) | Err(ObjectError { code: Some(403), .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    objects.delete(&daemon_set(), false).await?;
    Ok(())
}

/// Waits until the generations of all ready nodes have ended.
async fn end_generations(cluster: &KubernetesCluster, unready: &BTreeSet<String>) -> Result<()> {
    let mut obstacles: Vec<String> = vec![];
    let wait = async {
        loop {
            let mut generations = list_with_proxy(&cluster.objects).await?;
            generations.retain(|pod| !unready.contains(node_of(pod)));
            if generations.is_empty() {
                return anyhow::Ok(());
            }
            let outcomes = stream::iter(&generations).map(|pod| end(cluster, pod));
            let outcomes: Vec<_> = outcomes.buffered(CONCURRENCY).collect().await;
            let describe = |(pod, outcome): (&Value, Result<()>)| match outcome {
                Ok(()) => format!("{} has not ended", name_of(pod)),
                Err(error) => format!("{} cannot be ended: {error:#}", name_of(pod)),
            };
            obstacles = generations.iter().zip(outcomes).map(describe).collect();
            sleep(POLL_INTERVAL).await;
        }
    };
    let Ok(outcome) = timeout(END_TIMEOUT, wait).await else {
        bail!("after {END_TIMEOUT:?}, {}; repeat this command, or {BY_FORCE}", join_some(&obstacles));
    };
    outcome
}

/// Takes the next step to end a generation. An error is normal until the agent has got its SIGTERM, and its pods have left.
async fn end(cluster: &KubernetesCluster, pod: &Value) -> Result<()> {
    ensure!(is_deleted(pod), "Kubernetes has not deleted the pod yet");
    if generation::is_running(pod, AGENT_CONTAINER) {
        // The agent deletes the remaining rules before it exits, which it could not do if the kubelet killed it.
        let port = AdminPort::forward(&cluster.client, pod, ports::ADMIN).await?;
        admin::post_json(port.address, "/retire", &Value::Null, REQUEST_TIMEOUT).await?;
    } else {
        cluster.objects.delete_within(&reference(pod), GRACE_SECONDS).await?;
    }
    Ok(())
}

async fn list_with_proxy(objects: &DynamicClient) -> Result<Vec<Value>> {
    Ok(generation::list(objects).await?.into_iter().filter(generation::has_proxy).collect())
}

async fn list_control(objects: &DynamicClient) -> Result<Vec<Value>> {
    let pods = objects.list(&ObjectKind::new("v1", "Pod"), Some(SYSTEM_NAMESPACE), CONTROL_SELECTOR).await?;
    Ok(pods.into_iter().filter(|pod| !has_ended(pod)).collect())
}

fn is_labelled(control: &Value) -> bool {
    let label = control.pointer("/metadata/labels").and_then(|labels| labels.get(UNINSTALLING_LABEL));
    label.and_then(Value::as_str) == Some("true")
}

/// Sets the label of a pod of control, or removes it.
async fn set_label(objects: &DynamicClient, control: &Value, value: Option<&str>) -> Result<()> {
    let patch = json!({ "metadata": { "labels": { UNINSTALLING_LABEL: value } } });
    match objects.patch(&reference(control), &patch).await {
        // The pod has ended since it was listed.
        Ok(()) | Err(ObjectError { code: Some(404), .. }) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

fn reference(pod: &Value) -> Reference {
    Reference::namespaced("v1", "Pod", SYSTEM_NAMESPACE, name_of(pod))
}

fn daemon_set() -> Reference {
    Reference::namespaced("apps/v1", "DaemonSet", SYSTEM_NAMESPACE, DAEMON_SET)
}
