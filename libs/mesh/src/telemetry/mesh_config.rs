//! The fields of Istio's `meshConfig` that concern telemetry, security policies and unknown destinations.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

pub use super::tracing_defaults::TracingDefaults;
use super::{
    format::JsonTemplate,
    provider::{Empty, FileLog, FileLogFormat, Provider, Signal},
};
use crate::ext_authz::Authorizer;
use crate::ingress_settings::{IngressNames, PathNormalization, Topology};
use crate::jwt::ProxySettings;
use crate::outbound_policy::OutboundPolicy;

/// Providers of a mesh. A sidecar has a queue for each one that it uses.
const MAX_PROVIDERS: usize = 32;
/// Aliases of the trust domain. A principal is compared with each.
const MAX_ALIASES: usize = 32;
/// Entries of a default for `exportTo`. Every object without its own list gets a copy.
const MAX_EXPORTS: usize = 32;

/// The `spec` of an IstioOperator, which is how files hold the mesh configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct OperatorSpec {
    /// The mesh configuration.
    pub mesh_config: MeshConfig,
}

/// The providers of a cluster, and what holds without Telemetry objects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct MeshConfig {
    /// The namespace whose objects are for all workloads.
    pub root_namespace: Option<String>,
    /// The trust domain that Istio had. Clusters have their own here, so it counts as an alias.
    #[serde(skip_serializing)]
    pub trust_domain: Option<String>,
    /// The trust domains that stand for those of this mesh in policies. Proxies get them with their policies.
    #[serde(skip_serializing)]
    pub trust_domain_aliases: Vec<String>,
    /// The HTTP proxy for the keys of JWT rules. Istio lacks the field. Proxies get it with their policies.
    #[serde(skip_serializing)]
    pub jwks_proxy: Option<ProxySettings>,
    /// The `exportTo` of Services and ServiceEntries that have none. Empty: all namespaces.
    #[serde(skip_serializing)]
    pub default_service_export_to: Vec<String>,
    /// The same for VirtualServices.
    #[serde(skip_serializing)]
    pub default_virtual_service_export_to: Vec<String>,
    /// The same for DestinationRules.
    #[serde(skip_serializing)]
    pub default_destination_rule_export_to: Vec<String>,
    /// Providers beside `prometheus` and `envoy`.
    pub extension_providers: Vec<Provider>,
    /// The providers of workloads for which no object names one.
    pub default_providers: DefaultProviders,
    /// The log of workloads without a provider. Empty: none. `None`: the sidecar decides.
    pub access_log_file: Option<String>,
    /// The default format of log files.
    pub access_log_format: String,
    /// Whether that format is text or JSON.
    pub access_log_encoding: Option<Encoding>,
    /// How ingresses normalise paths. They get it in a resource of their own.
    #[serde(skip_serializing)]
    pub path_normalization: PathNormalization,
    /// If true, the copies for the mirrors of VirtualServices keep their host. Proxies get it with each mirror.
    #[serde(skip_serializing)]
    pub disable_shadow_host_suffix: bool,
    /// True if the mesh's own ingress and egress gateway run in `istio-system`, under Istio's names. Istio has no such
    /// field. Proxies get it with the settings of ingresses.
    #[serde(skip_serializing)]
    pub istio_gateway_names: bool,
    /// Other names for the mesh's own ingress, which come before `istio_gateway_names`. Istio has no such field.
    #[serde(skip_serializing)]
    pub ingress_names: Option<Box<IngressNames>>,
    /// False turns `defaultConfig.tracing.zipkin` off. As in Istio, it does not concern providers.
    pub enable_tracing: Option<bool>,
    /// Defaults of sidecars.
    pub default_config: ProxyDefaults,
    /// What sidecars do with unknown destinations. `None`: they pass connections through.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outbound_traffic_policy: Option<OutboundPolicy>,
}

/// The names of the default providers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct DefaultProviders {
    /// For metrics. `None`: `prometheus`.
    pub metrics: Option<Vec<String>>,
    /// For access logs.
    pub access_logging: Vec<String>,
    /// For spans. Only the first one counts.
    pub tracing: Vec<String>,
}

/// The encoding of a log file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Encoding {
    /// Text.
    #[default]
    Text,
    /// One JSON object in each line.
    Json,
}

/// Defaults of sidecars.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct ProxyDefaults {
    /// Those for traces.
    pub tracing: TracingDefaults,
    /// What is in front of ingresses. They get it in a resource of their own.
    #[serde(skip_serializing)]
    pub gateway_topology: Topology,
    /// How long a draining ingress takes new connections. Ingresses get it in the same resource.
    #[serde(skip_serializing, deserialize_with = "crate::duration::optional")]
    pub termination_drain_duration: Option<Duration>,
}

impl MeshConfig {
    /// Returns true if nothing is set.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Returns a provider.
    ///
    /// # Errors
    /// Says why there is none with this name for the signal.
    pub fn provider(&self, name: &str, signal: Signal) -> Result<Provider, String> {
        let built_in = [
            Provider { name: "prometheus".into(), prometheus: Some(Empty {}), ..Provider::default() },
            Provider { name: "envoy".into(), envoy_file_access_log: Some(FileLog::default()), ..Provider::default() },
        ];
        let all = self.extension_providers.iter().chain(&built_in);
        let mut fitting = all.filter(|provider| provider.signals().any(|own| own == signal));
        fitting.find(|provider| provider.name.eq_ignore_ascii_case(name)).cloned().ok_or_else(|| {
            let kinds = match signal {
                Signal::Metrics => "prometheus",
                Signal::Logs => "envoyFileAccessLog or envoyOtelAls",
                Signal::Traces => "opentelemetry or zipkin",
            };
            format!("there is no provider {name:?} of the kind {kinds}; add it to meshConfig.extensionProviders")
        })
    }

    /// Returns the configuration for the telemetry of proxies, in which providers express the defaults for traces.
    #[must_use]
    pub fn for_proxies(&self) -> Self {
        // Sidecars get this field with their scope.
        let mut config = Self { outbound_traffic_policy: None, ..self.clone() };
        let tracing = &self.default_config.tracing;
        if self.enable_tracing != Some(false)
            && self.default_providers.tracing.is_empty()
            && let Ok(Some(provider)) = tracing.provider()
        {
            config.default_providers.tracing.push(provider.name.clone());
            config.extension_providers.push(provider);
        }
        config.extension_providers.iter_mut().for_each(|provider| tracing.limit_tag_length(provider));
        config
    }

    /// Returns the external authorizers by their names.
    #[must_use]
    pub fn authorizers(&self) -> BTreeMap<String, Authorizer> {
        let named = |provider: &Provider| Some((provider.name.clone(), provider.authorizers().next()?));
        self.extension_providers.iter().filter_map(named).collect()
    }

    /// Returns the default format of log files.
    pub(super) fn log_format(&self) -> Result<FileLogFormat, String> {
        match self.access_log_encoding.unwrap_or_default() {
            Encoding::Text => self.access_log_format.clone().try_into().map(FileLogFormat::Text),
            Encoding::Json if self.access_log_format.is_empty() => Ok(FileLogFormat::Labels(JsonTemplate::default())),
            Encoding::Json => serde_json::from_str(&self.access_log_format)
                .map(FileLogFormat::Labels)
                .map_err(|error| format!("the encoding JSON needs a JSON object with operators: {error}")),
        }
    }

    /// Checks the combinations of fields.
    ///
    /// # Errors
    /// Returns the first wrong field with the reason.
    pub fn validate(&self) -> Result<(), (String, String)> {
        self.log_format().map_err(|reason| ("accessLogFormat".to_owned(), reason))?;
        self.validate_trust_domains()?;
        self.validate_exports()?;
        self.default_config
            .tracing
            .validate()
            .map_err(|(field, reason)| (format!("defaultConfig.tracing.{field}"), reason))?;
        if let Some(Err((field, reason))) = self.jwks_proxy.as_ref().map(ProxySettings::validate) {
            return Err((format!("jwksProxy.{field}"), reason.into()));
        }
        for (index, provider) in self.extension_providers.iter().enumerate() {
            self.validate_provider(index, provider)
                .map_err(|reason| (format!("extensionProviders[{index}]"), reason))?;
        }
        let DefaultProviders { metrics, access_logging, tracing } = &self.default_providers;
        for (field, names, signal) in [
            ("metrics", metrics.as_deref().unwrap_or_default(), Signal::Metrics),
            ("accessLogging", access_logging, Signal::Logs),
            ("tracing", tracing, Signal::Traces),
        ] {
            for name in names {
                self.provider(name, signal).map_err(|reason| (format!("defaultProviders.{field}"), reason))?;
            }
        }
        Ok(())
    }

    /// Returns the fields with a log format that is valid but lacks a value, each with the reason.
    #[must_use]
    pub fn warnings(&self) -> Vec<(String, String)> {
        let default = ("accessLogFormat".to_owned(), self.log_format().and_then(|format| format.check_names()));
        let providers = self.extension_providers.iter().enumerate();
        let providers =
            providers.map(|(index, provider)| (format!("extensionProviders[{index}]"), provider.check_log_names()));
        let faults = providers.chain([default]).filter_map(|(field, checked)| Some((field, checked.err()?)));
        faults.map(|(field, reason)| (field, format!("the log lacks a value: {reason}"))).collect()
    }

    fn validate_trust_domains(&self) -> Result<(), (String, String)> {
        let lists = [("trustDomain", self.trust_domain.as_slice()), ("trustDomainAliases", &self.trust_domain_aliases)];
        for (field, names) in lists {
            if names.len() > MAX_ALIASES {
                return Err((field.into(), format!("the limit is {MAX_ALIASES} aliases")));
            }
            for name in names {
                name.parse::<crate::name::TrustDomain>().map_err(|error| (field.to_owned(), error.to_string()))?;
            }
        }
        Ok(())
    }

    fn validate_exports(&self) -> Result<(), (String, String)> {
        let is_valid =
            |entry: &str| [".", "*", "~"].contains(&entry) || crate::name::ServiceName::new(entry, "a").is_ok();
        for (field, entries) in [
            ("defaultServiceExportTo", &self.default_service_export_to),
            ("defaultVirtualServiceExportTo", &self.default_virtual_service_export_to),
            ("defaultDestinationRuleExportTo", &self.default_destination_rule_export_to),
        ] {
            if entries.len() > MAX_EXPORTS {
                return Err((field.into(), format!("the limit is {MAX_EXPORTS} entries; set exportTo in the objects")));
            }
            if let Some(index) = entries.iter().position(|entry| !is_valid(entry.as_str())) {
                return Err((format!("{field}[{index}]"), r#"must be a namespace, ".", "*" or "~""#.into()));
            }
        }
        Ok(())
    }

    fn validate_provider(&self, index: usize, provider: &Provider) -> Result<(), String> {
        if index >= MAX_PROVIDERS {
            return Err(format!("the limit is {MAX_PROVIDERS} providers"));
        }
        let mut earlier = self.extension_providers.iter().take(index);
        if provider.name.is_empty() || earlier.any(|other| other.name.eq_ignore_ascii_case(&provider.name)) {
            return Err("it needs a name that no other provider has".into());
        }
        provider.validate()
    }

    /// Returns the root namespace that is set here, or else the system namespace.
    #[must_use]
    pub fn root_namespace(&self) -> &str {
        self.root_namespace.as_deref().unwrap_or(crate::name::SYSTEM_NAMESPACE)
    }
}
