//! Reads and applies the objects of an installation.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, bail};
use isthmus_access::{json::has_condition, target::MeshTarget};
use isthmus_kubernetes::{
    Client,
    kubectl::{
        dynamic::{ApplyResult, DynamicClient, ObjectError},
        reference::{ObjectKind, Reference},
    },
};
use isthmus_mesh::name::SYSTEM_NAMESPACE;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use super::{
    crds, istio_namespace,
    manifests::{CRD_KIND, Manifest},
    obstacles::Obstacles,
    progress::Progress,
    release::{self, FIELD_MANAGER, Installation},
};
use crate::{
    ownership::{is_created_by_mesh, managed_by},
    rollout::{self, SystemObjects, node_agent},
};

const NOT_KUBERNETES: &str = "this command needs a Kubernetes cluster; select one with --context or --kubeconfig";
/// The interval between queries while waiting.
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long to wait until the API server serves a new CRD. It takes less than a second, unless the CRD conflicts with
/// another one.
const CRD_TIMEOUT: Duration = Duration::from_secs(60);
/// Selects all objects of an installation.
pub const PART_OF_SELECTOR: &str = "app.kubernetes.io/part-of=isthmus";

/// The kinds of objects that any release has installed, except CRDs. The flag is true if they are in `isthmus-system`,
/// false if they are cluster-scoped.
const MANAGED_KINDS: [(&str, &str, bool); 18] = [
    ("admissionregistration.k8s.io/v1", "MutatingWebhookConfiguration", false),
    ("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", false),
    ("admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicyBinding", false),
    ("admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicy", false),
    ("apps/v1", "Deployment", true),
    ("apps/v1", "StatefulSet", true),
    ("apps/v1", "DaemonSet", true),
    ("v1", "ResourceQuota", true),
    ("scheduling.k8s.io/v1", "PriorityClass", false),
    ("policy/v1", "PodDisruptionBudget", true),
    ("networking.k8s.io/v1", "NetworkPolicy", true),
    ("v1", "Service", true),
    ("rbac.authorization.k8s.io/v1", "RoleBinding", true),
    ("rbac.authorization.k8s.io/v1", "Role", true),
    ("rbac.authorization.k8s.io/v1", "ClusterRoleBinding", false),
    ("rbac.authorization.k8s.io/v1", "ClusterRole", false),
    ("v1", "ServiceAccount", true),
    ("v1", "ConfigMap", true),
];

/// A Kubernetes cluster in which the mesh is installed, upgraded or removed.
pub struct KubernetesCluster {
    /// The client for its objects.
    pub objects: DynamicClient,
    /// The client for the ports of its pods.
    pub client: Client,
}

impl KubernetesCluster {
    /// Returns the cluster of a client.
    pub fn new(client: Client) -> Self {
        Self { objects: DynamicClient::new(client.clone(), FIELD_MANAGER), client }
    }

    /// Connects to the selected cluster.
    ///
    /// # Errors
    /// If the target is not a Kubernetes cluster, or several are selected.
    pub async fn connect(target: &MeshTarget) -> Result<Self> {
        let MeshTarget::Kubernetes(kubernetes) = target else { bail!(NOT_KUBERNETES) };
        Ok(Self::new(kubernetes.single_client().await?))
    }

    /// Connects to each of the selected clusters, and returns it with its context. `None` is the current context.
    ///
    /// # Errors
    /// If the target is not on Kubernetes, or a context cannot be used.
    pub async fn connect_all(target: &MeshTarget) -> Result<Vec<(Option<&str>, Self)>> {
        let MeshTarget::Kubernetes(kubernetes) = target else { bail!(NOT_KUBERNETES) };
        let mut clusters = vec![];
        for context in kubernetes.contexts() {
            clusters.push((context.as_deref(), Self::new(kubernetes.client(context).await?)));
        }
        Ok(clusters)
    }

    /// Returns what is installed in the cluster.
    ///
    /// # Errors
    /// If the API server does not answer, or the record of the installation is invalid.
    pub async fn installed(&self) -> Result<Installation> {
        Installation::from_config_map(self.objects.find(&release::config_map()).await?.as_ref())
    }

    pub(crate) async fn namespace(&self) -> Result<Option<Value>> {
        Ok(self.objects.find(&Reference::cluster_scoped("v1", "Namespace", SYSTEM_NAMESPACE)).await?)
    }

    /// Returns true if the namespace does not exist, or was created by `isthmus install`.
    pub async fn owns_namespace(&self) -> Result<bool> {
        let found = self.namespace().await?;
        Ok(found.is_none_or(|found| managed_by(&found) == FIELD_MANAGER))
    }

    /// Applies objects in their order. After each CRD it waits until the API server serves it. CRDs that others have
    /// installed, or that are newer, are left alone. An obstacle is removed just before its object is applied.
    pub(super) async fn apply(
        &self,
        objects: &[Manifest],
        obstacles: &Obstacles,
        progress: &Progress,
        dry_run: bool,
    ) -> Result<()> {
        // A dry run does not create the namespace, and the API server rejects objects in a missing one.
        let mut missing_namespaces = vec![];
        for Manifest { reference, document } in objects {
            let is_missing = reference.namespace.as_ref().is_some_and(|name| missing_namespaces.contains(&name));
            let existing = if is_missing { None } else { self.objects.find(reference).await? };
            if dry_run && reference.kind.kind == "Namespace" && existing.is_none() {
                missing_namespaces.push(&reference.name);
            }
            let is_crd = reference.kind.kind == CRD_KIND;
            if is_crd && let Some(reason) = existing.as_ref().and_then(|crd| crds::reason_to_keep(crd, document)) {
                progress.step("left alone", format_args!("{reference}: {reason}"));
                continue;
            }
            if let Some(obstacle) = obstacles.get(reference) {
                // In a dry run the obstacle stays, so the API server would refuse the object.
                if !dry_run {
                    obstacle.remove(&self.objects, reference, document, progress).await?;
                    self.objects.apply(reference, &claim(document, existing.as_ref()), false).await?;
                }
                progress.step(obstacle.outcome(), reference);
                continue;
            }
            let change = if is_missing {
                ApplyResult::Created
            } else {
                self.objects.apply(reference, &claim(document, existing.as_ref()), dry_run).await?
            };
            if !dry_run && is_crd {
                self.wait_until_established(reference).await?;
            }
            progress.step(change_name(change), reference);
        }
        Ok(())
    }

    /// Waits until the API server serves the kind of a CRD.
    async fn wait_until_established(&self, crd: &Reference) -> Result<()> {
        let established = async {
            loop {
                let found = self.objects.find(crd).await?;
                if found.as_ref().is_some_and(|found| has_condition(found, "Established")) {
                    return Ok(());
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        let timed_out = || format!("the API server does not serve {crd}; see `kubectl describe crd {}`", crd.name);
        timeout(CRD_TIMEOUT, established).await.with_context(timed_out)?
    }

    /// Returns the installed objects that match a label selector, except CRDs.
    pub async fn list_labelled(&self, selector: &str) -> Result<Vec<(Reference, Value)>> {
        let mut objects = vec![];
        for (version, kind, is_namespaced) in MANAGED_KINDS {
            // Control may have RoleBindings in any namespace, and a Role in that of CoreDNS.
            let namespace = (is_namespaced && !["Role", "RoleBinding"].contains(&kind)).then_some(SYSTEM_NAMESPACE);
            let kind = ObjectKind::new(version, kind);
            let mut found = match self.objects.list(&kind, namespace, selector).await {
                // Only the node agent has this kind, so other installations need no permission for it.
                Err(ObjectError { code: Some(403), .. }) if kind.kind == "PriorityClass" => continue,
                found => found?,
            };
            found.extend(istio_namespace::list(&self.objects, &kind, selector).await?);
            objects.extend(found.into_iter().filter_map(|object| Some((Reference::from_document(&object)?, object))));
        }
        Ok(objects)
    }

    /// Deletes objects that the previous release had and this one does not have. CRDs stay, because deleting one also
    /// deletes its objects.
    pub async fn prune(&self, objects: &[Manifest], progress: &Progress, dry_run: bool) -> Result<()> {
        let selector = format!("{PART_OF_SELECTOR},app.kubernetes.io/managed-by={FIELD_MANAGER}");
        for (found, _) in self.list_labelled(&selector).await? {
            if !objects.iter().any(|object| object.reference == found) {
                self.objects.delete(&found, dry_run).await?;
                progress.step("deleted", format_args!("{found}, which this release no longer needs"));
            }
        }
        Ok(())
    }

    /// Returns the mesh's own workloads with their pods and volume claims.
    pub async fn system_objects(&self) -> Result<SystemObjects> {
        let list = |version: &'static str, kind: &'static str| async move {
            let kind = ObjectKind::new(version, kind);
            let selector = "app.kubernetes.io/name=isthmus";
            let mut found = self.objects.list(&kind, Some(SYSTEM_NAMESPACE), selector).await?;
            found.extend(istio_namespace::list(&self.objects, &kind, selector).await?);
            Ok::<_, ObjectError>(found)
        };
        let mut workloads = list("apps/v1", "Deployment").await?;
        workloads.extend(list("apps/v1", "StatefulSet").await?);
        let pods = list("v1", "Pod").await?;
        let claims = list("v1", "PersistentVolumeClaim").await?;
        let has_agents = pods.iter().any(node_agent::is_agent);
        match list("apps/v1", "DaemonSet").await {
            // Most installations have no node agent, so their users need no permission for DaemonSets.
            Err(ObjectError { code: Some(403), .. }) if !has_agents => {}
            daemon_sets => workloads.extend(daemon_sets?),
        }
        let unready_nodes = if has_agents { self.unready_nodes().await? } else { BTreeSet::new() };
        Ok(SystemObjects { workloads, pods, claims, unready_nodes })
    }

    /// Returns the names of the nodes that are not ready.
    pub async fn unready_nodes(&self) -> Result<BTreeSet<String>> {
        match self.objects.list(&ObjectKind::new("v1", "Node"), None, "").await {
            // An installation needs no permission to list nodes. Without it, the agents of all nodes are waited for.
            Err(ObjectError { code: Some(403), .. }) => Ok(BTreeSet::new()),
            nodes => Ok(node_agent::unready_nodes(&nodes?)),
        }
    }

    /// Waits until all workloads are ready.
    ///
    /// # Errors
    /// After the timeout, with what is missing.
    pub async fn wait_until_ready(&self, progress: &mut Progress, timeout: Duration) -> Result<()> {
        let deadline = Instant::now() + timeout;
        loop {
            let system = self.system_objects().await?;
            let missing: Vec<_> =
                system.workloads.iter().filter_map(|workload| rollout::describe_unready(workload, &system)).collect();
            if missing.is_empty() {
                for workload in &system.workloads {
                    let name = rollout::kind_and_name(workload);
                    progress.step("runs", &name);
                    if let Some(caveat) = rollout::caveat(workload, &system) {
                        progress.step("note", format_args!("{name}: {caveat}"));
                    }
                }
                if system.pods.iter().any(node_agent::is_retiring) {
                    progress.step(
                        "note",
                        "replaced node proxies end with their last connection; see `isthmus node status`",
                    );
                }
                return Ok(());
            }
            let blocker = rollout::missing_storage(&system);
            if Instant::now() > deadline {
                bail!(
                    "after {} s: {}; the rollout continues, `isthmus check` shows its problems",
                    timeout.as_secs(),
                    blocker.unwrap_or_else(|| missing.join("; "))
                );
            }
            match blocker {
                // The gateways wait for the member too. Their lines would bury the one on which the user has to act.
                Some(cause) => progress.report_new("blocked", vec![cause]),
                None => progress.report_new("waiting", missing),
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn change_name(change: ApplyResult) -> &'static str {
    match change {
        ApplyResult::Created => "created",
        ApplyResult::Configured => "configured",
        ApplyResult::Unchanged => "unchanged",
    }
}

/// Returns the document to apply. An object that others created does not get the label with which an uninstall would
/// delete it.
fn claim(document: &Value, existing: Option<&Value>) -> Value {
    let mut document = document.clone();
    if existing.is_some_and(|existing| !is_created_by_mesh(existing))
        && let Some(labels) = document.pointer_mut("/metadata/labels").and_then(Value::as_object_mut)
    {
        labels.remove("app.kubernetes.io/managed-by");
    }
    document
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifests;

    #[test]
    fn an_object_that_others_created_is_not_labelled_as_the_meshs() {
        let object = |managed_by: &str| serde_json::json!({ "kind": "ServiceAccount", "metadata": { "labels": { "app.kubernetes.io/managed-by": managed_by } } });
        let new = object(FIELD_MANAGER);
        assert_eq!(claim(&new, None), new);
        assert_eq!(claim(&new, Some(&object(FIELD_MANAGER))), new);
        assert_eq!(managed_by(&claim(&new, Some(&object("terraform")))), "");
    }

    #[test]
    fn every_installed_kind_is_managed() {
        for object in [manifests::all().unwrap(), manifests::added_by("node").unwrap()].concat() {
            let Reference { kind, namespace, .. } = &object.reference;
            let entry = (kind.api_version.as_str(), kind.kind.as_str(), namespace.is_some());
            let is_managed = MANAGED_KINDS.contains(&entry)
                || ["Namespace", "CustomResourceDefinition"].contains(&kind.kind.as_str());
            assert!(is_managed, "{}: uninstall would leave it", object.reference);
        }
    }
}
