//! Metrics of the webhooks.

use prometheus::{Histogram, IntCounterVec, Registry};

use crate::metrics::catalog;

/// Handles of the metrics `isthmus_control_webhook_*`.
#[derive(Clone, Debug)]
pub struct Metrics {
    /// Reviews by webhook (inject, validate) and outcome (injected, skipped, refused, denied, allowed, unknown,
    /// malformed, overloaded).
    pub reviews: IntCounterVec,
    /// Time from the last byte of a review to its response, in seconds.
    pub seconds: Histogram,
}

impl Metrics {
    /// Creates and registers the metrics.
    ///
    /// # Errors
    /// Fails if a metric of the same name is registered already.
    pub fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let reviews = catalog::WEBHOOK_REVIEWS.register(registry)?;
        let buckets = &[0.0005, 0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0, 5.0];
        let seconds = catalog::WEBHOOK_SECONDS.with_buckets(buckets).register(registry)?;
        Ok(Self { reviews, seconds })
    }

    pub(crate) fn count(&self, webhook: &str, outcome: &str) {
        self.reviews.with_label_values(&[webhook, outcome]).inc();
    }
}
