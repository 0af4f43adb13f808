//! Removes the mesh's block for `clusterset.local` from the configuration of CoreDNS, for an uninstall, an upgrade and the
//! hooks of the Helm chart. Control would put the block back, so it has to have lost its permission or ended before.

use anyhow::{Context, Result};
use isthmus_access::json::text_at;
use isthmus_kubernetes::{
    ApiServerConfig,
    coredns::{self, CorednsConfig, ZONE},
    kubectl::{
        dynamic::{DynamicClient, ObjectError},
        reference::Reference,
    },
};
use isthmus_output::stdout;
use serde_json::Value;

/// The RoleBinding that lets control write the ConfigMap, in the namespace of CoreDNS.
const ROLE_BINDING: &str = "isthmus-control-coredns";

/// Returns where control keeps the block, according to the ConfigMap `isthmus`.
pub fn configured(config_map: &Value) -> Option<CorednsConfig> {
    let control: Value = serde_saphyr::from_str(text_at(config_map, "/data/control.yaml")).ok()?;
    serde_json::from_value(control.pointer("/kubernetes/coredns")?.clone()).ok()
}

/// Returns how a step names the block in a ConfigMap.
pub fn describe(config_map: &Reference) -> String {
    format!("the block for {ZONE} in {config_map}")
}

/// Takes control's permission away, and then removes the block. Returns false if there is no block.
///
/// # Errors
/// If a request fails.
pub async fn revoke_and_remove(objects: &DynamicClient, config: &CorednsConfig, dry_run: bool) -> Result<bool> {
    let binding = Reference::namespaced("rbac.authorization.k8s.io/v1", "RoleBinding", &config.namespace, ROLE_BINDING);
    objects.delete(&binding, dry_run).await?;
    Ok(coredns::remove(objects, &config.reference(), dry_run).await?)
}

/// Removes the block from the configured ConfigMap and from the usual ones, and returns those that had it. The usual ones
/// count too, because the configuration is gone after `kubectl delete -k` or `helm uninstall --no-hooks`.
///
/// # Errors
/// If a request fails.
pub async fn remove_all(
    objects: &DynamicClient,
    configured: Option<&CorednsConfig>,
    dry_run: bool,
) -> Result<Vec<Reference>> {
    let known = configured.map(CorednsConfig::reference);
    let mut candidates = CorednsConfig::default().config_maps();
    candidates.extend(known.clone());
    let mut removed = vec![];
    for config_map in candidates {
        match coredns::remove(objects, &config_map, dry_run).await {
            Ok(true) => removed.push(config_map),
            Ok(false) => {}
            // Most installations have nothing there, so their users need no permission to look.
            Err(ObjectError { code: Some(403), operation: "read", .. }) if known.as_ref() != Some(&config_map) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(removed)
}

/// Runs `isthmus remove-dns-zone`, with the service account of its pod.
///
/// # Errors
/// Outside of a pod, or if a request fails.
pub async fn run_in_pod(namespace: &str, name: &str) -> Result<()> {
    let client = ApiServerConfig::default().client().await;
    let client = client.context("this command is for the hooks of the Helm chart; use `isthmus uninstall`")?;
    let config_map = Reference::namespaced("v1", "ConfigMap", namespace, name);
    if coredns::remove(&DynamicClient::new(client, "isthmus"), &config_map, false).await? {
        stdout::write_line(format_args!("deleted {}", describe(&config_map)));
    } else {
        stdout::write_line(format_args!("{config_map} has no block of the mesh"));
    }
    Ok(())
}
