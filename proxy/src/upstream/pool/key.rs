//! Tells the destinations of pooled connections apart.

use std::{
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    net::SocketAddr,
    rc::Rc,
    sync::Arc,
};

use isthmus_mesh::{
    model::ConnectionPool,
    name::{ServiceName, SpiffeId},
};

use super::accept_queue::AcceptQueue;
use crate::upstream::{
    dial::{Dial, SourceAddress},
    external::Server,
};

/// The destination of pooled connections.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct PoolKey {
    address: SocketAddr,
    source: SourceAddress,
    /// The service and its port, for a connection to an endpoint.
    service: Option<(ServiceName, u16)>,
    /// The identity of the server. `None`: a plaintext connection.
    identity: Option<SpiffeId>,
    /// When the `connectionPool` changes, requests take new connections.
    settings: Option<Arc<ConnectionPool>>,
    server: Option<Rc<Server>>,
}

impl PoolKey {
    /// Returns the key of inner connections to an endpoint.
    pub(crate) fn for_service(address: SocketAddr, service: ServiceName, port: u16, identity: SpiffeId) -> Self {
        Self { service: Some((service, port)), ..Self::for_workload(address, identity) }
    }

    /// Returns the key of connections that carry tunnels to one workload.
    pub(crate) fn for_workload(address: SocketAddr, identity: SpiffeId) -> Self {
        Self { identity: Some(identity), ..Self::plain(Dial::external(address)) }
    }

    /// Returns the key of plaintext connections.
    pub(crate) fn plain(dial: Dial) -> Self {
        Self { address: dial.to, source: dial.source, service: None, identity: None, settings: None, server: None }
    }

    pub(crate) fn with_server(self, server: Option<Rc<Server>>) -> Self {
        Self { server, ..self }
    }

    pub(crate) fn with_settings(self, settings: Option<Arc<ConnectionPool>>) -> Self {
        Self { settings, ..self }
    }

    pub(super) fn settings(&self) -> Option<&Arc<ConnectionPool>> {
        self.settings.as_ref()
    }

    /// Returns true if its connections lead to this endpoint of a service.
    pub(crate) fn leads_to(&self, address: SocketAddr, service: &ServiceName) -> bool {
        self.address == address && self.service.as_ref().is_some_and(|(name, _)| name == service)
    }

    /// Returns the requests that wait for a worker of its server, whatever their source address and settings. `None`: the
    /// connections end at a sidecar.
    pub(crate) fn accept_queue(&self) -> Option<Arc<AcceptQueue>> {
        if self.identity.is_some() && self.server.is_none() {
            return None;
        }
        let server = (self.address, self.server.as_ref().map(|server| &server.address));
        Some(AcceptQueue::of(BuildHasherDefault::<DefaultHasher>::default().hash_one(server)))
    }
}
