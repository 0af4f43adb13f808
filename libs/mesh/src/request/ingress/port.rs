//! Keeps the listener for the servers of one address and protocol up to date. Only the hosts of a change are looked at.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    sync::Arc,
};

use super::{
    Listener, Protocol,
    order::{ServerOrder, SourceOrder},
    server::{MergedServer, NamedStreams},
    virtual_host::{LazyRoutes, Part, RouteSource, ServerOptions},
};
use crate::{
    model::ingress::{Api, AttachedHost, Ingress, Server, ServerRoutes},
    persistent_map::PersistentMap,
    request::route::HostTable,
};

/// A server of a Gateway.
struct Member {
    /// Its position in the listener.
    position: usize,
    hosts: Vec<String>,
    takes_names_of_routes: bool,
    options: ServerOptions,
    /// If it redirects to HTTPS, each of its hosts gets this empty part, so that hosts without routes are redirected too.
    redirect: Option<Part>,
}

pub(super) struct PortBuilder {
    listener: Arc<Listener>,
    members: BTreeMap<ServerOrder, Member>,
    /// The position that Istio's servers for plain HTTP share.
    shared_position: Option<usize>,
    free_positions: Vec<usize>,
    /// The positions of the servers that claim each name, themselves or by a route. The first server gets the name.
    claims: BTreeMap<(String, ServerOrder, Option<SourceOrder>), usize>,
    /// By position and host, and then in the order of their routes.
    parts: BTreeMap<(usize, String, ServerOrder, SourceOrder), Part>,
    /// The positions and hosts whose parts have changed.
    outdated: BTreeSet<(usize, String)>,
}

impl PortBuilder {
    pub(super) fn new(protocol: Protocol) -> Self {
        Self {
            listener: Arc::new(Listener {
                protocol,
                port: 0,
                servers: vec![],
                by_position: PersistentMap::default(),
                by_host: HostTable::default(),
            }),
            members: BTreeMap::new(),
            shared_position: None,
            free_positions: vec![],
            claims: BTreeMap::new(),
            parts: BTreeMap::new(),
            outdated: BTreeSet::new(),
        }
    }

    pub(super) fn oldest(&self) -> Option<&ServerOrder> {
        self.members.keys().next()
    }

    pub(super) fn server(&self, position: usize) -> Option<&Arc<MergedServer>> {
        self.listener.by_position.get(&position)
    }

    /// Adds a server without its hosts and routes. Returns its position.
    pub(super) fn add_server(&mut self, order: ServerOrder, gateway: &Ingress, server: &Server) -> usize {
        let protocol = self.listener.protocol;
        let is_shared = gateway.api == Api::Istio && protocol == Protocol::Http;
        let position = match self.shared_position.filter(|_| is_shared) {
            Some(position) => position,
            None => {
                let position = self.free_positions.pop().unwrap_or(self.listener.by_position.len());
                self.put(position, MergedServer::new(gateway, server));
                position
            }
        };
        if is_shared {
            self.shared_position = Some(position);
        }
        let options =
            ServerOptions { port: server.port, https_redirect: server.https_redirect, grpc_web: server.grpc_web };
        let takes_names_of_routes = server.takes_names_of_routes(gateway.api);
        let redirects = server.https_redirect && matches!(server.routes, ServerRoutes::Http(_));
        let redirect =
            redirects.then(|| Part { options, source: Arc::new(RouteSource::in_memory(AttachedHost::default())) });
        self.members.insert(order, Member { position, hosts: vec![], takes_names_of_routes, options, redirect });
        position
    }

    /// Replaces the hosts that a server lists.
    pub(super) fn set_hosts(&mut self, server: &ServerOrder, hosts: &[String]) {
        let any_host = ["*".to_owned()];
        let hosts = if self.listener.protocol == Protocol::Tcp && !hosts.is_empty() { &any_host } else { hosts };
        let Some(member) = self.members.get_mut(server).filter(|member| member.hosts != hosts) else { return };
        let previous = std::mem::replace(&mut member.hosts, hosts.to_vec());
        let old: HashSet<_> = previous.iter().collect();
        let new: HashSet<_> = hosts.iter().collect();
        for host in old.symmetric_difference(&new) {
            self.set_host(server, host, new.contains(host));
        }
    }

    fn set_host(&mut self, server: &ServerOrder, host: &str, is_listed: bool) {
        let Some(member) = self.members.get(server) else { return };
        if let Some(part) = &member.redirect {
            let (gateway, _) = server;
            let after_own_routes = (Arc::clone(gateway), usize::MAX);
            let key = (member.position, host.to_owned(), server.clone(), after_own_routes);
            if is_listed {
                self.parts.insert(key, part.clone());
            } else {
                self.parts.remove(&key);
            }
            self.outdated.insert((member.position, host.to_owned()));
        }
        let claim = (host.to_owned(), server.clone(), None);
        if is_listed {
            self.claims.insert(claim, member.position);
        } else {
            self.claims.remove(&claim);
        }
        self.award(host);
    }

    /// Removes a server whose routes are removed already. Returns the position that it had.
    pub(super) fn remove_server(&mut self, order: &ServerOrder) -> Option<usize> {
        self.set_hosts(order, &[]);
        let position = self.members.remove(order)?.position;
        if self.shared_position != Some(position) {
            self.put(position, MergedServer::default());
            self.free_positions.push(position);
        }
        Some(position)
    }

    pub(super) fn add_routes(&mut self, server: &ServerOrder, order: &SourceOrder, source: &Arc<RouteSource>) {
        let Some(member) = self.members.get(server) else { return };
        for host in &source.hosts {
            let part = Part { options: member.options, source: Arc::clone(source) };
            self.parts.insert((member.position, host.clone(), server.clone(), order.clone()), part);
            self.outdated.insert((member.position, host.clone()));
        }
        let Some(route) = source.stream.as_ref().filter(|_| member.takes_names_of_routes) else { return };
        let position = member.position;
        for name in route.server_names() {
            self.claims.insert((name.to_owned(), server.clone(), Some(order.clone())), position);
            self.award(name);
        }
    }

    pub(super) fn remove_routes(&mut self, server: &ServerOrder, order: &SourceOrder, source: &Arc<RouteSource>) {
        let Some(member) = self.members.get(server) else { return };
        for host in &source.hosts {
            self.parts.remove(&(member.position, host.clone(), server.clone(), order.clone()));
            self.outdated.insert((member.position, host.clone()));
        }
        let Some(route) = source.stream.as_ref().filter(|_| member.takes_names_of_routes) else { return };
        for name in route.server_names() {
            self.claims.remove(&(name.to_owned(), server.clone(), Some(order.clone())));
            self.award(name);
        }
    }

    /// Returns the listener with all changes.
    pub(super) fn build(&mut self) -> Arc<Listener> {
        let first = ServerOrder::default();
        // Hosts with the same routes share their table.
        let mut tables = BTreeMap::<Vec<*const RouteSource>, LazyRoutes>::new();
        let mut changed = BTreeMap::new();
        for (position, host) in std::mem::take(&mut self.outdated) {
            let Some(published) = self.server(position) else { continue };
            let server = changed.entry(position).or_insert_with(|| MergedServer::clone(published));
            let from = self.parts.range((position, host.clone(), first.clone(), first.clone())..);
            let own = from.take_while(|((other, name, ..), _)| *other == position && *name == host);
            if server.streams.is_some() {
                let routes: NamedStreams =
                    own.filter_map(|((.., order), part)| Some((order.clone(), part.source.stream.clone()?))).collect();
                server.named_streams.set(&host, (!routes.is_empty()).then_some(routes));
                continue;
            }
            let parts: Box<[Part]> = own.map(|(_, part)| part.clone()).collect();
            let sources: Vec<_> = parts.iter().map(|part| Arc::as_ptr(&part.source)).collect();
            let api = server.api;
            let has_parts = !parts.is_empty();
            let routes =
                has_parts.then(|| tables.entry(sources).or_insert_with(|| LazyRoutes::new(api, parts)).clone());
            server.hosts.set(&host, routes);
        }
        for (position, server) in changed {
            self.put(position, server);
        }
        if let Some(oldest) = self.members.values().next()
            && oldest.options.port != self.listener.port
        {
            Arc::make_mut(&mut self.listener).port = oldest.options.port;
        }
        Arc::clone(&self.listener)
    }

    fn put(&mut self, position: usize, server: MergedServer) {
        Arc::make_mut(&mut self.listener).by_position.insert(position, Arc::new(server));
    }

    /// Gives a name to the oldest server that claims it.
    fn award(&mut self, host: &str) {
        let first = self.claims.range((host.to_owned(), ServerOrder::default(), None)..).next();
        let position = first.filter(|((name, ..), _)| name == host).map(|(_, position)| *position);
        Arc::make_mut(&mut self.listener).by_host.set(host, position);
    }
}
