//! `meshConfig.defaultConfig.tracing`, with which Istio configured traces before it had providers and Telemetry objects.
//! Control translates the fields into a provider and a rule, so proxies of every release apply them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    provider::{Provider, ZipkinTracing},
    spec::{CustomTag, Percentage, TelemetrySpec, Tracing},
};

/// Defaults for traces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct TracingDefaults {
    /// The part of the requests that is sampled.
    pub sampling: Option<Percentage>,
    /// The collector of workloads for which nothing names a provider.
    #[serde(skip_serializing)]
    pub zipkin: ZipkinAddress,
    /// Further attributes of spans, unless a Telemetry object has its own.
    #[serde(skip_serializing, alias = "custom_tags")]
    pub custom_tags: BTreeMap<String, CustomTag>,
    /// Bytes of the URL in a span, unless the provider has its own limit.
    #[serde(skip_serializing, alias = "max_path_tag_length")]
    pub max_path_tag_length: Option<usize>,
}

/// Where a Zipkin collector listens.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ZipkinAddress {
    /// `host:port`. Empty: there is no collector.
    pub address: String,
}

impl TracingDefaults {
    /// Returns the Telemetry object for the whole mesh with the custom tags as its first rule, which later rules override.
    #[must_use]
    pub fn with_custom_tags(&self, mut spec: Option<TelemetrySpec>) -> Option<TelemetrySpec> {
        if !self.custom_tags.is_empty() {
            let rule = Tracing { custom_tags: Some(self.custom_tags.clone()), ..Tracing::default() };
            spec.get_or_insert_default().tracing.insert(0, rule);
        }
        spec
    }

    /// Returns the provider that stands for the Zipkin collector.
    pub(super) fn provider(&self) -> Result<Option<Provider>, String> {
        let address = &self.zipkin.address;
        if address.is_empty() {
            return Ok(None);
        }
        let wrong = || format!("\"{address:.300}\" is not a host with a port; write it like zipkin.istio-system:9411");
        let (host, port) = address.rsplit_once(':').filter(|(host, _)| !host.contains('/')).ok_or_else(wrong)?;
        let zipkin = ZipkinTracing {
            service: host.trim_matches(['[', ']']).to_owned(),
            port: port.parse().map_err(|_| wrong())?,
            max_tag_length: None,
            path: None,
        };
        let provider =
            Provider { name: "defaultConfig.tracing.zipkin".into(), zipkin: Some(zipkin), ..Provider::default() };
        provider.validate().map_err(|_| wrong())?;
        Ok(Some(provider))
    }

    /// Gives the limit for URLs to a provider of traces that has none.
    pub(super) fn limit_tag_length(&self, provider: &mut Provider) {
        let of_otlp = provider.opentelemetry.as_mut().map(|otlp| &mut otlp.max_tag_length);
        let of_zipkin = provider.zipkin.as_mut().map(|zipkin| &mut zipkin.max_tag_length);
        if let Some(length) = of_otlp.or(of_zipkin) {
            *length = length.or(self.max_path_tag_length);
        }
    }

    /// Returns the first wrong field with the reason.
    pub(super) fn validate(&self) -> Result<(), (&'static str, String)> {
        self.provider().map_err(|reason| ("zipkin.address", reason))?;
        CustomTag::validate_all(&self.custom_tags).map_err(|reason| ("customTags", reason))
    }
}
