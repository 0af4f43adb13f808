//! The filters of a port: those that guard it, those that refuse every call, and its rate limits.

use std::time::Duration;

use isthmus_mesh::{
    model::{
        Resource, StringMatch,
        filter::{Action, Bucket, Condition, Direction, Filter, Filters, Property},
        security::internal::is_gateway_condition,
    },
    name::SpiffeId,
    readiness::Kind,
    request::filter::{Arrival, Call, RouteId, charges},
};
use serde::{Deserialize, Serialize};

use super::{
    configuration::Configuration,
    digest::{Digest, json},
    fault::{Fault, object_of},
    pods::Pods,
    policies::bare_request,
};
use crate::resource::istio::script::is_guard;

const MINUTE: Duration = Duration::from_secs(60);

/// A request at the proxy of some pods, as far as it is known.
#[derive(Clone, Copy)]
pub(super) struct Request<'a> {
    pub(super) pods: &'a Pods,
    pub(super) direction: Direction,
    /// The name of the called service in its cluster, or the public host at an ingress.
    pub(super) host: &'a str,
    pub(super) port: u16,
    pub(super) caller: Option<&'a SpiffeId>,
    /// Empty: it is not known.
    pub(super) method: &'a str,
    /// The key of its Gateway, at an ingress.
    pub(super) gateway: Option<&'a str>,
}

/// A rate limit of all pods together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Limit {
    pub(super) per_minute: u64,
    pub(super) object: String,
    pub(super) reach: Reach,
}

/// The requests that share the bucket of a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Reach {
    All,
    /// All requests of the call, but not those of all callers.
    Call,
    /// A part of unknown size. The digest tells it from other parts.
    Part(Digest),
}

impl Limit {
    pub(super) fn fault(&self) -> Fault {
        let Self { per_minute, object, .. } = self;
        let rate = if per_minute % 60 == 0 {
            format!("{} a second", per_minute / 60)
        } else {
            format!("{per_minute} a minute")
        };
        let reason = format!("would exceed a rate limit: {object} allows {rate}");
        Fault::loss(Kind::RateLimit, object, reason, format!("raise the limit of {object}"))
    }
}

/// A filter that may refuse requests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct GuardingFilter {
    pub(super) object: String,
    pub(super) sort: Digest,
    pub(super) content: Digest,
}

impl GuardingFilter {
    const RESPONSE: &str = "response";

    pub(super) fn new(filter: &Filter) -> Option<Self> {
        let (sort, content) = match &filter.action {
            // The address of an authorizer is regional, and JWT rules are compared by themselves.
            Action::Authorize(_) => ("authorizer", String::new()),
            Action::Authenticate(own) => ("token", json(&own.rules)),
            Action::Respond(response) if response.status >= 400 => (Self::RESPONSE, json(&filter.conditions)),
            action if action.sources().any(is_guard) => ("script", action.sources().collect()),
            _ => return None,
        };
        Some(Self { object: object_of(&filter.origin), sort: Digest::of(sort), content: Digest::of_secret(content) })
    }

    /// Returns true if it denies requests in the place of an object that cannot run.
    pub(super) fn denies_for(&self, object: &str) -> bool {
        self.object == object && self.sort == Digest::of(Self::RESPONSE)
    }
}

impl<'a> Request<'a> {
    pub(super) fn inbound(pods: &'a Pods, host: &'a str, port: u16) -> Self {
        Self { pods, direction: Direction::Inbound, host, port, caller: None, method: "", gateway: None }
    }

    pub(super) fn outbound(pods: &'a Pods, host: &'a str, port: u16) -> Self {
        Self { direction: Direction::Outbound, ..Self::inbound(pods, host, port) }
    }

    /// Returns the lowest limit that is for all such requests.
    pub(super) fn lowest_limit(&self, configuration: &Configuration, proxies: u64) -> Option<Limit> {
        self.limits(&self.filters(configuration), proxies).into_iter().filter(|limit| limit.reach == Reach::All).min()
    }

    fn as_call(&self) -> Call<'a> {
        let Self { pods, direction, host, port, caller, method, gateway } = *self;
        let target_port = if direction == Direction::Outbound { port } else { pods.target(port) };
        let arrival = Arrival {
            direction,
            service: Some(host),
            scheme: "http",
            port,
            target_port,
            caller,
            client: None,
            gateway,
        };
        Call { head: bare_request(method, port), arrival, route: RouteId::default() }
    }

    fn knows(&self, property: &Property) -> bool {
        match property {
            Property::Port | Property::TargetPort => true,
            Property::Host => !self.host.starts_with('*'),
            Property::Gateway | Property::RouteTable => self.direction != Direction::Ingress,
            Property::Caller => self.caller.is_some(),
            Property::Header(name) => name == ":method" && !self.method.is_empty(),
            _ => false,
        }
    }

    fn decides(&self, condition: &Condition) -> bool {
        self.knows(&condition.property)
            || self.gateway.is_some() && is_gateway_condition(condition)
            || condition.property == Property::Path && condition.any_of.iter().any(is_any_path)
    }

    pub(super) fn is_certain(&self, filter: &Filter) -> bool {
        filter.conditions.iter().all(|condition| self.decides(condition))
    }

    /// Returns the filters that may apply.
    pub(super) fn filters<'c>(&self, configuration: &'c Configuration) -> Vec<&'c Filter> {
        let of_namespace = |namespace| match configuration.view.resource(&Filters::key(namespace)) {
            Some(Resource::Filters(all)) if self.pods.is_ambient => all.for_shared_process(),
            Some(Resource::Filters(all)) if self.pods.has_proxy => all.current().collect(),
            _ => vec![],
        };
        let may_meet = |condition| !self.decides(condition) || self.as_call().meets(std::slice::from_ref(condition));
        let applies = |filter: &&'c Filter| {
            filter.directions.contains(&self.direction)
                && filter.labels.iter().all(|(name, value)| self.pods.labels.get(name) == Some(value))
                && filter.conditions.iter().all(may_meet)
        };
        [None, Some(self.pods.service.namespace())].into_iter().flat_map(of_namespace).filter(applies).collect()
    }

    /// Returns the object that answers every such request with an error.
    pub(super) fn refused_by(&self, filters: &[&Filter]) -> Option<String> {
        let refuses = |filter: &Filter| matches!(&filter.action, Action::Respond(response) if response.status >= 400);
        filters.iter().find(|filter| refuses(filter) && self.is_certain(filter)).map(|filter| object_of(&filter.origin))
    }

    /// Returns the limits, if the requests are spread evenly over this number of proxies.
    pub(super) fn limits(&self, filters: &[&Filter], proxies: u64) -> Vec<Limit> {
        let mut limits = vec![];
        for filter in filters {
            let Action::Limit(limit) = &filter.action else { continue };
            let is_whole =
                |request: &Self| request.is_certain(filter) && limit.per.iter().all(|key| request.knows(key));
            let reach = if is_whole(&Self { caller: None, method: "", ..*self }) {
                Reach::All
            } else if is_whole(self) {
                Reach::Call
            } else {
                Reach::Part(Digest::of_secret(json(&(&filter.conditions, &limit.per))))
            };
            let buckets = if limit.sharing.is_some() { 1 } else { proxies };
            limits.push(Limit {
                per_minute: per_minute(limit.bucket, buckets),
                object: object_of(&filter.origin),
                reach,
            });
        }
        // Envoy's limits replace each other by level. The highest random number leaves those that are always enforced.
        let mut local = filters.to_vec();
        local.retain(|filter| matches!(filter.action, Action::LocalLimit(_)) && self.is_certain(filter));
        if let Some(filter) = local.iter().max_by_key(|filter| filter.level) {
            for charge in charges(&local, &self.as_call(), || u32::MAX).iter().filter(|one| one.rejection.is_some()) {
                let object = object_of(&filter.origin);
                limits.push(Limit { per_minute: per_minute(charge.bucket, proxies), object, reach: Reach::All });
            }
        }
        limits
    }
}

pub(super) fn is_any_path(path: &StringMatch) -> bool {
    matches!(path, StringMatch::Prefix(prefix) | StringMatch::PathPrefix(prefix) if prefix.is_empty() || prefix == "/")
}

fn per_minute(bucket: Bucket, buckets: u64) -> u64 {
    let requests = u128::from(bucket.requests) * u128::from(buckets.max(1)) * MINUTE.as_millis();
    u64::try_from(requests.div_ceil(bucket.period.as_millis().max(1))).unwrap_or(u64::MAX)
}
