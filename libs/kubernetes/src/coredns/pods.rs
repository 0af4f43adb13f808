//! What the pods of CoreDNS show: their version, their addresses, and whether they start.

use std::{collections::BTreeSet, net::IpAddr};

use serde_json::Value;

use super::name_of;

/// The first version that knows the options for expired answers, as major and minor number.
const STALE_OPTIONS_SINCE: (u32, u32) = (1, 10);
/// The exit code of a CoreDNS that refuses its configuration.
const REFUSAL_EXIT_CODE: i64 = 1;

/// The pods of CoreDNS.
#[derive(Debug, Default)]
pub struct Pods(Vec<Value>);

impl Pods {
    /// Selects them in their namespace, in the usual distributions and in the chart of CoreDNS.
    pub const SELECTOR: &str = "k8s-app in (kube-dns,coredns)";

    /// Takes the pods that [`Self::SELECTOR`] has found, without those that have ended for good.
    #[must_use]
    pub fn new(mut pods: Vec<Value>) -> Self {
        pods.retain(|pod| {
            !matches!(pod.pointer("/status/phase").and_then(Value::as_str), Some("Failed" | "Succeeded"))
        });
        Self(pods)
    }

    /// Returns whether all run CoreDNS 1.10 or later. `None`: the tags of their images do not tell.
    #[must_use]
    pub fn know_stale_options(&self) -> Option<bool> {
        // A pod without a version sorts first.
        let oldest = self.0.iter().map(version).min()??;
        Some(oldest >= STALE_OPTIONS_SINCE)
    }

    /// Returns the name of a pod that has exited with an error, and is not ready again.
    #[must_use]
    pub fn crashing(&self) -> Option<&str> {
        let has_crashed = |status: &Value| {
            let exit_code = |state| status.get(state)?.pointer("/terminated/exitCode")?.as_i64();
            !is_ready(status) && exit_code("state").or_else(|| exit_code("lastState")) == Some(REFUSAL_EXIT_CODE)
        };
        self.0.iter().find(|pod| container(pod, "/status/containerStatuses").is_some_and(has_crashed)).map(name_of)
    }

    pub(super) fn images(&self) -> BTreeSet<&str> {
        self.0.iter().filter_map(image).collect()
    }

    /// Returns true if all pods have the same image and are ready, as after a rollout.
    pub(super) fn are_settled(&self) -> bool {
        let has_started = |pod: &Value| container(pod, "/status/containerStatuses").is_some_and(is_ready);
        self.images().len() == 1 && self.0.iter().all(has_started)
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.0.iter().filter_map(|pod| pod.pointer("/status/podIP")?.as_str()?.parse().ok())
    }
}

/// Returns the entry of CoreDNS in a pod's list of containers or of their statuses.
fn container<'a>(pod: &'a Value, list: &str) -> Option<&'a Value> {
    pod.pointer(list)?.as_array()?.iter().find(|entry| entry.get("name").is_some_and(|name| name == "coredns"))
}

fn is_ready(status: &Value) -> bool {
    status.get("ready") == Some(&Value::Bool(true))
}

fn image(pod: &Value) -> Option<&str> {
    container(pod, "/spec/containers")?.get("image")?.as_str()
}

/// Reads a tag such as `v1.11.1-eksbuild.4`.
fn version(pod: &Value) -> Option<(u32, u32)> {
    let (_, tag) = image(pod)?.split('@').next()?.rsplit_once(':')?;
    let mut numbers = tag.trim_start_matches('v').split(['.', '-']).map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}
