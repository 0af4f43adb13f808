//! Lists the objects that decide on a move. It sends only `list` requests, and reads no Secret.

use anyhow::{Context, Result};
use futures_util::{StreamExt, TryStreamExt, stream};
use isthmus_access::{
    json::{list_at, text_at},
    target::KubernetesTarget,
};
use isthmus_args::ContextArgs;
use isthmus_install::release::FIELD_MANAGER;
use isthmus_kubernetes::kubectl::{dynamic::DynamicClient, kubeconfig, reference::ObjectKind};
use isthmus_output::stderr;
use serde_json::Value;

use super::objects::Objects;

const BUILT_IN_KINDS: [(&str, &str); 16] = [
    ("v1", "Namespace"),
    ("v1", "Pod"),
    ("v1", "Service"),
    ("v1", "ConfigMap"),
    ("v1", "ResourceQuota"),
    ("v1", "LimitRange"),
    ("apps/v1", "Deployment"),
    ("apps/v1", "ReplicaSet"),
    ("apps/v1", "StatefulSet"),
    ("apps/v1", "DaemonSet"),
    ("batch/v1", "Job"),
    ("batch/v1", "CronJob"),
    ("networking.k8s.io/v1", "Ingress"),
    ("networking.k8s.io/v1", "IngressClass"),
    ("networking.k8s.io/v1", "NetworkPolicy"),
    ("admissionregistration.k8s.io/v1", "MutatingWebhookConfiguration"),
];
/// The custom kinds that are read beside those of Istio and of the Gateway API.
const OTHER_CUSTOM_KINDS: [&str; 5] =
    ["ServiceExport", "PrometheusRule", "PodMonitor", "ServiceMonitor", "ScaledObject"];
/// A few requests at a time hide the latency of a distant API server, and do not load it.
const CONCURRENT_REQUESTS: usize = 4;

/// Reads the cluster of each context.
///
/// # Errors
/// Fails if any kind cannot be listed, because a report without it could call a blocked namespace ready.
pub async fn clusters(mut contexts: ContextArgs) -> Result<Vec<Objects>> {
    // A cluster that is given twice would seem to share all its services with another cluster.
    contexts.context.sort();
    contexts.context.dedup();
    // The printed commands name the context, so that they stay right when the current one changes.
    if !contexts.is_given() {
        contexts.context.extend(kubeconfig::current_context());
    }
    let target = KubernetesTarget::new(contexts);
    let mut clusters = vec![];
    for context in target.contexts() {
        let name = context.as_deref().unwrap_or("the current context");
        stderr::write_line(format!("reading the objects of {name}"));
        let client = DynamicClient::new(target.client(context).await?, FIELD_MANAGER);
        let objects = list_all(&client).await.with_context(|| format!("in {name}"))?;
        clusters.push(Objects::new(context.clone(), objects));
    }
    Ok(clusters)
}

/// Lists the objects of one cluster.
///
/// # Errors
/// Fails if any kind cannot be listed.
pub async fn list_all(client: &DynamicClient) -> Result<Vec<Value>> {
    let definitions = ObjectKind::new("apiextensions.k8s.io/v1", "CustomResourceDefinition");
    let definitions = client.list(&definitions, None, "").await?;
    let built_in = BUILT_IN_KINDS.iter().map(|(version, kind)| ObjectKind::new(version, kind));
    let kinds: Vec<_> = built_in.chain(definitions.iter().filter_map(custom_kind)).collect();
    let requests = stream::iter(&kinds).map(|kind| client.list(kind, None, ""));
    Ok(requests.buffered(CONCURRENT_REQUESTS).try_concat().await?)
}

/// Returns the kind of a CustomResourceDefinition in one of its served versions, if that kind decides on a move.
fn custom_kind(definition: &Value) -> Option<ObjectKind> {
    let group = text_at(definition, "/spec/group");
    let kind = text_at(definition, "/spec/names/kind");
    // An IstioOperator says what was asked for, and Istio's ConfigMap says what is in force.
    let is_of_istio = group.ends_with(".istio.io") && kind != "IstioOperator";
    if !is_of_istio && !group.starts_with("gateway.networking.") && !OTHER_CUSTOM_KINDS.contains(&kind) {
        return None;
    }
    let is_set = |version: &Value, field: &str| version.get(field) == Some(&Value::Bool(true));
    let served = list_at(definition, "/spec/versions").iter().filter(|version| is_set(version, "served"));
    let version = served.max_by_key(|version| is_set(version, "storage"))?;
    Some(ObjectKind::new(&format!("{group}/{}", text_at(version, "/name")), kind))
}
