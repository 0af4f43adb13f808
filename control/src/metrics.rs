//! Metrics of control. Label values are from fixed sets and never contain names from outside.

pub mod catalog;

use prometheus::{Histogram, IntCounter, IntCounterVec, IntGauge, Registry};

/// Handles of the metrics `isthmus_control_*`.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the catalog describes each metric")]
pub struct Metrics {
    pub compile_seconds: Histogram,
    pub resources: IntGauge,
    pub resource_changes: IntCounter,
    pub clients: IntGauge,
    pub nacks: IntCounter,
    pub registrations_refused: IntCounter,
    pub diagnostics: IntGauge,
    pub statements_published: IntCounterVec,
    pub statements_received: IntCounterVec,
    pub heartbeats_received: IntCounterVec,
    pub health_transitions: IntCounterVec,
    pub member_up: IntGauge,
}

impl Metrics {
    /// Creates and registers the metrics.
    ///
    /// # Errors
    /// Fails if a metric of the same name is registered already.
    pub fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let buckets = &[0.0001, 0.0005, 0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0, 5.0];
        Ok(Self {
            compile_seconds: catalog::COMPILE_SECONDS.with_buckets(buckets).register(registry)?,
            resources: catalog::RESOURCES.register(registry)?,
            resource_changes: catalog::RESOURCE_CHANGES.register(registry)?,
            clients: catalog::CLIENTS.register(registry)?,
            nacks: catalog::REFUSALS.register(registry)?,
            registrations_refused: catalog::REGISTRATIONS_REFUSED.register(registry)?,
            diagnostics: catalog::FAULTS.register(registry)?,
            statements_published: catalog::STATEMENTS_SAID.register(registry)?,
            statements_received: catalog::STATEMENTS_HEARD.register(registry)?,
            heartbeats_received: catalog::LEASES_HEARD.register(registry)?,
            health_transitions: catalog::DECISIONS.register(registry)?,
            member_up: catalog::MEMBER_UP.register(registry)?,
        })
    }
}
