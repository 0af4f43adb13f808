//! Finds the route of a port whose weights other clusters follow.

use isthmus_mesh::{
    model::{HttpMatch, Routing, StreamMatch, StringMatch, WeightedDestination},
    name::ServiceName,
    statement::{Port, Protocol},
};

/// Returns the destinations of the default route of a port of `service`, if a rollout manages them.
pub(super) fn of<'a>(
    routing: &'a Routing,
    port: &Port,
    service: &ServiceName,
    is_flagger: bool,
) -> Option<&'a [WeightedDestination]> {
    let number = port.port;
    let http = routing.routes.iter().filter_map(|route| {
        let conditions = route.matches.iter().filter(|condition| condition.port.is_none_or(|one| one == number));
        Candidate::new(&route.destinations, route.matches.is_empty(), conditions.map(matches_all_requests))
    });
    let streams = routing.stream_routes.iter().filter_map(|route| {
        let conditions = route.matches.iter().filter(|condition| condition.port.is_none_or(|one| one == number));
        Candidate::new(&route.destinations, route.matches.is_empty(), conditions.map(matches_all_streams))
    });
    let of_requests = || default_of(http, service, is_flagger);
    let of_streams = || default_of(streams, service, is_flagger);
    match port.protocol {
        Protocol::Tcp | Protocol::Tls => of_streams(),
        Protocol::Detect => of_requests().or_else(of_streams),
        Protocol::Http | Protocol::Http2 | Protocol::Grpc => of_requests(),
    }
}

/// A route that applies to a port.
struct Candidate<'a> {
    destinations: &'a [WeightedDestination],
    matches_all: bool,
}

impl<'a> Candidate<'a> {
    /// `conditions` says of each condition for the port whether it matches everything.
    fn new(
        destinations: &'a [WeightedDestination],
        is_unconditional: bool,
        conditions: impl Iterator<Item = bool>,
    ) -> Option<Self> {
        let matches_all = if is_unconditional { true } else { conditions.max()? };
        Some(Self { destinations, matches_all })
    }
}

/// The default route is the first one that matches everything. If all have conditions, it is the last one that the tool
/// weighs. Flagger writes all routes, and puts that one last. Beside a Rollout, a route with a single destination is one that
/// pins some requests to a version.
fn default_of<'a>(
    routes: impl Iterator<Item = Candidate<'a>>,
    service: &ServiceName,
    is_flagger: bool,
) -> Option<&'a [WeightedDestination]> {
    let mut last = None;
    for Candidate { destinations, matches_all } in routes {
        let is_managed = destinations.iter().any(|to| to.part_of.as_deref() == Some(service));
        // A route without destinations only answers the requests that the others leave.
        if matches_all && !destinations.is_empty() {
            return is_managed.then_some(destinations);
        }
        if matches_all {
            break;
        }
        if is_managed && (is_flagger || destinations.len() > 1) {
            last = Some(destinations);
        }
    }
    last
}

fn matches_all_requests(condition: &HttpMatch) -> bool {
    let is_root = |uri: &StringMatch| match uri {
        StringMatch::Prefix(prefix) | StringMatch::PathPrefix(prefix) => matches!(prefix.as_str(), "" | "/"),
        _ => false,
    };
    let rest = HttpMatch { uri: None, port: None, name: String::new(), ignore_uri_case: false, ..condition.clone() };
    condition.uri.as_ref().is_none_or(is_root) && rest == HttpMatch::default()
}

fn matches_all_streams(condition: &StreamMatch) -> bool {
    StreamMatch { port: None, ..condition.clone() } == StreamMatch::default()
}
