//! Telemetry of `telemetry.istio.io`, which is the same in `v1` and `v1alpha1`.

mod validation;

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use super::{expression::Expression, format::Template, metrics::Metric};

/// The `spec` of a Telemetry object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct TelemetrySpec {
    /// The workloads of its namespace that it is for. Without labels it is for all.
    pub selector: WorkloadSelector,
    /// A Gateway of the Gateway API that it is for.
    pub target_ref: Option<BTreeMap<String, String>>,
    /// Several of them.
    pub target_refs: Vec<BTreeMap<String, String>>,
    /// Rules for traces.
    pub tracing: Vec<Tracing>,
    /// Rules for metrics.
    pub metrics: Vec<Metrics>,
    /// Rules for access logs.
    pub access_logging: Vec<AccessLogging>,
}

/// Selects workloads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct WorkloadSelector {
    /// The labels that a workload must have.
    pub match_labels: BTreeMap<String, String>,
}

impl WorkloadSelector {
    /// Returns true if it selects a workload with these labels.
    #[must_use]
    pub fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        self.match_labels.iter().all(|(name, value)| labels.get(name) == Some(value))
    }
}

/// The role of a workload in a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Mode {
    /// Either role.
    #[default]
    ClientAndServer,
    /// It sends the request.
    Client,
    /// It receives the request.
    Server,
}

impl Mode {
    pub(super) fn includes(self, mode: Self) -> bool {
        self == Self::ClientAndServer || self == mode
    }
}

/// Selects requests by the role of the workload.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct ModeSelector {
    /// The role.
    pub mode: Mode,
}

/// Names a provider of the mesh configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ProviderRef {
    /// Its name, in any letter case.
    pub name: String,
}

/// A rule for traces. What it does not set is inherited.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Tracing {
    /// The requests that it is for.
    #[serde(rename = "match")]
    pub selection: ModeSelector,
    /// Where spans go. Only the first one counts.
    pub providers: Vec<ProviderRef>,
    /// The part of the requests without an earlier decision that is sampled.
    pub random_sampling_percentage: Option<Percentage>,
    /// True if no spans are reported.
    pub disable_span_reporting: Option<bool>,
    /// Further attributes of spans. They replace all inherited ones.
    pub custom_tags: Option<BTreeMap<String, CustomTag>>,
    /// False if sampling is random even for equal request IDs.
    pub use_request_id_for_trace_sampling: Option<bool>,
    /// False if spans have no attributes `istio.*`.
    pub enable_istio_tags: Option<bool>,
    /// True if trace headers are removed from forwarded requests.
    pub disable_context_propagation: Option<bool>,
}

/// A percentage from 0 to 100, in millionths of the whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "f64", into = "f64")]
pub struct Percentage(pub(super) u32);

impl Percentage {
    /// Returns true for this part of all numbers.
    #[must_use]
    pub fn includes(self, random: u32) -> bool {
        random % 1_000_000 < self.0
    }
}

impl TryFrom<f64> for Percentage {
    type Error = String;

    fn try_from(percent: f64) -> Result<Self, String> {
        let millionths = (0.0..=100.0).contains(&percent).then(|| (percent * 10_000.0).round() as u32);
        millionths.map(Self).ok_or_else(|| format!("{percent} is not a percentage from 0 to 100"))
    }
}

impl From<Percentage> for f64 {
    fn from(percentage: Percentage) -> Self {
        Self::from(percentage.0) / 10_000.0
    }
}

/// Where the value of a span's attribute comes from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub enum CustomTag {
    /// A fixed text.
    Literal {
        /// The text.
        value: String,
    },
    /// An environment variable of the sidecar.
    Environment(NamedValue),
    /// A header of the request.
    Header(NamedValue),
    /// A text with command operators.
    Formatter {
        /// The text.
        value: Template,
    },
}

/// A variable or header.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct NamedValue {
    /// Its name.
    pub name: String,
    /// The value if it is not set.
    #[serde(default)]
    pub default_value: String,
}

/// A rule for metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Metrics {
    /// The providers that it is for. Without any, they are inherited.
    pub providers: Vec<ProviderRef>,
    /// The changes. Later ones take precedence.
    pub overrides: Vec<MetricsOverride>,
    /// How long the counters of open connections may lag. They never do, so every value is met.
    #[serde(with = "crate::duration::optional_text", skip_serializing_if = "Option::is_none")]
    pub reporting_interval: Option<Duration>,
}

/// A change to metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct MetricsOverride {
    /// The metrics that it is for.
    #[serde(rename = "match")]
    pub selection: MetricSelector,
    /// True if they are not recorded.
    pub disabled: Option<bool>,
    /// Changes to labels, by name.
    pub tag_overrides: BTreeMap<String, TagOverride>,
}

/// Selects metrics. The default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct MetricSelector {
    /// A name such as `REQUEST_COUNT`, or `ALL_METRICS`.
    pub metric: Option<String>,
    /// A name such as `requests_total`.
    pub custom_metric: Option<String>,
    /// The reporter.
    pub mode: Mode,
}

impl MetricSelector {
    /// Returns the selected metrics.
    pub fn metrics(&self) -> impl Iterator<Item = Metric> {
        Metric::ALL.into_iter().filter(|metric| {
            let (standard, custom) = metric.names();
            self.metric.as_ref().is_none_or(|name| name == "ALL_METRICS" || name == standard)
                && self.custom_metric.as_ref().is_none_or(|name| name == custom)
        })
    }
}

/// A change to a label.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct TagOverride {
    /// What happens to it.
    pub operation: TagOperation,
    /// The value to set.
    pub value: Option<Expression>,
}

/// What happens to a label.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum TagOperation {
    /// It is added or replaced.
    #[default]
    Upsert,
    /// It is removed.
    Remove,
}

/// A rule for access logs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct AccessLogging {
    /// The requests that it is for.
    #[serde(rename = "match")]
    pub selection: ModeSelector,
    /// The logs that it is for. Without any, they are inherited.
    pub providers: Vec<ProviderRef>,
    /// True if nothing is written to them.
    pub disabled: Option<bool>,
    /// Selects what is written.
    pub filter: LogFilter,
}

/// Selects what is written to a log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct LogFilter {
    /// The condition.
    pub expression: Option<Expression>,
}
