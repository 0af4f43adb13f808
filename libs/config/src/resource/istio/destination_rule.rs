//! The kind DestinationRule as Istio publishes it. As in its protobuf form, a plain number that is 0 counts as not set.

mod connection_pool;
mod load_balancer;
mod validation;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use isthmus_mesh::{
    duration,
    model::{ClientTlsMode, ProxyProtocol as ProxyProtocolVersion},
};
use serde::Deserialize;

pub use self::{
    connection_pool::{ConnectionPool, H2UpgradePolicy, Http2KeepAlive, HttpSettings, TcpKeepalive, TcpSettings},
    load_balancer::{
        ConsistentHash, CookieAttribute, Distribute, HttpCookie, LoadBalancer, LocalityLbSetting, Maglev,
        RegionFailover, RingHash, SimpleLb, Warmup,
    },
};
use super::{PortSelector, at_least_1ms};

/// `spec` of a DestinationRule.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct DestinationRuleSpec {
    /// The service, or a wildcard for several.
    pub host: String,
    /// For all of the service's endpoints.
    #[serde(default)]
    pub traffic_policy: Option<Box<TrafficPolicy>>,
    /// Named subsets of the endpoints.
    #[serde(default)]
    pub subsets: Vec<Subset>,
    /// The namespaces whose clients it is for: names, `.` for its own, `*` for all. Empty: all.
    #[serde(default)]
    pub export_to: Vec<String>,
    /// The clients in its own namespace that it is for.
    #[serde(default)]
    pub workload_selector: Option<ClientSelector>,
}

impl DestinationRuleSpec {
    /// Returns the Secrets that it names, each with the path of its field.
    #[must_use]
    pub fn credential_names(&self) -> Vec<(String, String)> {
        let settings = self.policies().into_iter().filter_map(|(path, policy)| Some((path, policy.tls?)));
        let names = settings.flat_map(|(path, tls)| {
            [("credentialName", tls.credential_name), ("caCertCredentialName", tls.ca_cert_credential_name)]
                .map(|(field, name)| (format!("{path}.tls.{field}"), name))
        });
        names.filter(|(_, name)| !name.is_empty()).collect()
    }

    /// Returns the policies of all levels, each with the path of its field.
    #[must_use]
    pub fn policies(&self) -> Vec<(String, TrafficPolicy)> {
        let subsets = self.subsets.iter().enumerate();
        let subsets = subsets.map(|(index, subset)| (format!("spec.subsets[{index}]"), &subset.traffic_policy));
        let mut all = vec![];
        for (parent, policy) in std::iter::once(("spec".to_owned(), &self.traffic_policy)).chain(subsets) {
            let Some(policy) = policy.as_deref() else { continue };
            all.push((format!("{parent}.trafficPolicy"), policy.clone()));
            for (index, port) in policy.port_level_settings.iter().enumerate() {
                all.push((format!("{parent}.trafficPolicy.portLevelSettings[{index}]"), port.policy()));
            }
        }
        all
    }

    /// Returns each region that a `localityLbSetting` in force names, with the path of its entry.
    pub(crate) fn named_regions(&self) -> BTreeSet<(String, String)> {
        let mut named = BTreeSet::new();
        for (path, policy) in self.policies() {
            let setting = policy.load_balancer.and_then(|balancer| balancer.locality_lb_setting);
            let Some(setting) = setting.filter(|setting| setting.enabled != Some(false)) else { continue };
            let mut add = |list: &str, index: usize, locality: &str| {
                let region = locality.split_once('/').map_or(locality, |(region, _)| region);
                if !region.is_empty() && !region.contains('*') {
                    named.insert((format!("{path}.loadBalancer.localityLbSetting.{list}[{index}]"), region.to_owned()));
                }
            };
            for (index, entry) in setting.failover.iter().enumerate() {
                add("failover", index, &entry.from);
                add("failover", index, &entry.to);
            }
            for (index, entry) in setting.distribute.iter().enumerate() {
                entry.to.keys().chain([&entry.from]).for_each(|locality| add("distribute", index, locality));
            }
        }
        named
    }
}

/// Selects clients by their labels.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct ClientSelector {
    /// The labels that a client must have.
    pub match_labels: BTreeMap<String, String>,
}

/// A named subset.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Subset {
    /// Its name.
    pub name: String,
    /// The labels of its endpoints.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Each field that is set takes the place of the rule's.
    #[serde(default)]
    pub traffic_policy: Option<Box<TrafficPolicy>>,
}

/// How clients use the endpoints.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct TrafficPolicy {
    /// The choice of locality and endpoint.
    pub load_balancer: Option<LoadBalancer>,
    /// Limits of connections and requests.
    pub connection_pool: Option<ConnectionPool>,
    /// Outlier detection.
    pub outlier_detection: Option<OutlierDetection>,
    /// TLS to the endpoints.
    pub tls: Option<ClientTlsSettings>,
    /// Policies for single ports. They inherit nothing.
    pub port_level_settings: Vec<PortTrafficPolicy>,
    /// The target of TCP connections through an HTTP proxy.
    pub tunnel: Option<TunnelSettings>,
    /// The PROXY protocol to the endpoints.
    pub proxy_protocol: Option<ProxyProtocol>,
    /// The limit of concurrent retries.
    pub retry_budget: Option<RetryBudget>,
}

/// The policy for one port.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct PortTrafficPolicy {
    /// The port of the service.
    pub port: Option<PortSelector>,
    /// As in [`TrafficPolicy`].
    pub load_balancer: Option<LoadBalancer>,
    /// As in [`TrafficPolicy`].
    pub connection_pool: Option<ConnectionPool>,
    /// As in [`TrafficPolicy`].
    pub outlier_detection: Option<OutlierDetection>,
    /// As in [`TrafficPolicy`].
    pub tls: Option<ClientTlsSettings>,
}

impl PortTrafficPolicy {
    /// Returns its settings as a policy of their own.
    #[must_use]
    pub fn policy(&self) -> TrafficPolicy {
        let Self { load_balancer, connection_pool, outlier_detection, tls, .. } = self.clone();
        TrafficPolicy { load_balancer, connection_pool, outlier_detection, tls, ..TrafficPolicy::default() }
    }
}

/// Outlier detection.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct OutlierDetection {
    /// The former name of `consecutiveGatewayErrors`.
    pub consecutive_errors: u32,
    /// If true, attempts without a response are counted apart.
    pub split_external_local_origin_errors: bool,
    /// The limit for these; 5 by default.
    pub consecutive_local_origin_failures: Option<u32>,
    /// Consecutive 502, 503 and 504 after which an endpoint is ejected.
    pub consecutive_gateway_errors: Option<u32>,
    /// Consecutive failures after which an endpoint is ejected; 5 by default, 0: never.
    #[serde(rename = "consecutive5xxErrors")]
    pub consecutive_5xx_errors: Option<u32>,
    /// The time between the moments at which ejections end; 10 s by default.
    #[serde(deserialize_with = "at_least_1ms")]
    pub interval: Option<Duration>,
    /// Duration of the first ejection; 30 s by default.
    #[serde(deserialize_with = "at_least_1ms")]
    pub base_ejection_time: Option<Duration>,
    /// Maximum percentage of ejected endpoints; 10 by default.
    pub max_ejection_percent: u32,
    /// The percentage of healthy endpoints below which ejections have no effect.
    pub min_health_percent: u32,
    /// The statuses that are failures; 5xx by default.
    pub outlier_detection_http_error_codes: Vec<u16>,
    /// The percentage of failures in an interval at which an endpoint is ejected.
    pub failure_percentage_threshold: Option<u32>,
}

/// TLS to the endpoints. An empty text counts as not set.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct ClientTlsSettings {
    /// The mode.
    pub mode: ClientTlsMode,
    /// The file with the client's certificate.
    pub client_certificate: String,
    /// The file with the client's key.
    pub private_key: String,
    /// The file with root certificates.
    pub ca_certificates: String,
    /// The file with revocation lists.
    pub ca_crl: String,
    /// The Secret that takes the place of the files.
    pub credential_name: String,
    /// The Secret with root certificates.
    pub ca_cert_credential_name: String,
    /// Names of which the server's certificate must have one.
    pub subject_alt_names: Vec<String>,
    /// The server name.
    pub sni: String,
    /// If true, any certificate is accepted.
    pub insecure_skip_verify: bool,
}

/// The target of TCP connections through an HTTP proxy.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct TunnelSettings {
    /// `CONNECT`, the default, or `POST`.
    #[serde(default)]
    pub protocol: String,
    /// Its name or address.
    pub target_host: String,
    /// Its port.
    pub target_port: u16,
}

/// The PROXY protocol to the endpoints.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct ProxyProtocol {
    /// The version.
    pub version: ProxyProtocolVersion,
}

/// The limit of concurrent retries.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct RetryBudget {
    /// The percentage of the requests; 20 by default.
    pub percent: Option<f64>,
    /// Retries that are always allowed; 3 by default.
    pub min_retry_concurrency: u32,
    /// How long a request counts. By default, while it is in flight.
    #[serde(deserialize_with = "duration::optional")]
    pub budget_interval: Option<Duration>,
}
