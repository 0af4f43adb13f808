//! The conditions under which traffic leaves a cluster or a tier: too few healthy endpoints, failing requests, slow
//! responses, or error budgets that are spent too fast.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::burn_rate::BurnRate;
use crate::duration;

/// The conditions under which traffic leaves a cluster or a tier.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct Triggers {
    /// The healthy part of the endpoints, above 0 to 1, below which traffic overflows. A tier's share is min(1, healthy
    /// part ÷ this value); the rest goes to the next tier.
    pub healthy_share: f64,
    /// A cluster with fewer healthy endpoints gets no traffic.
    pub healthy_at_least: u32,
    /// The limit on failed requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_rate: Option<ErrorRate>,
    /// The limit on response times.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latency: Option<Latency>,
    /// The limit on the burn rates of the service's objectives.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub burn_rate: Option<BurnRate>,
}

impl Default for Triggers {
    /// The inverse of Envoy's overprovisioning factor of 1.4. There are no other conditions by default.
    fn default() -> Self {
        Self { healthy_share: 0.7, healthy_at_least: 0, error_rate: None, latency: None, burn_rate: None }
    }
}

/// A limit on the part of requests that fail within a window. Requests fail without a response, with a 5xx, or with an
/// equivalent gRPC status. With fewer than `isthmus_mesh::failover::breaker::MIN_REQUESTS` requests the limit is not
/// checked.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ErrorRate {
    /// The part of failed requests, 0 to 1, above which the cluster is ejected.
    pub above: f64,
    /// The part below which its share may rise again. The default is half of `above`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub below: Option<f64>,
    /// The length of the window.
    #[serde(default = "window", with = "duration::text")]
    pub over: Duration,
}

/// A limit on a percentile of the time to the response headers within a window. Times are counted in buckets
/// (`isthmus_mesh::failover::window::LATENCY_BOUNDS_MS`): the percentile exceeds `above` only if its whole bucket does, and
/// is less than `below` only if its whole bucket is. With fewer than `isthmus_mesh::failover::breaker::MIN_REQUESTS`
/// requests the limit is not checked.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Latency {
    /// The time above which the cluster is ejected.
    #[serde(with = "duration::text")]
    pub above: Duration,
    /// The time below which its share may rise again. The default is half of `above`.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "duration::optional_text")]
    pub below: Option<Duration>,
    /// The percentile, above 0 to 100.
    #[serde(default = "percentile")]
    pub percentile: f64,
    /// The length of the window.
    #[serde(default = "window", with = "duration::text")]
    pub over: Duration,
}

pub(super) fn window() -> Duration {
    Duration::from_secs(10)
}

fn percentile() -> f64 {
    90.0
}

/// The longest window.
pub const MAX_WINDOW: Duration = Duration::from_secs(300);
/// The highest latency that is measured. Longer ones are all counted together.
pub const MAX_LATENCY: Duration = Duration::from_secs(10);

impl Triggers {
    pub(super) fn validation_errors(&self) -> Vec<(String, String)> {
        let mut errors = vec![];
        let mut add = |field: &str, reason: String| errors.push((format!("spec.leave.{field}"), reason));
        if !is_fraction(self.healthy_share) {
            add(
                "healthyShare",
                format!("{} is not a fraction; write a number above 0 and at most 1", self.healthy_share),
            );
        }
        if let Some(rate) = &self.error_rate {
            if !is_fraction(rate.above) {
                add(
                    "errorRate.above",
                    format!("{} is not a fraction; write a number above 0 and at most 1", rate.above),
                );
            }
            if rate.below.is_some_and(|below| !(0.0..=rate.above).contains(&below)) {
                add("errorRate.below", "it must not exceed `above`, or traffic would never return".into());
            }
            if !is_window(rate.over) {
                add("errorRate.over", "the window must be 1s to 5m".into());
            }
        }
        if let Some(latency) = &self.latency {
            if latency.above.is_zero() || latency.below.is_some_and(|below| below > latency.above) {
                add("latency.below", "it must not exceed `above`, and `above` must not be 0".into());
            }
            if latency.above > MAX_LATENCY {
                add("latency.above", "latencies above 10s are not distinguished; write 10s or less".into());
            }
            if !(latency.percentile > 0.0 && latency.percentile <= 100.0) {
                add(
                    "latency.percentile",
                    format!("{} is not a percentile; write a number above 0 and at most 100", latency.percentile),
                );
            }
            if !is_window(latency.over) {
                add("latency.over", "the window must be 1s to 5m".into());
            }
        }
        if let Some(limit) = &self.burn_rate {
            if let Some((field, reason)) = limit.validation_error() {
                add(field, reason);
            }
            if !is_window(limit.over) {
                add("burnRate.over", "the window must be 1s to 5m".into());
            }
        }
        errors
    }
}

fn is_window(over: Duration) -> bool {
    over >= Duration::from_secs(1) && over <= MAX_WINDOW
}

fn is_fraction(value: f64) -> bool {
    value > 0.0 && value <= 1.0
}
