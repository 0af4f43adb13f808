//! A server with its routes indexed by host.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    order::SourceOrder,
    virtual_host::{LazyRoutes, VirtualHostRoutes},
};
use crate::{
    internal::fair_share::namespace_in,
    model::{
        StreamMatch, StreamRoute,
        ingress::{Api, Ingress, Server, ServerRoutes, ServerTls},
    },
    request::route::HostTable,
};

/// The routes for connections with one server name or wildcard.
pub(super) type NamedStreams = Arc<[(SourceOrder, Arc<StreamRoute>)]>;

/// A server, or all servers of a port that share their virtual hosts.
#[derive(Clone, Default)]
pub struct MergedServer {
    /// The port as the Gateway has it.
    pub port: u16,
    /// What it does about TLS.
    pub tls: ServerTls,
    /// The routes of connections that the Gateway's own resource has. `None`: it reads HTTP.
    pub streams: Option<Arc<[StreamRoute]>>,
    pub(super) api: Api,
    /// The key of its Gateway, or `namespace/name` for one of Istio. Istio's servers without TLS have none, because several
    /// Gateways share them.
    pub(super) gateway: Option<Arc<str>>,
    pub(super) hosts: HostTable<LazyRoutes>,
    pub(super) named_streams: HostTable<NamedStreams>,
}

impl MergedServer {
    /// Returns a server that has no virtual hosts yet.
    pub(super) fn new(gateway: &Ingress, server: &Server) -> Self {
        let streams = match &server.routes {
            ServerRoutes::Stream(routes) => Some(routes.as_slice().into()),
            ServerRoutes::Http(_) => None,
        };
        let api = gateway.api;
        let gateway = match (api, &server.tls) {
            (Api::GatewayApi, _) => Some(gateway.key().into()),
            (Api::Istio, ServerTls::None) => None,
            (Api::Istio, _) => Some(format!("{}/{}", gateway.namespace, gateway.name).into()),
        };
        Self {
            port: server.port,
            tls: server.tls.clone(),
            streams,
            api,
            gateway,
            hosts: HostTable::default(),
            named_streams: HostTable::default(),
        }
    }

    /// Returns the name of the virtual host whose routes come first for a host.
    #[must_use]
    pub fn virtual_host(&self, host: &str) -> Option<String> {
        self.hosts.name_for(host)
    }

    /// Returns the routes that may take a connection with this server name. `None`: it reads HTTP.
    #[must_use]
    pub fn streams_for(&self, server_name: &str) -> Option<Arc<[StreamRoute]>> {
        let own = self.streams.as_ref()?;
        let mut named = BTreeMap::<&SourceOrder, &StreamRoute>::new();
        for routes in self.named_streams.matching(server_name) {
            named.extend(routes.iter().map(|(order, route)| (order, &**route)));
        }
        if named.is_empty() {
            return Some(Arc::clone(own));
        }
        let name = server_name.to_ascii_lowercase();
        Some(named.into_values().filter_map(|route| limited_to(route, &name)).chain(own.iter().cloned()).collect())
    }

    /// Returns the namespace whose routes come first for a host.
    pub(super) fn namespace_of(&self, host: &str) -> Option<String> {
        match self.streams_for(host) {
            Some(streams) => {
                let has_host = |route: &&StreamRoute| route.server_names().any(|name| name == host);
                let route = streams.iter().find(has_host).or(streams.first())?;
                Some(namespace_in(&route.origin).to_owned())
            }
            None => self.hosts.matching(host).find_map(LazyRoutes::namespace).map(str::to_owned),
        }
    }

    pub(super) fn routes(&self, host: &str) -> Vec<Arc<VirtualHostRoutes>> {
        let count = if self.api == Api::Istio { 1 } else { usize::MAX };
        self.hosts.matching(host).take(count).map(LazyRoutes::get).collect()
    }
}

/// Copies a route with only the server names that cover `name`. A route may have thousands, and a connection keeps its copy.
fn limited_to(route: &StreamRoute, name: &str) -> Option<StreamRoute> {
    let covers = |host: &str| host.strip_prefix('*').map_or(host == name, |suffix| name.ends_with(suffix));
    let mut matches = vec![];
    for rule in &route.matches {
        let sni_hosts: Vec<String> = rule.sni_hosts.iter().filter(|host| covers(host)).cloned().collect();
        if !sni_hosts.is_empty() {
            let destination_subnets = rule.destination_subnets.clone();
            matches.push(StreamMatch { sni_hosts, destination_subnets, port: rule.port, source: rule.source.clone() });
        }
    }
    (!matches.is_empty()).then(|| StreamRoute {
        matches,
        destinations: route.destinations.clone(),
        origin: route.origin.clone(),
    })
}
