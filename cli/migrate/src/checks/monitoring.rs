//! Finds the dashboards, rules and scrapes that rely on Envoy's metrics or on the name of Istio's container.

use std::sync::LazyLock;

use isthmus_config::analysis::Level;
use isthmus_inject::names::ISTIO_PROXY_CONTAINER;
use regex::Regex;
use serde_json::Value;

use crate::{
    finding::Finding,
    mesh::Mesh,
    objects::{kind_of, name_of, strings},
};

const KINDS: [&str; 5] = ["ConfigMap", "PrometheusRule", "PodMonitor", "ServiceMonitor", "ScaledObject"];

#[expect(clippy::expect_used, reason = "the expression is a constant, which the tests use")]
static ENVOY_METRIC: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"envoy_(?:cluster|server|listener|http)_[a-z0-9_]+").expect("it is valid"));

pub fn findings(mesh: &Mesh<'_>) -> Vec<Finding> {
    let mut findings = vec![];
    for object in KINDS.into_iter().flat_map(|kind| mesh.objects.of_kind(kind)).filter(|it| !is_injector(it)) {
        let texts: Vec<_> =
            ["spec", "data"].into_iter().filter_map(|field| object.get(field)).flat_map(strings).collect();
        // What watches the mesh usually runs outside it, and watches all namespaces.
        let finding = |reason: String| Finding::new(Level::Warning, "Monitoring", object, reason).in_all_namespaces();
        if let Some(metric) = texts.iter().find_map(|text| ENVOY_METRIC.find(text)) {
            let reason = format!("it reads {}, and proxies of Isthmus have no envoy_* metrics", metric.as_str());
            findings.push(finding(reason).remedy("use the istio_* metrics, which stay, or those named isthmus_*"));
        }
        if mesh.injection.proxy.istio_names != Some(true)
            && texts.iter().any(|text| text.contains(ISTIO_PROXY_CONTAINER))
        {
            let reason = format!("it names the container {ISTIO_PROXY_CONTAINER}, and moved pods have isthmus-proxy");
            findings.push(finding(reason).remedy("make it match both names"));
        }
    }
    findings
}

/// The templates of Istio's injector name the container, and go away with Istio.
fn is_injector(object: &Value) -> bool {
    kind_of(object) == "ConfigMap" && name_of(object).starts_with("istio-sidecar-injector")
}
