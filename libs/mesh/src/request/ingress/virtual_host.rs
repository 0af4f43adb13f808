//! The routes of one host, merged from all objects that have it. Routes take many times the memory of their compressed
//! resource, and most hosts of a large ingress are seldom called. So a small table is built for its first request.

use std::{
    cmp::Reverse,
    sync::{Arc, OnceLock},
};

use crate::{
    internal::fair_share::namespace_in,
    model::{
        HttpMatch, HttpRoute, StreamRoute, StringMatch,
        ingress::{Api, AttachedHost},
    },
    request::route::RouteTable,
};

/// The most routes that a request reads to build its table. More would hold up the other requests of its thread.
pub(super) const MAX_LAZY_ROUTES: usize = 64;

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

/// Where the routes of one object at one server come from.
pub(super) struct RouteSource {
    pub(super) hosts: Vec<String>,
    /// The namespace of the object, as [`namespace_of`] returns it.
    pub(super) namespace: Box<str>,
    /// A route for connections is small, and is always in memory.
    pub(super) stream: Option<Arc<StreamRoute>>,
    /// How many routes `load` has to read.
    pub(super) cost: usize,
    pub(super) load: Box<dyn Fn() -> Option<AttachedHost> + Send + Sync>,
}

impl RouteSource {
    pub(super) fn in_memory(mut attached: AttachedHost) -> Self {
        let hosts = std::mem::take(&mut attached.hosts);
        let namespace = namespace_of(&attached);
        let stream = attached.stream.take().map(Arc::new);
        Self { hosts, namespace, stream, cost: attached.routes.len(), load: Box::new(move || Some(attached.clone())) }
    }
}

/// Returns the namespace of the object that has the first route. It is empty if there is no route for HTTP.
pub(super) fn namespace_of(attached: &AttachedHost) -> Box<str> {
    attached.routes.first().map_or("", |route| namespace_in(&route.origin)).into()
}

/// What a server says about all its routes.
#[derive(Clone, Copy)]
pub(super) struct ServerOptions {
    pub(super) port: u16,
    pub(super) https_redirect: bool,
    pub(super) grpc_web: bool,
}

/// What one object has for a host at one server.
#[derive(Clone)]
pub(super) struct Part {
    pub(super) options: ServerOptions,
    pub(super) source: Arc<RouteSource>,
}

/// The routes for a host, which may not be merged yet. Clones share the result.
#[derive(Clone)]
pub(super) struct LazyRoutes(Arc<Merge>);

struct Merge {
    api: Api,
    parts: Box<[Part]>,
    result: OnceLock<Arc<VirtualHostRoutes>>,
}

impl LazyRoutes {
    /// `parts` are in the order of precedence.
    pub(super) fn new(api: Api, parts: Box<[Part]>) -> Self {
        let cost: usize = parts.iter().map(|part| part.source.cost).sum();
        let result = if cost > MAX_LAZY_ROUTES { OnceLock::from(merge(api, &parts)) } else { OnceLock::new() };
        Self(Arc::new(Merge { api, parts, result }))
    }

    /// Returns the namespace of the first object, without reading any route.
    pub(super) fn namespace(&self) -> Option<&str> {
        self.0.parts.iter().map(|part| &*part.source.namespace).find(|namespace| !namespace.is_empty())
    }

    pub(super) fn get(&self) -> Arc<VirtualHostRoutes> {
        let Merge { api, parts, result } = &*self.0;
        Arc::clone(result.get_or_init(|| merge(*api, parts)))
    }
}

fn merge(api: Api, parts: &[Part]) -> Arc<VirtualHostRoutes> {
    let objects: Option<Vec<_>> = parts.iter().map(|part| (part.source.load)()).collect();
    let routes = match (&objects, api) {
        (Some(objects), Api::Istio) => in_written_order(objects),
        (Some(objects), Api::GatewayApi) => by_rank(objects),
        // Each resource was read before. Should one fail now, the other objects must not get its requests.
        (None, _) => vec![],
    };
    Arc::new(VirtualHostRoutes {
        port: parts.first().map_or(0, |part| part.options.port),
        https_redirect: parts.iter().any(|part| part.options.https_redirect),
        grpc_web: parts.iter().any(|part| part.options.grpc_web),
        // A clone has no spare capacity, whereas the parser leaves room for four items in every list.
        table: RouteTable::new(routes.into_iter().cloned().collect()),
    })
}

fn in_written_order(objects: &[AttachedHost]) -> Vec<&HttpRoute> {
    let mut routes: Vec<&HttpRoute> = vec![];
    let mut catch_alls: Vec<&HttpRoute> = vec![];
    for object in objects {
        // The default route of one VirtualService must not hide the routes of the next one.
        let end = object.routes.iter().position(matches_all);
        let (specific, rest) = object.routes.split_at(end.unwrap_or(object.routes.len()));
        routes.extend(specific);
        catch_alls.extend(rest.first());
    }
    routes.extend(catch_alls);
    routes
}

/// The routes inside a Gateway's own resource have no ranks, because they are sorted already.
fn by_rank(objects: &[AttachedHost]) -> Vec<&HttpRoute> {
    let mut ranked = vec![];
    for object in objects {
        for (index, route) in object.routes.iter().enumerate() {
            ranked.push((object.ranks.get(index), route));
        }
    }
    ranked.sort_by_key(|(rank, _)| Reverse(*rank));
    ranked.into_iter().map(|(_, route)| route).collect()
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
