//! Follows the Gateways of a proxy and their routes, which may arrive in any order. The listeners of two builds share all
//! that has not changed between them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    Address, Listener, Protocol,
    order::{Precedence, ServerOrder, SourceOrder},
    port::PortBuilder,
    server::MergedServer,
    virtual_host::{MAX_LAZY_ROUTES, RouteSource, namespace_of},
};
use crate::model::ingress::{AttachedHost, Ingress, IngressRoutes, Server, ServerRoutes};

type Ports = BTreeMap<(Address, Protocol), PortBuilder>;
/// [`PortBuilder::add_routes`] or [`PortBuilder::remove_routes`].
type Edit = fn(&mut PortBuilder, &ServerOrder, &SourceOrder, &Arc<RouteSource>);

/// Builds the listeners of an ingress.
#[derive(Default)]
pub struct ListenersBuilder {
    /// The servers of each Gateway, by its key. They are sorted by `id`.
    gateways: BTreeMap<String, Vec<KnownServer>>,
    /// By key, so the objects of a Gateway follow each other.
    objects: BTreeMap<String, KnownObject>,
    ports: Ports,
    changed_tls_servers: BTreeSet<(Address, usize)>,
}

struct KnownServer {
    id: u64,
    address: Address,
    protocol: Protocol,
    order: ServerOrder,
    /// The routes that the Gateway's own resource has.
    sources: Vec<Arc<RouteSource>>,
    /// See [`settings_of`].
    settings: Option<Box<Server>>,
}

struct KnownObject {
    precedence: Precedence,
    /// Its routes, each with the `id` of their server.
    sources: Vec<(u64, Arc<RouteSource>)>,
}

impl ListenersBuilder {
    /// Adds or replaces a Gateway. `target_port` maps the port of a server. A server that differs only in its hosts keeps
    /// its routes.
    pub fn set_gateway(&mut self, gateway: &Ingress, target_port: impl Fn(u16) -> u16) {
        let key = gateway.key();
        let precedence = Arc::new((gateway.created_ms, [gateway.namespace.clone(), gateway.name.clone(), key.clone()]));
        let address_of = |server: &Server| (server.bind, target_port(server.port));
        let stays = |known: &KnownServer| {
            let (known_precedence, index) = &known.order;
            let Some(server) = gateway.servers.get(*index) else { return false };
            *known_precedence == precedence
                && known.address == address_of(server)
                && known.settings.is_some()
                && known.settings == settings_of(server)
        };
        let (mut servers, gone): (Vec<_>, _) = self.gateways.remove(&key).into_iter().flatten().partition(stays);
        self.remove_servers(&key, gone);
        let kept: BTreeSet<_> = servers.iter().map(|known| known.order.1).collect();
        let mut added = vec![];
        for (index, server) in gateway.servers.iter().enumerate() {
            let address = address_of(server);
            let protocol = Protocol::of(server);
            let order = (Arc::clone(&precedence), index);
            let port = self.ports.entry((address, protocol)).or_insert_with(|| PortBuilder::new(protocol));
            if !kept.contains(&index) {
                let position = port.add_server(order.clone(), gateway, server);
                if protocol == Protocol::Tls {
                    self.changed_tls_servers.insert((address, position));
                }
                let sources = own_sources(server);
                let settings = settings_of(server);
                added.push(KnownServer { id: server.id, address, protocol, order: order.clone(), sources, settings });
            }
            port.set_hosts(&order, &server.hosts);
        }
        added.sort_by_key(|server| server.id);
        self.edit_all_routes(&key, &added, PortBuilder::add_routes);
        servers.append(&mut added);
        servers.sort_by_key(|server| server.id);
        servers.shrink_to_fit();
        self.gateways.insert(key, servers);
    }

    /// Removes the Gateway with a key, if there is one.
    pub fn remove_gateway(&mut self, key: &str) {
        let servers = self.gateways.remove(key).unwrap_or_default();
        self.remove_servers(key, servers);
    }

    fn remove_servers(&mut self, gateway: &str, servers: Vec<KnownServer>) {
        self.edit_all_routes(gateway, &servers, PortBuilder::remove_routes);
        for KnownServer { address, protocol, order, .. } in servers {
            let position = self.ports.get_mut(&(address, protocol)).and_then(|port| port.remove_server(&order));
            if let Some(position) = position.filter(|_| protocol == Protocol::Tls) {
                self.changed_tls_servers.insert((address, position));
            }
        }
    }

    /// Adds or replaces the routes of an object. A small object is not kept: `reload` must return it when it is needed.
    pub fn set_routes(
        &mut self,
        routes: &IngressRoutes,
        reload: impl Fn() -> Option<IngressRoutes> + Clone + Send + Sync + 'static,
    ) {
        let key = routes.key();
        self.remove_routes(&key);
        let cost: usize = routes.virtual_hosts.iter().map(|attached| attached.routes.len()).sum();
        let mut sources = Vec::with_capacity(routes.virtual_hosts.len());
        for (index, attached) in routes.virtual_hosts.iter().enumerate() {
            // Each server of a large object would read the routes of all its other servers again.
            let source = if cost > MAX_LAZY_ROUTES || attached.stream.is_some() {
                RouteSource::in_memory(attached.clone())
            } else {
                let reload = reload.clone();
                let load = move || reload()?.virtual_hosts.into_iter().nth(index);
                let namespace = namespace_of(attached);
                RouteSource { hosts: attached.hosts.clone(), namespace, stream: None, cost, load: Box::new(load) }
            };
            sources.push((attached.server, Arc::new(source)));
        }
        let names = [routes.tie_breaker.clone(), routes.object.clone(), String::new()];
        let object = KnownObject { precedence: Arc::new((routes.created_ms, names)), sources };
        if let Some(servers) = self.gateways.get(&routes.gateway) {
            object.edit(servers, &mut self.ports, PortBuilder::add_routes);
        }
        self.objects.insert(key, object);
    }

    /// Removes the routes with a key, if there are any.
    pub fn remove_routes(&mut self, key: &str) {
        if let Some(object) = self.objects.remove(key)
            && let Some(servers) = IngressRoutes::gateway_of(key).and_then(|gateway| self.gateways.get(gateway))
        {
            object.edit(servers, &mut self.ports, PortBuilder::remove_routes);
        }
    }

    /// Returns the listeners. The oldest server of an address decides its protocol.
    pub fn build(&mut self) -> BTreeMap<Address, Arc<Listener>> {
        self.ports.retain(|_, port| port.oldest().is_some());
        let mut ports: Vec<_> = self.ports.iter_mut().collect();
        ports.sort_by(|(_, one), (_, other)| one.oldest().cmp(&other.oldest()));
        let mut listeners = BTreeMap::new();
        for ((address, _), port) in ports {
            // A listener that is left out is built too, so that its changes do not pile up.
            let listener = port.build();
            listeners.entry(*address).or_insert(listener);
        }
        listeners
    }

    /// Returns the addresses and positions of the servers with TLS that came, changed or went since the last call.
    pub fn take_changed_tls_servers(&mut self) -> BTreeSet<(Address, usize)> {
        std::mem::take(&mut self.changed_tls_servers)
    }

    /// Returns a server of the listener for TLS at an address, also while another protocol has the address.
    #[must_use]
    pub fn tls_server(&self, address: Address, position: usize) -> Option<Arc<MergedServer>> {
        self.ports.get(&(address, Protocol::Tls))?.server(position).cloned()
    }

    fn edit_all_routes(&mut self, gateway: &str, servers: &[KnownServer], edit: Edit) {
        if servers.is_empty() {
            return;
        }
        for server in servers {
            let Some(port) = self.ports.get_mut(&(server.address, server.protocol)) else { continue };
            let (precedence, _) = &server.order;
            for (index, source) in server.sources.iter().enumerate() {
                edit(port, &server.order, &(Arc::clone(precedence), index), source);
            }
        }
        let prefix = IngressRoutes::key_prefix(gateway);
        for (_, object) in self.objects.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix)) {
            object.edit(servers, &mut self.ports, edit);
        }
    }
}

impl KnownObject {
    fn edit(&self, servers: &[KnownServer], ports: &mut Ports, edit: Edit) {
        for (index, (id, source)) in self.sources.iter().enumerate() {
            let position = servers.partition_point(|server| server.id < *id);
            if let Some(server) = servers.get(position).filter(|server| server.id == *id)
                && let Some(port) = ports.get_mut(&(server.address, server.protocol))
            {
                edit(port, &server.order, &(Arc::clone(&self.precedence), index), source);
            }
        }
    }
}

/// Returns a server without its hosts. `None`: it has all its routes itself, so its Gateway is small and is replaced whole.
fn settings_of(server: &Server) -> Option<Box<Server>> {
    let copy = || Server { hosts: vec![], tls: server.tls.clone(), routes: server.routes.clone(), ..*server };
    (server.id != 0).then(copy).map(Box::new)
}

fn own_sources(server: &Server) -> Vec<Arc<RouteSource>> {
    let ServerRoutes::Http(hosts) = &server.routes else { return vec![] };
    let attached = hosts.iter().map(|host| AttachedHost {
        hosts: host.hosts.clone(),
        routes: host.routes.clone(),
        ..AttachedHost::default()
    });
    attached.map(RouteSource::in_memory).map(Arc::new).collect()
}
