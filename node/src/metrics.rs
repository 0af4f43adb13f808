//! The metrics of a node agent.

pub mod catalog;

use prometheus::{IntCounter, IntGauge, IntGaugeVec, PullingGauge, Registry};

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
        let captures = catalog::CAPTURES.register(registry)?;
        let metrics = Self {
            pods: catalog::PODS.register(registry)?,
            captures_by_scan: captures.with_label_values(&["scan"]),
            captures_by_plugin: captures.with_label_values(&["plugin"]),
            repairs: catalog::REPAIRS.register(registry)?,
            failures: catalog::CAPTURE_FAILURES.register(registry)?,
            older_connections: catalog::OLDER_CONNECTIONS.register(registry)?,
            generations: catalog::GENERATIONS.register(registry)?,
            handovers: catalog::HANDOVERS.register(registry)?,
            socket_failures: catalog::SOCKET_FAILURES.register(registry)?,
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
    catalog::CNI_PLUGIN_INSTALLED.register(registry)
}

/// Registers the gauge that only an agent in ambient mode has.
#[allow(clippy::disallowed_methods, reason = "the name comes from the catalog")]
pub(crate) fn proxy_connected(
    registry: &Registry,
    is_connected: impl Fn() -> bool + Send + Sync + 'static,
) -> prometheus::Result<()> {
    let gauge = catalog::PROXY_CONNECTED.description;
    let value = Box::new(move || f64::from(is_connected()));
    registry.register(Box::new(PullingGauge::new(gauge.name, gauge.help, value)?))
}
