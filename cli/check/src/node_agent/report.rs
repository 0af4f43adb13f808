//! Pure: what a node agent answers on its admin port.

use serde_json::Value;

/// The metric that an agent has only while it wants the plugin.
const PLUGIN_METRIC: &str = "isthmus_node_cni_plugin_installed";

/// The answers of one agent.
#[derive(Debug)]
pub struct Report {
    /// The name of its pod.
    pub agent: String,
    /// Its response to `/pods`, or why there is none.
    pub pods: Result<Value, String>,
    /// Whether the CNI plugin is installed. `None` if it is not wanted, or the agent did not say.
    pub has_plugin: Option<bool>,
    /// Why its node refuses the rules of capture, if it does.
    pub preflight_error: Option<String>,
    /// Its response to `/certificates`.
    pub certificates: Option<Value>,
}

/// Reads from an agent's metrics whether the CNI plugin is installed.
pub fn has_plugin(metrics: &str) -> Option<bool> {
    let mut samples = metrics.lines().filter_map(|line| line.strip_prefix(PLUGIN_METRIC));
    let sample = samples.find(|rest| rest.starts_with([' ', '{']))?;
    let value: f64 = sample.split_whitespace().next_back()?.parse().ok()?;
    Some(value > 0.0)
}
