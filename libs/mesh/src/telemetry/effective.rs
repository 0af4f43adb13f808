//! What holds for one workload in one role. The mesh configuration comes first, then the Telemetry objects of the root
//! namespace, of the workload's namespace, and with a selector. Each overrides what it sets.

use std::collections::BTreeMap;

use super::{
    attribute::Attribute,
    expression::Expression,
    format::{self, LineFormat},
    mesh_config::MeshConfig,
    metrics::{Metric, MetricOverride, MetricOverrides},
    provider::{Collector, OtlpLogFormat, STDOUT, Signal},
    spec::{CustomTag, Mode, Percentage, ProviderRef, TelemetrySpec, Tracing},
};

/// Istio's default, 1 %.
const DEFAULT_SAMPLING: Percentage = Percentage(10_000);
/// Envoy's default for the bytes of a URL in a span.
const DEFAULT_MAX_TAG_LENGTH: usize = 256;

/// What a workload reports in one role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effective {
    /// The changes to the standard metrics.
    pub metrics: MetricOverrides,
    /// The access logs.
    pub logs: Vec<Log>,
    /// `None`: it reports no spans.
    pub tracer: Option<Tracer>,
    /// True if forwarded requests have no trace headers.
    pub removes_trace_headers: bool,
}

/// An access log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Log {
    /// Where it goes.
    pub output: LogOutput,
    /// Selects what is written.
    pub filter: Option<Expression>,
}

/// Where an access log goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogOutput {
    /// To the file with this path.
    File(String, LineFormat),
    /// To a collector, as the log with this name.
    Otlp(Collector, String, OtlpLogFormat),
}

/// How spans are made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tracer {
    /// Where they go.
    pub collector: Collector,
    /// The part of the requests without an earlier decision that is sampled.
    pub sampling: Percentage,
    /// True if requests with the same ID get the same decision.
    pub samples_by_request_id: bool,
    /// Further attributes.
    pub custom_tags: BTreeMap<String, CustomTag>,
    /// True if spans have the attributes `istio.*`.
    pub has_istio_tags: bool,
    /// True if `OTEL_RESOURCE_ATTRIBUTES` is read.
    pub reads_environment: bool,
    /// Bytes of the URL.
    pub max_tag_length: usize,
}

impl Effective {
    /// Returns true if something reads an attribute that passes the test.
    #[must_use]
    pub fn reads(&self, test: fn(&Attribute) -> bool) -> bool {
        let tags = self.metrics.metrics.values().flat_map(|metric| metric.tags.values().flatten());
        let expressions = tags.chain(self.logs.iter().flat_map(|log| &log.filter));
        let mut custom_tags = self.tracer.iter().flat_map(|tracer| tracer.custom_tags.values());
        expressions.flat_map(Expression::attributes).any(test)
            || custom_tags.any(|tag| matches!(tag, CustomTag::Formatter { value } if value.reads(test)))
            || self.logs.iter().any(|log| match &log.output {
                LogOutput::File(_, format) => format.reads(test),
                LogOutput::Otlp(.., format) => {
                    format.labels.values().chain([&format.text]).any(|template| template.reads(test))
                }
            })
    }
}

/// The configuration that concerns one workload.
pub struct Levels<'a> {
    /// The mesh configuration.
    pub config: &'a MeshConfig,
    /// The objects, from the widest to the narrowest.
    pub specs: Vec<&'a TelemetrySpec>,
    /// The path and format of the log in the sidecar's own configuration.
    pub own_log: Option<(String, LineFormat)>,
}

impl Levels<'_> {
    /// Returns what holds for [`Mode::Client`] or [`Mode::Server`].
    #[must_use]
    pub fn effective(&self, mode: Mode) -> Effective {
        let rules = self.specs.iter().flat_map(|spec| &spec.tracing);
        let nearest_first: Vec<_> = rules.filter(|rule| rule.selection.mode.includes(mode)).rev().collect();
        Effective {
            metrics: self.metrics(mode),
            logs: self.logs(mode),
            tracer: self.tracer(&nearest_first),
            removes_trace_headers: nearest_first.iter().find_map(|rule| rule.disable_context_propagation) == Some(true),
        }
    }

    fn metrics(&self, mode: Mode) -> MetricOverrides {
        let exists = |name: &String| self.config.provider(name, Signal::Metrics).is_ok();
        let mut has_provider = self.config.default_providers.metrics.as_ref().is_none_or(|all| all.iter().any(exists));
        let mut result = MetricOverrides::default();
        for rule in self.specs.iter().flat_map(|spec| &spec.metrics) {
            if !rule.providers.is_empty() {
                has_provider = rule.providers.iter().any(|provider| exists(&provider.name));
            }
            for change in rule.overrides.iter().filter(|change| has_provider && change.selection.mode.includes(mode)) {
                for metric in change.selection.metrics() {
                    let metric = result.metrics.entry(metric).or_default();
                    metric.disabled = change.disabled.unwrap_or(metric.disabled);
                    metric
                        .tags
                        .extend(change.tag_overrides.iter().map(|(name, tag)| (name.clone(), tag.value.clone())));
                }
            }
        }
        if !has_provider {
            let disabled = MetricOverride { disabled: true, ..MetricOverride::default() };
            result.metrics = Metric::ALL.map(|metric| (metric, disabled.clone())).into();
        }
        result.metrics.retain(|_, metric| *metric != MetricOverride::default());
        result
    }

    fn logs(&self, mode: Mode) -> Vec<Log> {
        // The last rule for each provider. The key `None` is the log of workloads without a provider.
        let defaults = self.config.default_providers.access_logging.iter();
        let mut logs: BTreeMap<_, _> = defaults.map(|name| (Some(name.to_ascii_lowercase()), None)).collect();
        if logs.is_empty() {
            logs.insert(None, None);
        }
        let key = |provider: &ProviderRef| Some(provider.name.to_ascii_lowercase());
        for spec in &self.specs {
            let rules = spec.access_logging.iter().filter(|rule| rule.selection.mode.includes(mode));
            if rules.clone().any(|rule| !rule.providers.is_empty()) {
                logs.clear();
            }
            for rule in rules {
                if rule.providers.is_empty() {
                    logs.values_mut().for_each(|last| *last = Some(rule));
                }
                logs.extend(rule.providers.iter().map(|provider| (key(provider), Some(rule))));
            }
        }
        let enabled = logs.into_iter().filter(|(_, rule)| rule.is_none_or(|rule| rule.disabled != Some(true)));
        let logs = enabled.filter_map(|(name, rule)| {
            let output = name.map_or_else(|| self.default_log(), |name| self.provided_log(&name))?;
            Some(Log { output, filter: rule.and_then(|rule| rule.filter.expression.clone()) })
        });
        logs.collect()
    }

    fn default_log(&self) -> Option<LogOutput> {
        let config = self.config;
        let has_format = config.access_log_encoding.is_some() || !config.access_log_format.is_empty();
        let path = match (&config.access_log_file, &self.own_log) {
            (Some(path), _) if !path.is_empty() => path,
            (None, Some((path, _))) if has_format => path,
            (None, Some((path, format))) => return Some(LogOutput::File(path.clone(), format.clone())),
            _ => return None,
        };
        Some(LogOutput::File(path.clone(), config.log_format().ok()?.into_line_format(false)))
    }

    fn provided_log(&self, name: &str) -> Option<LogOutput> {
        let provider = self.config.provider(name, Signal::Logs).ok()?;
        if let Some(file) = provider.envoy_file_access_log {
            let format = file.log_format.or_else(|| self.config.log_format().ok())?;
            let path = if file.path.is_empty() { STDOUT.into() } else { file.path };
            return Some(LogOutput::File(path, format.into_line_format(file.omit_empty_values)));
        }
        let (collector, mut log) = (provider.collector()?, provider.envoy_otel_als?);
        if log.log_format.text.is_empty() {
            log.log_format.text = format::istio_text();
        }
        Some(LogOutput::Otlp(collector, log.log_name.unwrap_or_else(|| "otel_envoy_accesslog".into()), log.log_format))
    }

    fn tracer(&self, nearest_first: &[&Tracing]) -> Option<Tracer> {
        let rules = || nearest_first.iter();
        if rules().find_map(|rule| rule.disable_span_reporting) == Some(true) {
            return None;
        }
        let name = rules().find_map(|rule| rule.providers.first()).map(|provider| &provider.name);
        let name = name.or(self.config.default_providers.tracing.first())?;
        let provider = self.config.provider(name, Signal::Traces).ok()?;
        let (otlp, zipkin) = (provider.opentelemetry.as_ref(), provider.zipkin.as_ref());
        let sampling = rules().find_map(|rule| rule.random_sampling_percentage);
        let max_tag_length = otlp.and_then(|otlp| otlp.max_tag_length).or_else(|| zipkin?.max_tag_length);
        Some(Tracer {
            collector: provider.collector()?,
            sampling: sampling.or(self.config.default_config.tracing.sampling).unwrap_or(DEFAULT_SAMPLING),
            samples_by_request_id: rules().find_map(|rule| rule.use_request_id_for_trace_sampling) != Some(false),
            custom_tags: rules().find_map(|rule| rule.custom_tags.clone()).unwrap_or_default(),
            has_istio_tags: rules().find_map(|rule| rule.enable_istio_tags) != Some(false),
            reads_environment: otlp.is_some_and(|otlp| otlp.resource_detectors.environment.is_some()),
            max_tag_length: max_tag_length.filter(|length| *length > 0).unwrap_or(DEFAULT_MAX_TAG_LENGTH),
        })
    }
}
