//! A server with its routes indexed by host.

use std::sync::Arc;

use super::virtual_host::{LazyRoutes, VirtualHostRoutes};
use crate::{
    model::{
        StreamRoute,
        ingress::{Api, Ingress, Server, ServerRoutes, ServerTls},
    },
    request::route::HostTable,
};

/// A server, or all servers of a port that share their virtual hosts.
#[derive(Clone, Default)]
pub struct MergedServer {
    /// The port as the Gateway has it.
    pub port: u16,
    /// What it does about TLS.
    pub tls: ServerTls,
    /// The routes of connections. `None`: it reads HTTP.
    pub streams: Option<Arc<[StreamRoute]>>,
    pub(super) api: Api,
    /// `namespace/name` of its Gateway, if that is of Istio and the server has TLS.
    pub(super) gateway: Option<Arc<str>>,
    pub(super) hosts: HostTable<LazyRoutes>,
}

impl MergedServer {
    /// Returns a server that has no virtual hosts yet.
    pub(super) fn new(gateway: &Ingress, server: &Server) -> Self {
        let streams = match &server.routes {
            ServerRoutes::Stream(routes) => Some(routes.as_slice().into()),
            ServerRoutes::Http(_) => None,
        };
        let api = gateway.api;
        let is_named = api == Api::Istio && !matches!(server.tls, ServerTls::None);
        let gateway = is_named.then(|| format!("{}/{}", gateway.namespace, gateway.name).into());
        Self { port: server.port, tls: server.tls.clone(), streams, api, gateway, hosts: HostTable::default() }
    }

    /// Returns the name of the virtual host whose routes come first for a host.
    #[must_use]
    pub fn virtual_host(&self, host: &str) -> Option<String> {
        self.hosts.name_for(host)
    }

    pub(super) fn routes(&self, host: &str) -> Vec<Arc<VirtualHostRoutes>> {
        let count = if self.api == Api::Istio { 1 } else { usize::MAX };
        self.hosts.matching(host).take(count).map(LazyRoutes::get).collect()
    }
}
