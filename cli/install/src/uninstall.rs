//! `isthmus uninstall`: removes the mesh from a cluster, and reports what is left and why. After `helm uninstall` it
//! removes what Helm keeps: CRDs, keys and roots.
//!
//! | module | content |
//! | --- | --- |
//! | `plan` | pure: which objects are deleted, and in which order |
//! | `leftovers` | pure: which objects are left, and why |
//! | `membership` | hands over the vote and the administering role first |
//! | `successor` | pure: which cluster gets that role |

mod leftovers;
mod membership;
mod plan;
mod successor;

use std::io::IsTerminal;

use anyhow::{Result, bail};
use isthmus_access::{pods::is_deleted, target::MeshTarget};
use isthmus_args::UninstallArgs;
use isthmus_kubernetes::{
    coredns::CorednsConfig,
    kubectl::reference::{ObjectKind, Reference},
};
use isthmus_mesh::{
    model::{cluster_proxy::NAME_LABEL, node_pod::UNINSTALLING_LABEL},
    name::SYSTEM_NAMESPACE,
};
use isthmus_output::terminal;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::{
    ambient_removal,
    cluster::{KubernetesCluster, PART_OF_SELECTOR, POLL_INTERVAL},
    dns_zone,
    progress::Progress,
    release::{self, Installation},
    rollout::node_agent,
};
use plan::{Phase, Removal};

/// Selects the objects that control creates in every namespace.
const CONTROL_SELECTOR: &str = "app.kubernetes.io/managed-by=isthmus-control";
/// How long to wait for a deletion. Pods drain first, and a namespace is deleted after everything in it.
const DELETE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(180);

/// Runs `isthmus uninstall`.
pub async fn run(target: &MeshTarget, uninstall: &UninstallArgs) -> Result<()> {
    let cluster = KubernetesCluster::connect(target).await?;
    let is_being_deleted = cluster.namespace().await?.as_ref().is_some_and(is_deleted);
    // An invalid record does not prevent the removal.
    let name = match cluster.installed().await {
        // Helm can write neither its record nor a hook in such a namespace.
        _ if is_being_deleted => "this cluster".to_owned(),
        Ok(Installation::Helm) => bail!(
            "the mesh was installed with Helm; run `helm uninstall isthmus -n isthmus-system` first, then this command \
             for what Helm keeps"
        ),
        Ok(Installation::Unmanaged) => bail!(
            "the mesh was installed by other means, which may create it again; delete it there first (`kubectl delete \
             -k`), then run this command for what is left"
        ),
        Ok(Installation::Managed(release)) => release.cluster,
        Ok(Installation::NotInstalled) | Err(_) => "this cluster".to_owned(),
    };
    let removal = plan_from_cluster(&cluster, uninstall).await?;
    let mut progress = Progress::new(uninstall.output, uninstall.dry_run);
    let coredns = cluster.objects.find(&release::config_map()).await?.as_ref().and_then(dns_zone::configured);
    if removal.is_empty() && dns_zone::remove_all(&cluster.objects, coredns.as_ref(), true).await?.is_empty() {
        progress.step("nothing", "to delete");
    } else if uninstall.dry_run || uninstall.yes || confirm(&removal, &name)? {
        if !uninstall.keep_state && !uninstall.force && !is_being_deleted {
            membership::hand_over(target, &progress, uninstall.dry_run).await?;
        }
        ambient_removal::run(&cluster, &mut progress, uninstall.dry_run).await?;
        remove(&cluster, &removal, coredns.as_ref(), &progress, uninstall.dry_run).await?;
        if is_being_deleted && !uninstall.dry_run {
            wait_until_deleted(&cluster, Phase::Namespace, &[own_namespace()], &progress).await?;
        }
    } else {
        bail!("cancelled; nothing was deleted");
    }
    for (object, reason) in removal.foreign.iter().cloned().chain(find_leftovers(&cluster, uninstall).await?) {
        progress.step("left", format_args!("{object}: {reason}"));
    }
    Ok(())
}

fn own_namespace() -> Reference {
    Reference::cluster_scoped("v1", "Namespace", SYSTEM_NAMESPACE)
}

/// Finds the objects to delete.
async fn plan_from_cluster(cluster: &KubernetesCluster, uninstall: &UninstallArgs) -> Result<Removal> {
    let mut objects: Vec<Value> =
        cluster.list_labelled(PART_OF_SELECTOR).await?.into_iter().map(|(_, object)| object).collect();
    let list = async |version: &str, kind: &str, namespace: Option<&str>, selector: &str| {
        cluster.objects.list(&ObjectKind::new(version, kind), namespace, selector).await
    };
    objects.extend(list("v1", "ConfigMap", None, CONTROL_SELECTOR).await?);
    let namespace = Some(SYSTEM_NAMESPACE);
    objects.extend(list("v1", "Service", namespace, &format!("{CONTROL_SELECTOR},{NAME_LABEL}")).await?);
    objects.extend(list("v1", "PersistentVolumeClaim", namespace, "app.kubernetes.io/name=isthmus").await?);
    objects.extend(list("apiextensions.k8s.io/v1", "CustomResourceDefinition", None, PART_OF_SELECTOR).await?);
    for (version, kind, name) in plan::NAMED_OBJECTS {
        objects.extend(cluster.objects.find(&Reference::namespaced(version, kind, SYSTEM_NAMESPACE, name)).await?);
    }
    objects.extend(cluster.objects.find(&own_namespace()).await?);
    let mut removal = plan::plan_removal(&objects, uninstall.keep_crds, uninstall.keep_state);
    if !removal.in_phase(Phase::Namespace).is_empty() {
        let content = cluster.objects.list_namespace(SYSTEM_NAMESPACE).await;
        removal.keep_shared_namespace(content.map_err(|error| error.to_string()));
    }
    Ok(removal)
}

/// Asks for confirmation in a terminal. Scripts have to use `--yes`.
fn confirm(removal: &Removal, name: &str) -> Result<bool> {
    if !std::io::stdin().is_terminal() {
        bail!(
            "standard input is not a terminal, so there is no confirmation; use --yes, or --dry-run to see what is \
             deleted"
        );
    }
    let has_crds = !removal.in_phase(Phase::Crds).is_empty();
    let with = if has_crds { ", including the CRDs and with them all policies and exports" } else { "" };
    Ok(terminal::confirm(&format!("Delete {} objects of the mesh from {name}{with}?", removal.len()))?)
}

/// Deletes the objects phase by phase, and waits after each phase that requires it.
async fn remove(
    cluster: &KubernetesCluster,
    removal: &Removal,
    coredns: Option<&CorednsConfig>,
    progress: &Progress,
    dry_run: bool,
) -> Result<()> {
    for phase in Phase::ALL {
        let objects = removal.in_phase(phase);
        for object in objects {
            if cluster.objects.delete(object, dry_run).await? {
                progress.step("deleted", object);
            }
        }
        if !dry_run {
            wait_until_deleted(cluster, phase, objects, progress).await?;
        }
        // Control has ended and cannot put the block back, and the ConfigMap that says where the block is still exists.
        if phase == Phase::Workloads {
            for config_map in dns_zone::remove_all(&cluster.objects, coredns, dry_run).await? {
                progress.step("deleted", dns_zone::describe(&config_map));
            }
        }
    }
    Ok(())
}

async fn wait_until_deleted(
    cluster: &KubernetesCluster,
    phase: Phase,
    objects: &[Reference],
    progress: &Progress,
) -> Result<()> {
    let deadline = Instant::now() + DELETE_TIMEOUT;
    let mut is_reported = false;
    loop {
        let mut remaining = vec![];
        for object in objects.iter().filter(|_| phase.is_waited_for()) {
            if cluster.objects.find(object).await?.is_some() {
                remaining.push(object.to_string());
            }
        }
        if phase == Phase::Workloads && !objects.is_empty() {
            let system = cluster.system_objects().await?;
            let pods = system.pods.iter().filter(|pod| !node_agent::is_on_unready_node(pod, &system));
            remaining.extend(pods.filter_map(Reference::from_document).map(|pod| pod.to_string()));
        }
        // The namespace outlasts its pods, and a node that is not ready cannot end its agent.
        if phase == Phase::Namespace && !remaining.is_empty() {
            let system = cluster.system_objects().await?;
            if system.pods.iter().any(|pod| node_agent::is_on_unready_node(pod, &system)) {
                let reason = "it ends with the node agents of nodes that are not ready, once those are back or deleted";
                progress.step("left", format_args!("{}: {reason}", remaining.join(", ")));
                return Ok(());
            }
        }
        if remaining.is_empty() {
            return Ok(());
        }
        if Instant::now() > deadline {
            bail!(
                "{} cannot be deleted; see the finalizers and events in `kubectl describe`, then run this command \
                 again",
                remaining.join(", ")
            );
        }
        if !std::mem::replace(&mut is_reported, true) {
            progress.step("waiting", format_args!("for the deletion of {}", remaining.join(", ")));
            if phase == Phase::Namespace {
                // Kubernetes expects the agents to use their whole grace period, and looks at their namespace again only
                // after minutes, or when it changes. If this change fails, the wait is only longer.
                let change = json!({ "metadata": { "annotations": { UNINSTALLING_LABEL: "true" } } });
                let _ = cluster.objects.patch(&own_namespace(), &change).await;
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Finds what is left after the removal.
async fn find_leftovers(cluster: &KubernetesCluster, uninstall: &UninstallArgs) -> Result<Vec<(String, String)>> {
    let list = async |version: &str, kind: &str, selector: &str| {
        cluster.objects.list(&ObjectKind::new(version, kind), None, selector).await
    };
    let mut objects = list("v1", "Pod", "").await?;
    objects.extend(list("v1", "PersistentVolume", "").await?);
    objects.extend(list("apiextensions.k8s.io/v1", "CustomResourceDefinition", PART_OF_SELECTOR).await?);
    objects.extend(list("v1", "Namespace", &format!("kubernetes.io/metadata.name={SYSTEM_NAMESPACE}")).await?);
    for name in ["isthmus-ca", "isthmus-federation-key", "cacerts"] {
        objects.extend(cluster.objects.find(&Reference::namespaced("v1", "Secret", SYSTEM_NAMESPACE, name)).await?);
    }
    objects.extend(list("v1", "PersistentVolumeClaim", "app.kubernetes.io/name=isthmus").await?);
    Ok(leftovers::describe_leftovers(&objects, uninstall))
}
