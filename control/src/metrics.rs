//! Metrics of control. Label values are from fixed sets and never contain names from outside.

use prometheus::{Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, Opts, Registry};

/// Handles of the metrics `isthmus_control_*`.
#[derive(Clone, Debug)]
pub struct Metrics {
    /// Duration of a compilation, in seconds.
    pub compile_seconds: Histogram,
    /// Resources in the current snapshot.
    pub resources: IntGauge,
    /// Resources that got a new version.
    pub resource_changes: IntCounter,
    /// Open feed streams.
    pub clients: IntGauge,
    /// Resources that proxies and gateways rejected.
    pub nacks: IntCounter,
    /// Rejected registrations.
    pub registrations_refused: IntCounter,
    /// Current errors in files and objects.
    pub diagnostics: IntGauge,
    /// Responses of the local member to published statements, by outcome: taken, refused, higher-epoch.
    pub statements_published: IntCounterVec,
    /// Statements of other clusters, by outcome: applied, old, forged, malformed, too-many, and also invalid-extension.
    pub statements_received: IntCounterVec,
    /// Received heartbeats, by the path that they took: member, tunnel.
    pub heartbeats_received: IntCounterVec,
    /// Changes of the health of other clusters, by the new health.
    pub health_transitions: IntCounterVec,
    /// 1 while the publish stream to the local member is open.
    pub member_up: IntGauge,
}

impl Metrics {
    /// Creates and registers the metrics.
    ///
    /// # Errors
    /// Fails if a metric of the same name is registered already.
    pub fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let compile = HistogramOpts::new("isthmus_control_compile_seconds", "Time of one compilation of the model")
            .buckets(vec![0.0001, 0.0005, 0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0, 5.0]);
        let metrics = Self {
            compile_seconds: Histogram::with_opts(compile)?,
            resources: gauge("resources", "Compiled resources in the current snapshot")?,
            resource_changes: counter("resource_changes_total", "Compiled resources that changed")?,
            clients: gauge("clients", "Proxies and gateways that are connected to the feed")?,
            nacks: counter("refusals_total", "Resources that proxies and gateways rejected")?,
            registrations_refused: counter("registrations_refused_total", "Rejected registrations of workloads")?,
            diagnostics: gauge("faults", "Current errors in the configuration")?,
            statements_published: counters(
                "statements_said_total",
                "Responses of the local federation member to published statements",
                "outcome",
            )?,
            statements_received: counters(
                "statements_heard_total",
                "Statements received from other clusters",
                "outcome",
            )?,
            heartbeats_received: counters("leases_heard_total", "Heartbeats received from other clusters", "way")?,
            health_transitions: counters("decisions_total", "Changes of the health of other clusters", "standing")?,
            member_up: gauge("member_up", "1 while the local federation member accepts statements")?,
        };
        metrics.register(registry)?;
        Ok(metrics)
    }

    fn register(&self, registry: &Registry) -> Result<(), prometheus::Error> {
        registry.register(Box::new(self.compile_seconds.clone()))?;
        for gauge in [&self.resources, &self.clients, &self.diagnostics, &self.member_up] {
            registry.register(Box::new(gauge.clone()))?;
        }
        for counter in [&self.resource_changes, &self.nacks, &self.registrations_refused] {
            registry.register(Box::new(counter.clone()))?;
        }
        for counters in
            [&self.statements_published, &self.statements_received, &self.heartbeats_received, &self.health_transitions]
        {
            registry.register(Box::new(counters.clone()))?;
        }
        Ok(())
    }
}

fn gauge(name: &str, help: &str) -> Result<IntGauge, prometheus::Error> {
    IntGauge::new(format!("isthmus_control_{name}"), help)
}

fn counter(name: &str, help: &str) -> Result<IntCounter, prometheus::Error> {
    IntCounter::new(format!("isthmus_control_{name}"), help)
}

fn counters(name: &str, help: &str, label: &str) -> Result<IntCounterVec, prometheus::Error> {
    IntCounterVec::new(Opts::new(format!("isthmus_control_{name}"), help), &[label])
}
