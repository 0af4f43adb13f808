//! The entries of `extensionProviders` in Istio's mesh configuration: where metrics, logs and spans go, and who
//! authorizes requests.

use std::{collections::BTreeMap, num::NonZeroU16, time::Duration};

use serde::{Deserialize, Serialize};

use super::format::{self, JsonTemplate, LineFormat, Template};
use crate::ext_authz::{Authorizer, GrpcAuthorizer, HttpAuthorizer};

/// The path that stands for standard output.
pub const STDOUT: &str = "/dev/stdout";
/// The path that stands for standard error.
pub const STDERR: &str = "/dev/stderr";

/// A provider. It has exactly one field beside its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Provider {
    /// The name by which Telemetry objects refer to it.
    pub name: String,
    /// The sidecar's metrics port.
    pub prometheus: Option<Empty>,
    /// An access log in a file.
    pub envoy_file_access_log: Option<FileLog>,
    /// An access log that is sent by OTLP.
    pub envoy_otel_als: Option<OtlpLog>,
    /// Spans that are sent by OTLP.
    pub opentelemetry: Option<OtlpTracing>,
    /// Spans that are sent as Zipkin's JSON.
    pub zipkin: Option<ZipkinTracing>,
    /// An authorizer that speaks HTTP. Proxies get it with their policies.
    #[serde(skip_serializing)]
    pub envoy_ext_authz_http: Option<Box<HttpAuthorizer>>,
    /// An authorizer that speaks gRPC. Proxies get it with their policies.
    #[serde(skip_serializing)]
    pub envoy_ext_authz_grpc: Option<GrpcAuthorizer>,
}

/// What a provider takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// Metrics.
    Metrics,
    /// Access logs.
    Logs,
    /// Spans.
    Traces,
}

impl Provider {
    /// Returns a signal for each field that is set.
    pub(super) fn signals(&self) -> impl Iterator<Item = Signal> {
        let fields = [
            (self.prometheus.is_some(), Signal::Metrics),
            (self.envoy_file_access_log.is_some(), Signal::Logs),
            (self.envoy_otel_als.is_some(), Signal::Logs),
            (self.opentelemetry.is_some(), Signal::Traces),
            (self.zipkin.is_some(), Signal::Traces),
        ];
        fields.into_iter().filter_map(|(is_set, signal)| is_set.then_some(signal))
    }

    /// Returns an authorizer for each such field that is set.
    pub(super) fn authorizers(&self) -> impl Iterator<Item = Authorizer> {
        let http = self.envoy_ext_authz_http.clone().map(Authorizer::Http);
        http.into_iter().chain(self.envoy_ext_authz_grpc.clone().map(Authorizer::Grpc))
    }

    /// Checks that it is of one kind, and that requests can be made of its settings.
    pub(super) fn validate(&self) -> Result<(), String> {
        if self.signals().count() + self.authorizers().count() != 1 {
            return Err("it needs one of prometheus, envoyFileAccessLog, envoyOtelAls, opentelemetry, zipkin, \
                        envoyExtAuthzHttp and envoyExtAuthzGrpc"
                .into());
        }
        if let Some(Collector { host, path, headers, .. }) = self.collector() {
            validate_host(&host).and(validate_path(&path))?;
            headers.iter().try_for_each(|header| validate_header(&header.name, &header.value))?;
        }
        if let Some(http) = &self.envoy_ext_authz_http {
            validate_path(&http.path_prefix)?;
            for (name, value) in &http.include_additional_headers_in_check {
                validate_header(name, value).and(Template::try_from(value.clone()))?.check_names()?;
            }
        }
        self.authorizers().try_for_each(|authorizer| validate_host(authorizer.address().0).and(authorizer.validate()))
    }

    /// Checks the names in the expressions of its log format.
    pub(super) fn check_log_names(&self) -> Result<(), String> {
        if let Some(OtlpLog { log_format, .. }) = &self.envoy_otel_als {
            log_format.text.check_names()?;
            for (key, template) in &log_format.labels {
                template.check_names().map_err(|reason| format!("{key:?}: {reason}"))?;
            }
        }
        self.envoy_file_access_log.iter().flat_map(|file| &file.log_format).try_for_each(FileLogFormat::check_names)
    }

    /// Returns the server that it sends to.
    pub(super) fn collector(&self) -> Option<Collector> {
        if let Some(ZipkinTracing { service, port, path, .. }) = &self.zipkin {
            let path = path.as_deref().unwrap_or("/api/v2/spans");
            return Some(Collector::new(service, *port, Protocol::Zipkin, path));
        }
        let (service, port, http, grpc, [http_path, grpc_path]) = match (&self.opentelemetry, &self.envoy_otel_als) {
            (Some(spans), _) => (&spans.service, spans.port, &spans.http, &spans.grpc, TRACE_PATHS),
            (_, Some(log)) => (&log.service, log.port, &log.http, &log.grpc, LOG_PATHS),
            _ => return None,
        };
        let GrpcService { timeout, initial_metadata } = grpc.clone().unwrap_or_default();
        let (protocol, path, timeout, headers) = match http {
            Some(http) => {
                (Protocol::OtlpHttp, http.path.as_deref().unwrap_or(http_path), http.timeout, http.headers.clone())
            }
            None => (Protocol::OtlpGrpc, grpc_path, timeout, initial_metadata),
        };
        let timeout = timeout.filter(|timeout| !timeout.is_zero()).unwrap_or(DEFAULT_TIMEOUT);
        Some(Collector { timeout, headers, ..Collector::new(service, port, protocol, path) })
    }
}

/// An object without fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Empty {}

/// An access log in a file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct FileLog {
    /// The file. Empty: standard output.
    pub path: String,
    /// The format; by default that of the mesh configuration.
    pub log_format: Option<FileLogFormat>,
    /// True if missing values are left out.
    pub omit_empty_values: bool,
}

/// The format of a file. An empty one is Istio's default.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub enum FileLogFormat {
    /// Text.
    Text(Template),
    /// JSON.
    Labels(JsonTemplate),
}

impl FileLogFormat {
    /// Checks the names in its expressions, as [`Template::check_names`] does.
    ///
    /// # Errors
    /// Describes the first unknown name.
    pub fn check_names(&self) -> Result<(), String> {
        match self {
            Self::Text(text) => text.check_names(),
            Self::Labels(json) => json.check_names(),
        }
    }

    pub(crate) fn into_line_format(self, omit_empty_values: bool) -> LineFormat {
        let (in_text, in_json) = if omit_empty_values { ("", None) } else { ("-", Some("null")) };
        match self {
            Self::Text(text) => LineFormat::Text(if text.is_empty() { format::istio_text() } else { text }, in_text),
            Self::Labels(json) => LineFormat::Json(if json.is_empty() { format::istio_json() } else { json }, in_json),
        }
    }
}

/// An access log that is sent by OTLP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct OtlpLog {
    /// The host of the collector.
    pub service: String,
    /// Its port.
    pub port: NonZeroU16,
    /// The resource attribute `log_name`.
    pub log_name: Option<String>,
    /// The content of a record.
    #[serde(default)]
    pub log_format: OtlpLogFormat,
    /// Selects HTTP instead of gRPC.
    pub http: Option<HttpService>,
    /// Settings of gRPC.
    pub grpc: Option<GrpcService>,
}

/// The content of a log record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct OtlpLogFormat {
    /// Its body; by default in Istio's format.
    pub text: Template,
    /// Its attributes.
    pub labels: BTreeMap<String, Template>,
}

/// Spans that are sent by OTLP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct OtlpTracing {
    /// The host of the collector.
    pub service: String,
    /// Its port.
    pub port: NonZeroU16,
    /// Bytes of the URL in a span.
    pub max_tag_length: Option<usize>,
    /// Selects HTTP instead of gRPC.
    pub http: Option<HttpService>,
    /// Settings of gRPC.
    pub grpc: Option<GrpcService>,
    /// Sources of further resource attributes.
    #[serde(default, alias = "resource_detectors")]
    pub resource_detectors: ResourceDetectors,
}

/// Sources of resource attributes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct ResourceDetectors {
    /// The sidecar's variable `OTEL_RESOURCE_ATTRIBUTES`.
    pub environment: Option<Empty>,
}

/// Spans that are sent as Zipkin's JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ZipkinTracing {
    /// The host of the collector.
    pub service: String,
    /// Its port.
    pub port: NonZeroU16,
    /// Bytes of the URL in a span.
    pub max_tag_length: Option<usize>,
    /// The path of the requests.
    pub path: Option<String>,
}

/// Settings of OTLP over HTTP.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct HttpService {
    /// The path of the requests.
    pub path: Option<String>,
    /// The limit for one request.
    #[serde(with = "crate::duration::optional_text", skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Duration>,
    /// Further headers.
    pub headers: Vec<Header>,
}

/// Settings of OTLP over gRPC.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct GrpcService {
    /// The limit for one request.
    #[serde(with = "crate::duration::optional_text", skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Duration>,
    /// Further headers.
    pub initial_metadata: Vec<Header>,
}

/// A header of the requests to a collector.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Header {
    /// Its name.
    pub name: String,
    /// Its value.
    pub value: String,
    /// The variable of the sidecar that has the value instead.
    pub env_name: Option<String>,
}

/// The default of OTLP's exporters.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
const TRACE_PATHS: [&str; 2] = ["/v1/traces", "/opentelemetry.proto.collector.trace.v1.TraceService/Export"];
const LOG_PATHS: [&str; 2] = ["/v1/logs", "/opentelemetry.proto.collector.logs.v1.LogsService/Export"];

/// A server that takes spans or log records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Collector {
    /// Its name or address.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// What it speaks.
    pub protocol: Protocol,
    /// The path of the requests.
    pub path: String,
    /// The limit for one request.
    pub timeout: Duration,
    /// Further headers.
    pub headers: Vec<Header>,
}

/// What a collector speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// OTLP over gRPC.
    OtlpGrpc,
    /// OTLP over HTTP, as protobuf.
    OtlpHttp,
    /// Version 2 of Zipkin's API, as JSON.
    Zipkin,
}

impl Collector {
    fn new(service: &str, port: NonZeroU16, protocol: Protocol, path: &str) -> Self {
        // Istio allows `namespace/host`.
        let host = service.split_once('/').map_or(service, |(_, host)| host).to_owned();
        let path = format!("/{}", path.trim_start_matches('/'));
        Self { host, port: port.get(), protocol, path, timeout: DEFAULT_TIMEOUT, headers: vec![] }
    }
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

fn validate_host(host: &str) -> Result<(), String> {
    if !is_name(host) && host.parse::<std::net::IpAddr>().is_err() {
        return Err("its service is no host; write a name or an address without scheme and port".into());
    }
    Ok(())
}

fn validate_path(path: &str) -> Result<(), String> {
    if !path.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(format!("the path {path:?} has a character that must be percent-encoded"));
    }
    Ok(())
}

fn validate_header(name: &str, value: &str) -> Result<(), String> {
    if !is_name(name) || value.contains(char::is_control) {
        return Err(format!("the header {name:?} has a character that HTTP does not allow"));
    }
    Ok(())
}
