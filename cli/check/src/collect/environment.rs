//! Collects what surrounds the pods of the mesh, with one request for each kind, and creates the test pods.

use anyhow::Result;
use isthmus_access::injection::injection_values;
use isthmus_inject::Values;
use isthmus_kubernetes::kubectl::reference::Reference;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use serde_json::Value;

use super::{Collector, mcs_version};
use crate::{
    admission::Admission,
    environment::Environment,
    objects::{name_of, read_all},
    platform,
    prerequisites::Prerequisites,
    scope::{self, Injector},
    test_pod,
};

/// Collects the environment. `config_map` is that of the installation.
///
/// # Errors
/// Only if the names that stand in before the installation are invalid.
pub(super) async fn collect(
    collector: &mut Collector<'_>,
    prerequisites: &Prerequisites,
    config_map: Option<&Value>,
) -> Result<Environment> {
    // Invalid settings are a finding of the injection's own check.
    let values = match config_map.and_then(|config_map| injection_values(config_map).ok()) {
        Some(values) => values,
        None => Values::new("mesh.local".parse()?, "cluster".parse()?),
    };
    let mut webhooks = prerequisites.webhooks.iter().flatten();
    let webhooks = webhooks.find(|webhook| name_of(webhook) == "isthmus-injection").cloned();
    let pods = prerequisites.pods.as_deref().unwrap_or_default();
    let cilium = Reference::namespaced("v1", "ConfigMap", platform::cilium_namespace(pods), "cilium-config");
    let cilium = collector.objects.find(&cilium).await;
    let mut environment = Environment {
        injector: Injector { values, webhooks },
        cilium: collector.ok_or_record("Cilium", cilium.map_err(Into::into)).flatten(),
        namespaces: collector.list("v1", "Namespace", None, "").await.unwrap_or_default(),
        admission: Admission {
            quotas: collector.list("v1", "ResourceQuota", None, "").await,
            limit_ranges: collector.list("v1", "LimitRange", None, "").await,
            ..Admission::default()
        },
        network_policies: collector.list("networking.k8s.io/v1", "NetworkPolicy", None, "").await.unwrap_or_default(),
        other_policies: vec![],
        exports: vec![],
    };
    let crds: Vec<CustomResourceDefinition> = read_all(prerequisites.crds.iter().flatten());
    // Without its CRD a kind has no objects, but a user with few permissions would be told that it cannot be read.
    let is_defined = |version: &str, kind: &str| {
        let group = version.split('/').next().unwrap_or_default();
        crds.iter().any(|crd| crd.spec.group == group && crd.spec.names.kind == kind)
    };
    for (version, kind) in platform::OTHER_POLICY_KINDS {
        if is_defined(version, kind) {
            environment.other_policies.extend(collector.list(version, kind, None, "").await.unwrap_or_default());
        }
    }
    if let Some(version) = mcs_version(prerequisites, "serviceexports") {
        environment.exports = collector.list(&version, "ServiceExport", None, "").await.unwrap_or_default();
    }
    if environment.injector.webhooks.is_some() {
        environment.admission.tests = test_pod::run(collector.objects, &test_pods(&environment, pods)).await;
    }
    Ok(environment)
}

/// Returns a pod for each namespace with sidecars. If there is none, one pod elsewhere still tests the webhook.
fn test_pods(environment: &Environment, pods: &[Value]) -> Vec<Value> {
    let Environment { injector, admission, .. } = environment;
    let limit_ranges = scope::by_namespace(admission.limit_ranges.iter().flatten());
    let manifest = |namespace: &scope::ScopedNamespace<'_>| {
        let labels = injector.labels_for_sidecar(namespace.object)?;
        Some(test_pod::manifest(namespace.name, &labels, limit_ranges.get(namespace.name).map_or(&[], Vec::as_slice)))
    };
    let mut namespaces = scope::namespaces(injector, &environment.namespaces, pods);
    let meshed: Vec<_> = namespaces.iter().filter(|namespace| namespace.is_meshed()).filter_map(manifest).collect();
    if !meshed.is_empty() {
        return meshed;
    }
    namespaces.sort_by_key(|namespace| namespace.name != "default");
    namespaces.iter().find_map(manifest).into_iter().collect()
}
