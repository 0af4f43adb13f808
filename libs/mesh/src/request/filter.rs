//! The filters that apply to a request, and what they want of it.

mod charge;
mod metadata;
mod order;
mod requirements;
mod switches;

use std::{borrow::Cow, cmp::Reverse, net::IpAddr};

pub use self::{
    charge::{Charge, charges, descriptors},
    metadata::unset_namespaces,
    order::{Phase, Step},
    requirements::{Requirements, requirements, rule_requirements},
    switches::{Code, authorizers, code, compressors, is_turned_on},
};
use super::{
    headers::Formats,
    path::normalize,
    response_flag::ResponseFlag,
    route::{RequestHead, split_authority},
};
use crate::{
    model::{
        HeaderOperations,
        filter::{
            Action, BodyFormat, Condition, ConnectionSettings, Direction, Filter, Property, ProtocolOptions,
            ReplyMapper, SIDECAR_GATEWAY,
        },
        ingress::Normalization,
    },
    name::SpiffeId,
    telemetry::attribute::{Attribute, Attributes, Value},
};

/// The filters of one proxy for one direction.
#[derive(Debug, Default)]
pub struct Chain {
    /// From the most specific level to the most general one, which is the order of Envoy's changes of headers.
    pub filters: Vec<Filter>,
    /// The formats in the headers that they set.
    pub formats: Formats,
    /// True if one of them asks an authorizer.
    pub has_authorizers: bool,
    /// The filters that run before routing, in their order.
    pub steps: Vec<Step>,
    /// True if some steps pass data to each other: scripts, checks of tokens, decompressors, and authorizers that wait for
    /// metadata.
    pub has_ordered_steps: bool,
    /// True if a filter has a condition on [`Property::Gateway`].
    pub needs_gateway: bool,
    /// True if a step depends on the route. Otherwise the route need not be chosen before each of them.
    pub steps_need_route: bool,
    /// The filters for whole connections, in their order.
    of_connections: Vec<Filter>,
}

impl Chain {
    /// Prepares filters for requests.
    #[must_use]
    pub fn new(all: Vec<Filter>) -> Self {
        let (of_connections, mut filters): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|filter| filter.action.is_of_connections());
        filters.sort_by_key(|filter| Reverse(filter.level));
        let formats = Formats::new(filters.iter().filter_map(header_operations));
        let has_authorizers = filters.iter().any(|filter| matches!(filter.action, Action::Authorize(_)));
        metadata::enable_unreachable_authorizers(&mut filters);
        let steps = order::steps(&filters);
        let has_ordered_steps = filters.iter().any(|filter| order::is_ordered(&filter.action));
        let needs_gateway = filters
            .iter()
            .flat_map(|filter| &filter.conditions)
            .any(|condition| condition.property == Property::Gateway);
        let steps_need_route = filters.iter().any(|filter| depends_on_route(&filter.action));
        Self {
            filters,
            formats,
            has_authorizers,
            steps,
            has_ordered_steps,
            needs_gateway,
            steps_need_route,
            of_connections,
        }
    }

    /// Returns the host and port of a cluster that a patch has added. A namespace's own patch comes last, and counts.
    #[must_use]
    pub fn cluster(&self, name: &str) -> Option<(&str, u16)> {
        self.filters.iter().rev().find_map(|filter| match &filter.action {
            Action::Cluster(own) if own.name == name => Some((own.host.as_str(), own.port)),
            _ => None,
        })
    }

    /// Returns the settings of a connection. A patch may name any of `ports`. `server_name` is empty without TLS.
    #[must_use]
    pub fn connection_settings(&self, ports: &[u16], server_name: &str) -> ConnectionSettings {
        let mut merged = ConnectionSettings::default();
        for filter in &self.of_connections {
            if let Action::Connection { settings, .. } = &filter.action
                && selects_connection(filter, ports, server_name)
            {
                merged = merged.merge(settings);
            }
        }
        merged
    }

    /// Returns the options of a connection, which is described as for [`Self::connection_settings`].
    #[must_use]
    pub fn protocol_options(&self, ports: &[u16], server_name: &str) -> ProtocolOptions {
        let mut merged = ProtocolOptions::default();
        for filter in &self.of_connections {
            if let Action::Protocol { options, .. } = &filter.action
                && selects_connection(filter, ports, server_name)
            {
                merged.merge(options);
            }
        }
        merged
    }

    /// Returns the filters whose conditions a request meets.
    #[must_use]
    pub fn applicable(&self, request: &Call<'_>) -> Vec<&Filter> {
        self.filters.iter().filter(|filter| request.meets(&filter.conditions)).collect()
    }
}

fn depends_on_route(action: &Action) -> bool {
    match action {
        Action::Script(own) => own.source.iter().any(|source| source.contains("routeName")),
        _ => matches!(action, Action::Switch(_) | Action::RouteScript(_) | Action::RouteRequirement(_)),
    }
}

/// Returns true if a filter is for a connection to any of `ports` with this server name.
#[must_use]
pub fn selects_connection(filter: &Filter, ports: &[u16], server_name: &str) -> bool {
    let (Action::Connection { server_name: wanted, .. }
    | Action::Protocol { server_name: wanted, .. }
    | Action::AccessLog { server_name: wanted, .. }) = &filter.action
    else {
        return false;
    };
    wanted.as_ref().is_none_or(|wanted| wanted.matches(&server_name.to_ascii_lowercase()))
        && filter.conditions.iter().all(|condition| ports.iter().any(|port| names_port(condition, *port)))
}

fn names_port(condition: &Condition, port: u16) -> bool {
    condition.any_of.iter().any(|one| one.matches(itoa::Buffer::new().format(port)))
}

fn header_operations(filter: &Filter) -> Option<&HeaderOperations> {
    Some(match &filter.action {
        Action::Limit(limit) => &limit.rejection.headers,
        Action::LocalLimit(limit) => &limit.rejection.headers,
        Action::GlobalLimit(limit) => &limit.rejection.headers,
        Action::RequestHeaders(change) | Action::ResponseHeaders(change) => &change.operations,
        Action::MapReply(mapper) => &mapper.headers,
        _ => return None,
    })
}

/// How a request reached a proxy. None of it is the client's word.
#[derive(Clone, Copy, Debug)]
pub struct Arrival<'a> {
    /// Its way through the proxy.
    pub direction: Direction,
    /// The host of the service, at a sidecar.
    pub service: Option<&'a str>,
    /// `http` or `https`.
    pub scheme: &'a str,
    /// See [`Property::Port`].
    pub port: u16,
    /// See [`Property::TargetPort`].
    pub target_port: u16,
    /// The identity of the client.
    pub caller: Option<&'a SpiffeId>,
    /// The address of the client.
    pub client: Option<IpAddr>,
    /// The Gateway at an ingress. See [`Property::Gateway`].
    pub gateway: Option<&'a str>,
}

/// What tells the route of a request from others.
#[derive(Clone, Copy, Debug, Default)]
pub struct RouteId<'a> {
    /// See [`Property::RouteName`].
    pub name: &'a str,
    /// See [`Property::Route`].
    pub origin: &'a str,
    /// See [`Property::RouteTable`].
    pub table: &'a str,
}

/// A request as filters see it.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    /// Its head.
    pub head: RequestHead<'a>,
    /// Its connection.
    pub arrival: Arrival<'a>,
    /// Its route.
    pub route: RouteId<'a>,
}

impl<'a> Call<'a> {
    /// Returns true if the request meets all conditions.
    #[must_use]
    pub fn meets(&self, conditions: &[Condition]) -> bool {
        conditions.iter().all(|condition| {
            let Condition { property, any_of, is_negated } = condition;
            let matches = self.value(property).is_some_and(|value| any_of.iter().any(|one| one.matches(&value)));
            // A patch names the listener of an ingress by the port of the proxy or by that of the Gateway.
            let is_of_listener = *property == Property::TargetPort && self.arrival.direction == Direction::Ingress;
            (matches || is_of_listener && names_port(condition, self.arrival.port)) != *is_negated
        })
    }

    fn value(&self, property: &Property) -> Option<Cow<'a, str>> {
        let Self { head, arrival, route } = self;
        let requested_host = || split_authority(head.authority).0.trim_end_matches('.').to_ascii_lowercase().into();
        Some(match property {
            Property::Header(name) => head.header(name)?,
            Property::QueryParameter(name) => head.query_parameter(name)?.into(),
            Property::Path => {
                let path = head.path_and_query().0;
                match normalize(path.as_bytes(), Normalization::DecodeAndMergeSlashes) {
                    Some(Cow::Owned(normal)) => String::from_utf8_lossy(&normal).into_owned().into(),
                    _ => path.into(),
                }
            }
            Property::Host => arrival.service.map_or_else(requested_host, Cow::from),
            Property::Port => head.port.to_string().into(),
            Property::TargetPort => arrival.target_port.to_string().into(),
            Property::RouteName => route.name.into(),
            Property::Route => route.origin.into(),
            Property::RouteTable => arrival.service.unwrap_or(route.table).into(),
            Property::Gateway if arrival.direction == Direction::Ingress => arrival.gateway?.into(),
            Property::Gateway => SIDECAR_GATEWAY.into(),
            Property::Caller => arrival.caller?.to_string().into(),
            Property::ClientAddress => arrival.client?.to_canonical().to_string().into(),
        })
    }
}

/// Returns the first mapper for a response of the proxy itself.
#[must_use]
pub fn reply_mapper<'a>(filters: &[&'a Filter], status: u16, flag: Option<ResponseFlag>) -> Option<&'a ReplyMapper> {
    let has_flag =
        |flags: &Vec<String>| flag.is_some_and(|flag| flags.is_empty() || flags.iter().any(|one| one == flag.as_str()));
    filters.iter().find_map(|filter| {
        let Action::MapReply(mapper) = &filter.action else { return None };
        let has_status = mapper.statuses.iter().all(|range| range.contains(&status));
        (has_status && mapper.flags.as_ref().is_none_or(has_flag)).then_some(&**mapper)
    })
}

/// Returns the body of a response of the proxy itself, in which `%LOCAL_REPLY_BODY%` stands for `text`.
pub fn format_reply(format: &BodyFormat, text: &str, request: &impl Attributes) -> String {
    let reply = Reply { text, request };
    match format {
        BodyFormat::Text(template) => template.text(&reply),
        BodyFormat::Json(template) => template.text(&reply),
    }
}

struct Reply<'a, A> {
    text: &'a str,
    request: &'a A,
}

impl<A: Attributes> Attributes for Reply<'_, A> {
    fn value(&self, attribute: &Attribute) -> Option<Value<'_>> {
        match attribute {
            Attribute::LocalReplyBody => Some(Value::Text(self.text.into())),
            _ => self.request.value(attribute),
        }
    }
}
