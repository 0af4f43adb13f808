//! The metrics of a node agent.

use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry, core::Collector};

use crate::pods::{Row, State};

/// The metrics. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Metrics {
    pods: IntGaugeVec,
    pub(crate) captures_by_scan: IntCounter,
    pub(crate) captures_by_plugin: IntCounter,
    pub(crate) repairs: IntCounter,
    pub(crate) failures: IntCounter,
    older_connections: IntGauge,
    pub(crate) generations: IntGauge,
    pub(crate) handovers: IntCounter,
    pub(crate) socket_failures: IntCounter,
}

impl Metrics {
    pub(crate) fn new(registry: &Registry) -> prometheus::Result<Self> {
        let pods = Opts::new(
            "isthmus_node_pods",
            "Pods of this node that have a gate or are ambient, by the state of their capture.",
        );
        let captures =
            Opts::new("isthmus_node_captures_total", "Sandboxes that got their rules, by how they were found.");
        let captures = register(registry, IntCounterVec::new(captures, &["found_by"])?)?;
        let counter = |name: &str, help: &str| register(registry, IntCounter::new(name, help)?);
        let gauge = |name: &str, help: &str| register(registry, IntGauge::new(name, help)?);
        let metrics = Self {
            pods: register(registry, IntGaugeVec::new(pods, &["state"])?)?,
            captures_by_scan: captures.with_label_values(&["scan"]),
            captures_by_plugin: captures.with_label_values(&["plugin"]),
            repairs: counter(
                "isthmus_node_repairs_total",
                "Pods whose rules were missing or changed, and were restored.",
            )?,
            failures: counter("isthmus_node_capture_failures_total", "Attempts to check or write rules that failed.")?,
            older_connections: gauge(
                "isthmus_node_older_connections",
                "Connections of ambient pods that predate their capture.",
            )?,
            generations: gauge("isthmus_node_generations", "Generations of the agent that run on this node.")?,
            handovers: counter("isthmus_node_handovers_total", "Pods whose listeners came from another generation.")?,
            socket_failures: counter(
                "isthmus_node_socket_failures_total",
                "Requests of the proxy for sockets that failed.",
            )?,
        };
        metrics.count_pods(&[]);
        Ok(metrics)
    }

    pub(crate) fn count_pods(&self, rows: &[Row]) {
        for state in State::ALL {
            let count = rows.iter().filter(|row| row.state == state).count();
            self.pods.with_label_values(&[state.as_str()]).set(i64::try_from(count).unwrap_or(i64::MAX));
        }
        let older: usize = rows.iter().map(|row| row.older_connections).sum();
        self.older_connections.set(i64::try_from(older).unwrap_or(i64::MAX));
    }
}

/// Registers the gauge that only an agent with the CNI plugin has.
pub(crate) fn plugin_installed(registry: &Registry) -> prometheus::Result<IntGauge> {
    let help = "1 if the CNI configuration of the node has the plugin, else 0.";
    register(registry, IntGauge::new("isthmus_node_cni_plugin_installed", help)?)
}

/// Registers the gauge that only an agent in ambient mode has.
pub(crate) fn proxy_connected(
    registry: &Registry,
    is_connected: impl Fn() -> bool + Send + Sync + 'static,
) -> prometheus::Result<()> {
    let help = "1 while the node proxy of the same pod is connected to the agent, else 0.";
    let value = Box::new(move || f64::from(is_connected()));
    register(registry, prometheus::PullingGauge::new("isthmus_node_proxy_connected", help, value)?).map(drop)
}

fn register<T: Collector + Clone + 'static>(registry: &Registry, metric: T) -> prometheus::Result<T> {
    registry.register(Box::new(metric.clone()))?;
    Ok(metric)
}
