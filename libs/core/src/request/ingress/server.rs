//! A server with its routes indexed by host.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    model::{
        HttpMatch, HttpRoute, StreamRoute, StringMatch,
        ingress::{Api, Server, ServerRoutes, ServerTls},
    },
    request::route::{HostTable, RouteTable},
};

/// A server, or all servers of a port that share their virtual hosts.
pub struct MergedServer {
    /// The port as the Gateway has it.
    pub port: u16,
    /// What it does about TLS.
    pub tls: ServerTls,
    /// The routes of connections. `None`: it reads HTTP.
    pub streams: Option<Arc<[StreamRoute]>>,
    pub(super) api: Api,
    hosts: HostTable<Arc<VirtualHostRoutes>>,
}

/// All routes for a host.
pub struct VirtualHostRoutes {
    /// The port as the Gateway has it.
    pub port: u16,
    /// True if requests that did not come by HTTPS are redirected to it.
    pub https_redirect: bool,
    /// True if calls in gRPC-Web are translated to gRPC.
    pub grpc_web: bool,
    /// The routes.
    pub table: RouteTable,
}

/// What one server has for some hosts.
struct Part<'a> {
    server: &'a Server,
    hosts: &'a [String],
    routes: &'a [HttpRoute],
}

impl MergedServer {
    pub(super) fn new(api: Api, servers: &[&Server]) -> Option<Self> {
        let first = servers.first()?;
        let streams = match &first.routes {
            ServerRoutes::Stream(routes) => Some(routes.as_slice().into()),
            ServerRoutes::Http(_) => None,
        };
        let parts: Vec<_> = servers.iter().flat_map(|server| parts_of(server)).collect();
        let mut by_host = BTreeMap::<&String, Vec<usize>>::new();
        for (index, part) in parts.iter().enumerate() {
            part.hosts.iter().for_each(|host| by_host.entry(host).or_default().push(index));
        }
        // Hosts with the same routes share their table.
        let mut tables = BTreeMap::<Vec<usize>, Arc<VirtualHostRoutes>>::new();
        let build =
            |indexes: &Vec<usize>| Arc::new(merge(api, indexes.iter().filter_map(|at| parts.get(*at)).collect()));
        let hosts = by_host
            .into_iter()
            .map(|(host, indexes)| (host.clone(), Arc::clone(tables.entry(indexes).or_insert_with_key(build))));
        Some(Self { port: first.port, tls: first.tls.clone(), streams, api, hosts: hosts.collect() })
    }

    /// Returns the name of the virtual host whose routes come first for a host.
    #[must_use]
    pub fn virtual_host(&self, host: &str) -> Option<String> {
        self.hosts.name_for(host)
    }

    pub(super) fn routes(&self, host: &str) -> Vec<Arc<VirtualHostRoutes>> {
        let count = if self.api == Api::Istio { 1 } else { usize::MAX };
        self.hosts.matching(host).take(count).cloned().collect()
    }
}

fn parts_of(server: &Server) -> Vec<Part<'_>> {
    let ServerRoutes::Http(hosts) = &server.routes else { return vec![] };
    // Hosts without routes are redirected too.
    let redirect = server.https_redirect.then(|| Part { server, hosts: &server.hosts, routes: &[] });
    hosts.iter().map(|host| Part { server, hosts: &host.hosts, routes: &host.routes }).chain(redirect).collect()
}

fn merge(api: Api, parts: Vec<&Part<'_>>) -> VirtualHostRoutes {
    let mut routes = vec![];
    let mut catch_alls = vec![];
    for part in &parts {
        // The default route of one VirtualService must not hide the routes of the next one.
        let end = part.routes.iter().position(|route| api == Api::Istio && matches_all(route));
        let (specific, rest) = part.routes.split_at(end.unwrap_or(part.routes.len()));
        routes.extend_from_slice(specific);
        catch_alls.extend(rest.first().cloned());
    }
    routes.extend(catch_alls);
    VirtualHostRoutes {
        port: parts.first().map_or(0, |part| part.server.port),
        https_redirect: parts.iter().any(|part| part.server.https_redirect),
        grpc_web: parts.iter().any(|part| part.server.grpc_web),
        table: RouteTable::new(routes),
    }
}

fn matches_all(route: &HttpRoute) -> bool {
    let is_open = |rule: &HttpMatch| {
        let any_path = match &rule.uri {
            None => true,
            Some(StringMatch::Prefix(prefix)) => prefix == "/",
            Some(StringMatch::Regex(pattern)) => pattern.as_str() == ".*",
            Some(_) => false,
        };
        any_path
            && HttpMatch { uri: None, name: String::new(), ignore_uri_case: false, ..rule.clone() }
                == HttpMatch::default()
    };
    route.matches.is_empty() || route.matches.iter().any(is_open)
}
