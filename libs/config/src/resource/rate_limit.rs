//! The kind RateLimit: token buckets for the requests of some workloads in its namespace.

use std::{
    collections::BTreeMap,
    num::{NonZeroU16, NonZeroU32},
    time::Duration,
};

use isthmus_mesh::{
    duration,
    model::filter::FailureMode,
    name::{ClusterName, ServiceName, SpiffeId, TrustDomain},
    re2::Pattern,
    telemetry::spec::WorkloadSelector,
};
use serde::Deserialize;

use super::istio::virtual_service::StringMatch;

/// Rules of one object.
const MAX_RULES: usize = 64;
const MILLISECOND: Duration = Duration::from_millis(1);
/// Buckets are kept in memory, so they do not suit longer quotas.
const MAX_PERIOD: Duration = Duration::from_secs(24 * 3600);
const MAX_TIMEOUT: Duration = Duration::from_secs(10);

/// `spec` of a RateLimit.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct RateLimitSpec {
    /// The workloads whose proxies apply it. Empty: all of the namespace.
    #[serde(default)]
    pub selector: WorkloadSelector,
    /// The requests that it counts.
    #[serde(default)]
    pub direction: Direction,
    /// Who shares a bucket.
    #[serde(default)]
    pub scope: Scope,
    /// What happens if control does not answer.
    pub failure_mode: Option<FailureMode>,
    /// How long a request waits for control.
    #[serde(default, deserialize_with = "duration::optional")]
    pub timeout: Option<Duration>,
    /// A request needs a token of every rule that it matches.
    pub rules: Vec<Rule>,
}

/// The requests of a workload that a limit counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub enum Direction {
    /// Those that it receives. All requests of an ingress are inbound.
    #[default]
    Inbound,
    /// Those that it sends to services.
    Outbound,
}

/// Who shares a bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub enum Scope {
    /// Each proxy has its own.
    #[default]
    Proxy,
    /// All selected proxies of a cluster.
    Cluster,
}

/// One limit.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Rule {
    /// Its name in responses.
    pub name: String,
    /// The requests that it is for.
    #[serde(default, rename = "match")]
    pub condition: RequestMatch,
    /// Requests that differ in one of these have different buckets.
    #[serde(default)]
    pub per: Vec<Key>,
    /// The same for headers.
    #[serde(default)]
    pub per_headers: Vec<String>,
    /// The requests in a period.
    pub requests: NonZeroU32,
    /// The period; a second if it is not set.
    #[serde(default, deserialize_with = "duration::optional")]
    pub period: Option<Duration>,
    /// The requests that may come at once; `requests` if it is not set.
    pub burst: Option<NonZeroU32>,
}

/// A condition: all fields that are set must match, and of a list one item.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct RequestMatch {
    /// Names of routes.
    pub routes: Vec<String>,
    /// Services, or hosts of an ingress. They may begin with `*.`.
    pub hosts: Vec<String>,
    /// Ports of the service or the ingress.
    pub ports: Vec<NonZeroU16>,
    /// Clients as `namespace/account`, `namespace/*` or a SPIFFE ID.
    pub callers: Vec<String>,
    /// Methods.
    pub methods: Vec<String>,
    /// The path.
    pub path: Option<StringMatch>,
    /// Headers by name.
    pub headers: BTreeMap<String, StringMatch>,
}

/// What separates the buckets of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum Key {
    /// The route.
    Route,
    /// The identity of the client.
    Caller,
    /// The IP address of the client.
    ClientAddress,
    /// The service, or the host at an ingress.
    Host,
    /// The path.
    Path,
}

impl RateLimitSpec {
    pub(crate) fn validation_errors(&self) -> Vec<(String, String)> {
        let is_local = self.scope == Scope::Proxy;
        let only_shared = "it concerns only limits that proxies share; set scope: Cluster, or leave it out";
        let mut errors = failed([
            ("rules", !(1..=MAX_RULES).contains(&self.rules.len()), "write 1 to 64 rules"),
            ("failureMode", is_local && self.failure_mode.is_some(), only_shared),
            ("timeout", is_local && self.timeout.is_some(), only_shared),
            ("timeout", is_outside(self.timeout, MAX_TIMEOUT), "write a time from 1ms to 10s"),
        ]);
        for (index, rule) in self.rules.iter().enumerate().take(MAX_RULES) {
            let is_repeated = self.rules.iter().take(index).any(|other| other.name == rule.name);
            let all = rule.errors(is_repeated, self.direction).into_iter().chain(rule.condition.errors());
            errors.extend(all.map(|(field, reason)| (format!("rules[{index}].{field}"), reason)));
        }
        errors.into_iter().map(|(field, reason)| (format!("spec.{field}"), reason)).collect()
    }
}

impl Rule {
    fn errors(&self, is_repeated: bool, direction: Direction) -> Vec<(String, String)> {
        let (is_outbound, no_caller) =
            (direction == Direction::Outbound, "only inbound requests have callers; use the selector");
        let is_name = |name: &String| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_graphic());
        failed([
            ("name", self.name.parse::<ClusterName>().is_err(), "write 1 to 63 of a-z, 0-9 and '-'"),
            ("name", is_repeated, "an earlier rule has this name; choose another one"),
            ("per", is_outbound && self.per.contains(&Key::Caller), no_caller),
            ("match.callers", is_outbound && !self.condition.callers.is_empty(), no_caller),
            ("period", is_outside(self.period, MAX_PERIOD), "write a time from 1ms to 24h"),
            ("perHeaders", !self.per_headers.iter().all(is_name), "write names of headers, such as x-api-key"),
        ])
    }
}

impl RequestMatch {
    fn errors(&self) -> Vec<(String, String)> {
        let is_domain = |name: &str| name.to_ascii_lowercase().parse::<TrustDomain>().is_ok();
        let is_host = |host: &String| host == "*" || is_domain(host.strip_prefix("*.").unwrap_or(host));
        let is_account = |(namespace, account): (&str, &str)| {
            ServiceName::new(namespace, namespace).is_ok() && (account == "*" || is_domain(account))
        };
        let is_caller = |id: &String| id.parse::<SpiffeId>().is_ok() || id.split_once('/').is_some_and(is_account);
        let mut errors = failed([
            ("match.hosts", !self.hosts.iter().all(is_host), "write host names without a port, or *.example.com"),
            (
                "match.callers",
                !self.callers.iter().all(is_caller),
                "write namespace/account, namespace/* or a SPIFFE ID",
            ),
        ]);
        let headers = self.headers.iter().map(|(name, text)| (format!("match.headers[{name}]"), text));
        for (field, text) in self.path.iter().map(|text| ("match.path".to_owned(), text)).chain(headers) {
            if text.exact.iter().chain(&text.prefix).count() + text.regex.iter().count() > 1 {
                errors.push((field, "write one of exact, prefix and regex".into()));
            } else if let Some(Err(reason)) = text.pattern().map(|pattern| Pattern::new(pattern.as_str())) {
                errors.push((field + ".regex", reason));
            }
        }
        errors
    }
}

fn is_outside(time: Option<Duration>, max: Duration) -> bool {
    time.is_some_and(|time| !(MILLISECOND..=max).contains(&time))
}

fn failed<const N: usize>(checks: [(&str, bool, &str); N]) -> Vec<(String, String)> {
    checks.into_iter().filter(|(_, fails, _)| *fails).map(|(field, _, reason)| (field.into(), reason.into())).collect()
}
