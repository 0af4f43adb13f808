//! Selects the route of a connection that is not read as HTTP.

use std::{cmp::Reverse, net::IpAddr};

use super::head::Source;
use crate::model::{StreamMatch, StreamRoute};

/// The parts of a connection that routes match on.
#[derive(Clone, Copy, Debug)]
pub struct Connection<'a> {
    /// The port that the client connected to.
    pub port: u16,
    /// The address that it connected to. A client of the explicit proxy has none.
    pub address: Option<IpAddr>,
    /// The server name of its ClientHello, in lower case.
    pub server_name: Option<&'a str>,
    /// The workload of the proxy.
    pub source: Source<'a>,
}

impl Connection<'_> {
    /// Returns true if it meets a condition apart from the server names.
    fn meets(&self, rule: &StreamMatch) -> bool {
        let subnets = &rule.destination_subnets;
        let is_inside = |address: IpAddr| subnets.iter().any(|subnet| subnet.contains(&address.to_canonical()));
        rule.port.is_none_or(|port| port == self.port)
            && self.source.meets(&rule.source)
            && (subnets.is_empty() || self.address.is_some_and(is_inside))
    }

    /// Returns how closely a condition names the server. `None`: it is not met.
    fn specificity(&self, rule: &StreamMatch) -> Option<usize> {
        let name = self.server_name.unwrap_or_default();
        let of_host = |host: &String| match host.strip_prefix('*') {
            Some(suffix) => name.ends_with(suffix).then_some(host.len()),
            None => (host == name).then_some(usize::MAX),
        };
        let any_name = rule.sni_hosts.is_empty().then_some(0);
        rule.sni_hosts.iter().filter_map(of_host).max().or(any_name).filter(|_| self.meets(rule))
    }
}

/// Returns the route of a connection. As among Envoy's filter chains, the most specific server name wins, and then the
/// first route.
#[must_use]
pub fn find_stream<'r>(routes: &'r [StreamRoute], connection: &Connection<'_>) -> Option<&'r StreamRoute> {
    let matching = routes.iter().filter_map(|route| {
        let best = route.matches.iter().filter_map(|rule| connection.specificity(rule)).max();
        Some((best.or(route.matches.is_empty().then_some(0))?, route))
    });
    matching.min_by_key(|(specificity, _)| Reverse(*specificity)).map(|(_, route)| route)
}

/// Returns true if the route of a connection depends on its ClientHello.
#[must_use]
pub fn needs_server_name(routes: &[StreamRoute], connection: &Connection<'_>) -> bool {
    routes.iter().flat_map(|route| &route.matches).any(|rule| !rule.sni_hosts.is_empty() && connection.meets(rule))
}
