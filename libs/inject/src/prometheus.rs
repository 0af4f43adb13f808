//! Points a pod's `prometheus.io/*` annotations at the sidecar, which then scrapes what they named before. The rules are
//! those of Istio's metrics merging.

use std::{collections::BTreeMap, num::NonZeroU16};

use isthmus_mesh::ports;
use serde_json::{Map, Value};

use crate::{
    annotation::Annotations,
    pod::{Pod, name},
};

const SCRAPE: &str = "prometheus.io/scrape";
const PORT: &str = "prometheus.io/port";
const PATH: &str = "prometheus.io/path";
const SCHEME: &str = "prometheus.io/scheme";
/// Istio's port for an application whose annotations name none.
const DEFAULT_PORT: u16 = 80;

/// The change of a pod's annotations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Merge {
    /// The annotations that are replaced.
    pub originals: BTreeMap<String, String>,
    /// The port of the application's metrics. `None`: it has none.
    pub port: Option<u16>,
    /// Their path, if the pod names one.
    pub path: Option<String>,
}

impl Merge {
    /// Returns the change, or `None` if the annotations stay as they are.
    pub(crate) fn from_pod(pod: Pod<'_>, annotations: &mut Annotations<'_>) -> Option<Self> {
        let all = pod.annotations();
        let value = |name| all.iter().find(|(key, _)| is_spelling(key, name)).map(|(_, value)| value.trim());
        let value = |name| value(name).filter(|value| !value.is_empty());
        if value(SCRAPE).is_some_and(|value| ["false", "f", "0"].iter().any(|no| value.eq_ignore_ascii_case(no))) {
            return None;
        }
        let problem = match value(PORT).map_or(Some(DEFAULT_PORT), |text| port_number(pod, text)) {
            Some(ports::METRICS) => return None,
            None => format!("{PORT} is neither a port number nor the name of a container's port"),
            Some(port) if ports::SIDECAR.contains(&port) => format!("{PORT} is a port of the sidecar"),
            Some(_) if value(SCHEME).is_some_and(|scheme| scheme != "http") => format!("{SCHEME} is not http"),
            Some(port) => {
                let replaced = all.iter().filter(|(key, _)| is_replaced(key));
                let originals: BTreeMap<_, _> = replaced.map(|(key, value)| ((*key).into(), (*value).into())).collect();
                let port = (!originals.is_empty()).then_some(port);
                return Some(Self { originals, port, path: value(PATH).map(str::to_owned) });
            }
        };
        annotations.warnings.push(format!("annotation {problem}, so the sidecar's metrics are not scraped"));
        None
    }
}

/// Points the annotations at the sidecar.
pub(crate) fn redirect(annotations: &mut Map<String, Value>) {
    annotations.retain(|key, _| !is_replaced(key));
    annotations.extend(sidecar_annotations().map(|(key, value)| (key.to_owned(), value)));
}

/// Reverses [`redirect`]. An annotation that was edited since keeps its new value.
pub(crate) fn restore(annotations: &mut Map<String, Value>, originals: &BTreeMap<String, String>) {
    let added = sidecar_annotations();
    annotations.retain(|key, value| !added.iter().any(|(name, added)| name == key && added == value));
    // Anyone can write the status annotation, and it must not add anything else.
    for (key, value) in originals.iter().filter(|(key, _)| is_replaced(key)) {
        annotations.entry(key).or_insert_with(|| value.as_str().into());
    }
}

fn sidecar_annotations() -> [(&'static str, Value); 3] {
    [(SCRAPE, "true".into()), (PORT, ports::METRICS.to_string().into()), (PATH, "/stats/prometheus".into())]
}

fn is_replaced(key: &str) -> bool {
    [SCRAPE, PORT, PATH].iter().any(|name| is_spelling(key, name))
}

/// Prometheus reads all punctuation in a name as `_`, so `prometheus.io.port` is the same annotation.
fn is_spelling(key: &str, name: &str) -> bool {
    let is_punctuation = |character: char| !character.is_ascii_alphanumeric();
    key.split(is_punctuation).eq(name.split(is_punctuation))
}

fn port_number(pod: Pod<'_>, text: &str) -> Option<u16> {
    text.parse().ok().map(NonZeroU16::get).or_else(|| {
        let mut ports = pod.containers().filter_map(|container| container.get("ports")?.as_array()).flatten();
        ports.find(|port| name(port) == text)?.get("containerPort")?.as_u64()?.try_into().ok()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{Injected, Values, inject, remove};

    fn injected(annotations: &Value) -> Injected {
        let container = json!({ "name": "app", "ports": [{ "name": "stats", "containerPort": 9102 }] });
        let pod = json!({ "metadata": { "annotations": annotations }, "spec": { "containers": [container] } });
        let values = Values::new("mesh.example".parse().unwrap(), "us-east".parse().unwrap());
        let injected = inject(&pod, &values).unwrap();
        assert_eq!(remove(&injected.pod).unwrap(), pod);
        assert_eq!(inject(&injected.pod, &values).unwrap().pod, injected.pod);
        injected
    }

    #[test]
    fn prometheus_scrapes_the_sidecar_and_the_sidecar_the_application() {
        for (annotations, target) in [
            (json!({}), vec![]),
            (json!({ SCRAPE: "true" }), vec!["80"]),
            (json!({ PORT: "stats" }), vec!["9102"]),
            (json!({ SCRAPE: "true", "prometheus.io.port": "9080", PATH: "/m" }), vec!["9080", "/m"]),
        ] {
            let pod = injected(&annotations).pod;
            let mut all = Pod(&pod).annotations();
            all.retain(|key, _| key.starts_with("prometheus"));
            assert_eq!(all, [(SCRAPE, "true"), (PORT, "15020"), (PATH, "/stats/prometheus")].into());
            let variables = pod["spec"]["initContainers"][1]["env"].as_array().unwrap().iter();
            let variables = variables.filter(|variable| name(variable).contains("APPLICATION_METRICS"));
            assert_eq!(variables.map(|variable| variable["value"].clone()).collect::<Vec<_>>(), target);
        }
    }

    #[test]
    fn annotations_stay_if_the_pod_opts_out_and_with_a_warning_if_merging_cannot_work() {
        for (key, value, warnings) in [
            (SCRAPE, "False", 0),
            ("prometheus.istio.io/merge-metrics", "false", 0),
            (PORT, "15020", 0),
            (PORT, "15000", 1),
            (PORT, "80,81", 1),
            (SCHEME, "https", 1),
        ] {
            let injected = injected(&json!({ key: value }));
            let pod = Pod(&injected.pod);
            assert_eq!((pod.annotation(key), pod.annotation(PATH)), (Some(value), None));
            assert_eq!(injected.warnings.len(), warnings, "{key}: {value}");
        }
    }
}
