//! The HTTP and TLS routes of one object at a Gateway. A Gateway with many routes has a resource for each object, so that
//! a change sends only its own object. Proxies read these resources since wire version 3.

use std::{cmp::Reverse, collections::BTreeMap};

use serde::{Deserialize, Serialize};

use super::{Api, Ingress, ServerRoutes, VirtualHost};
use crate::{
    json_size::json_size,
    model::{HttpRoute, Resource, StreamRoute, is_default},
};

/// The most bytes of routes in one resource. A proxy reads messages of up to 16 MiB.
pub const MAX_ROUTE_BYTES: usize = 14 << 20;
/// Stands between the Gateway and the object in a key.
const SEPARATOR: &str = "/@";

/// How specific a route of the Gateway API is. The greater rank comes first, whichever object has the route.
pub type Rank = [usize; 6];

/// What a VirtualService, an HTTPRoute, a GRPCRoute or a TLSRoute adds to the servers of one Gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct IngressRoutes {
    /// The key of the Gateway.
    pub gateway: String,
    /// `Kind/namespace/name` of the object.
    pub object: String,
    /// When the object was created, in Unix milliseconds. The routes of older objects come first.
    pub created_ms: u64,
    /// Orders objects of the same age.
    pub tie_breaker: String,
    /// Its routes at each server.
    pub virtual_hosts: Vec<AttachedHost>,
}

/// The routes of an object at one server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AttachedHost {
    /// The `id` of the server. The routes have no effect while the Gateway has no such server.
    pub server: u64,
    /// The hosts.
    pub hosts: Vec<String>,
    /// The routes.
    pub routes: Vec<HttpRoute>,
    /// The rank of each route. The routes of a VirtualService have no ranks.
    #[serde(skip_serializing_if = "is_default")]
    pub ranks: Vec<Rank>,
    /// A route for connections, in place of `routes`. Each of its conditions has server names, which `hosts` cover.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stream: Option<StreamRoute>,
}

impl AttachedHost {
    /// Attaches a route for connections with certain server names.
    #[must_use]
    pub fn of_stream(server: u64, route: StreamRoute) -> Self {
        // In a table of hosts, a wildcard ends at a dot or a hyphen. Any other wildcard is tried for all names.
        let is_within_word = |name: &str| name.strip_prefix('*').is_some_and(|rest| !rest.starts_with(['.', '-']));
        let hosts =
            route.server_names().map(|name| if is_within_word(name) { "*" } else { name }).map(String::from).collect();
        Self { server, hosts, stream: Some(route), ..Self::default() }
    }
}

impl IngressRoutes {
    /// Returns its key in the feed, which begins with the key of its Gateway.
    #[must_use]
    pub fn key(&self) -> String {
        Self::key_prefix(&self.gateway) + self.object.as_str()
    }

    /// Returns what the keys of all routes of a Gateway begin with.
    #[must_use]
    pub fn key_prefix(gateway: &str) -> String {
        format!("{gateway}{SEPARATOR}")
    }

    /// Returns the key of the Gateway, if `key` is that of its routes.
    #[must_use]
    pub fn gateway_of(key: &str) -> Option<&str> {
        let (gateway, _) = key.split_once(SEPARATOR)?;
        gateway.starts_with("ingress/").then_some(gateway)
    }

    /// Returns a resource if it is of this kind.
    #[must_use]
    pub fn of(resource: &Resource) -> Option<&Self> {
        if let Resource::IngressRoutes(routes) = resource { Some(&**routes) } else { None }
    }

    /// Returns its sort key among the objects of a Gateway.
    #[must_use]
    pub fn precedence(&self) -> (u64, &str, &str) {
        (self.created_ms, &self.tie_breaker, &self.object)
    }

    /// Returns about how many bytes [`Ingress::with_routes`] adds for it. Ranked routes are repeated for each host.
    #[must_use]
    pub fn joined_size(&self) -> usize {
        let copies = |attached: &AttachedHost| if attached.ranks.is_empty() { 1 } else { attached.hosts.len() };
        self.virtual_hosts.iter().map(|attached| json_size(attached).saturating_mul(copies(attached))).sum()
    }
}

impl Ingress {
    /// Returns the Gateway with these routes in its servers.
    #[must_use]
    pub fn with_routes(mut self, mut objects: Vec<&IngressRoutes>) -> Self {
        objects.sort_by_key(|&object| object.precedence());
        let mut by_server = BTreeMap::<u64, Vec<&AttachedHost>>::new();
        for attached in objects.into_iter().flat_map(|object| &object.virtual_hosts) {
            by_server.entry(attached.server).or_default().push(attached);
        }
        for server in &mut self.servers {
            let attached = by_server.remove(&std::mem::take(&mut server.id)).unwrap_or_default();
            let streams = attached.iter().filter_map(|one| one.stream.as_ref());
            if server.takes_names_of_routes(self.api) {
                server.hosts.extend(streams.clone().flat_map(|route| route.server_names()).map(String::from));
            }
            let as_written = |one: &AttachedHost| VirtualHost { hosts: one.hosts.clone(), routes: one.routes.clone() };
            match (&mut server.routes, self.api) {
                (ServerRoutes::Http(hosts), Api::Istio) => hosts.extend(attached.iter().copied().map(as_written)),
                (ServerRoutes::Http(hosts), Api::GatewayApi) => hosts.extend(by_rank(&attached)),
                (ServerRoutes::Stream(routes), Api::Istio) => routes.extend(streams.cloned()),
                (ServerRoutes::Stream(routes), Api::GatewayApi) => {
                    routes.extend(streams.cloned());
                    sort_by_server_name(routes);
                }
            }
        }
        self
    }
}

/// Whole names come before wildcards, and longer wildcards before shorter ones.
fn sort_by_server_name(routes: &mut [StreamRoute]) {
    routes.sort_by_key(|route| {
        let name = route.server_names().next().unwrap_or("*");
        (name.starts_with('*'), Reverse(name.len()))
    });
}

/// Returns a virtual host for each name. Routes of equal rank keep their order.
fn by_rank(attached: &[&AttachedHost]) -> Vec<VirtualHost> {
    let mut by_host = BTreeMap::<&String, Vec<(&Rank, &HttpRoute)>>::new();
    for one in attached {
        for host in &one.hosts {
            by_host.entry(host).or_default().extend(one.ranks.iter().zip(&one.routes));
        }
    }
    let mut hosts = vec![];
    for (host, mut ranked) in by_host {
        ranked.sort_by_key(|(rank, _)| Reverse(**rank));
        let routes = ranked.into_iter().map(|(_, route)| route.clone()).collect();
        hosts.push(VirtualHost { hosts: vec![host.clone()], routes });
    }
    hosts
}
