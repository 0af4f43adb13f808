//! Compiles a RateLimit: one filter for each rule.

use std::time::Duration;

use isthmus_mesh::{
    model::{
        HeaderOperations, Pattern, StringMatch,
        filter::{
            Action, Bucket, Condition, Direction, Filter, Level, Limit, Property, QuotaHeaders, Rejection, Sharing,
        },
    },
    name::{HostScope, cluster_domain},
};

use crate::{
    compile::{inputs::located::Located, routing::virtual_service::matching::text},
    resource::rate_limit::{self as spec, Key, RateLimitSpec, RequestMatch, Rule, Scope},
};

/// Long enough for the first call to control, which opens a connection.
const DEFAULT_TIMEOUT: Duration = Duration::from_millis(250);
const DEFAULT_PERIOD: Duration = Duration::from_secs(1);

pub(crate) fn filters(located: &Located, spec: &RateLimitSpec) -> Vec<Filter> {
    let (timeout, failure_mode) = (spec.timeout.unwrap_or(DEFAULT_TIMEOUT), spec.failure_mode.unwrap_or_default());
    let sharing = (spec.scope == Scope::Cluster).then_some(Sharing { timeout, failure_mode });
    let filter = |rule: &Rule| Filter {
        origin: format!("{} rule {}", located.describe(), rule.name),
        labels: spec.selector.match_labels.clone(),
        directions: match spec.direction {
            spec::Direction::Inbound => vec![Direction::Inbound, Direction::Ingress],
            spec::Direction::Outbound => vec![Direction::Outbound],
        },
        level: Level::Route,
        conditions: conditions(&rule.condition, located.namespace()),
        action: Action::Limit(limit(rule, sharing)),
        is_fallback: false,
    };
    spec.rules.iter().map(filter).collect()
}

fn limit(rule: &Rule, sharing: Option<Sharing>) -> Limit {
    let per = rule.per.iter().map(|key| match key {
        Key::Route => Property::Route,
        Key::Caller => Property::Caller,
        Key::ClientAddress => Property::ClientAddress,
        Key::Host => Property::Host,
        Key::Path => Property::Path,
    });
    let per = per.chain(rule.per_headers.iter().map(|name| Property::Header(name.to_ascii_lowercase()))).collect();
    let rejection = Rejection {
        status: Rejection::TOO_MANY_REQUESTS,
        grpc_status: Some(Rejection::RESOURCE_EXHAUSTED),
        body: format!("the rate limit {} is exceeded (RL)\n", rule.name),
        headers: HeaderOperations { set: [(Rejection::MARK.into(), "true".into())].into(), ..Default::default() },
        quota_headers: Some(QuotaHeaders::Standard(rule.name.clone())),
    };
    let (period, burst) = (rule.period.unwrap_or(DEFAULT_PERIOD), rule.burst.unwrap_or(rule.requests).get());
    Limit { bucket: Bucket { requests: rule.requests.get(), period, burst }, per, sharing, rejection }
}

fn conditions(written: &RequestMatch, namespace: &str) -> Vec<Condition> {
    let routes = written.routes.iter();
    let routes = routes.flat_map(|name| [StringMatch::Exact(name.clone()), StringMatch::Prefix(format!("{name}."))]);
    let short_names = written.hosts.iter().filter(|name| !name.contains(['.', '*']));
    let hosts =
        short_names.map(|name| format!("{name}.{namespace}{}", cluster_domain::suffix())).chain(written.hosts.clone());
    let methods = written.methods.iter().map(|method| method.to_ascii_uppercase());
    let lists = [
        Condition::new(Property::RouteName, routes),
        Condition::new(Property::Host, hosts.map(|name| host(&name))),
        Condition::equals(Property::Port, &written.ports),
        Condition::new(Property::Caller, written.callers.iter().map(|name| caller(name))),
        Condition::equals(Property::Header(":method".into()), methods),
        Condition::new(Property::Path, written.path.iter().map(text)),
    ];
    let header =
        |(name, value): (&String, _)| Condition::new(Property::Header(name.to_ascii_lowercase()), [text(value)]);
    lists.into_iter().filter(|list| !list.any_of.is_empty()).chain(written.headers.iter().map(header)).collect()
}

/// Returns the comparison for [`Property::Host`]. All names of a service mean the same.
pub(crate) fn host(name: &str) -> StringMatch {
    let name = name.to_ascii_lowercase();
    match HostScope::split(&name) {
        Some((labels, _)) => wildcard(format!("{labels}{}", cluster_domain::suffix())),
        None => wildcard(name),
    }
}

fn caller(name: &str) -> StringMatch {
    match name.split_once('/') {
        Some(("spiffe:", _)) | None => StringMatch::Exact(name.into()),
        Some((namespace, account)) => wildcard(format!("spiffe://*/ns/{namespace}/sa/{account}")),
    }
}

/// Returns the comparison with a text in which `*` stands for anything but a slash.
fn wildcard(text: String) -> StringMatch {
    let pattern = text.contains('*').then(|| Pattern::new(&text.replace('.', "\\.").replace('*', "[^/]*")));
    pattern.and_then(Result::ok).map_or(StringMatch::Exact(text), StringMatch::Regex)
}
