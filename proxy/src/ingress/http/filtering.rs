//! Tells the filters of an ingress how a request arrived, and where it would be routed.

use std::sync::Arc;

use isthmus_http::{Request, RequestHead};
use isthmus_mesh::request::{filter::Chain, route::split_authority};

use super::{Connection, Found, hosts_in, tables_of};
use crate::{
    filters::chain::{self, Admission, Entry, Location},
    routing::route::{Routing, SelectedRoute},
    security::Arrival,
    telemetry::{Record, head::authority},
    tls::servers::Table,
};

/// The filters for one request.
pub(super) struct Filtering {
    chain: Arc<Chain>,
    /// The virtual host of the request, by which authorizers may exempt it.
    virtual_host: Option<String>,
}

impl Connection {
    /// `table` must be the one that has given the request its routes.
    pub(super) fn filtering(&self, chain: Arc<Chain>, table: &Table, host: &str) -> Box<Filtering> {
        let virtual_host = if chain.has_authorizers { self.virtual_host(table, host) } else { None };
        Box::new(Filtering { chain, virtual_host })
    }

    /// Takes a request through the security policies, and through the scripts and authorizers that stand among them.
    pub(super) async fn admit(
        &self,
        filtering: Filtering,
        connection: Arrival,
        routing: Routing<'_>,
        request: &mut Request,
        record: &Record,
    ) -> Admission {
        let locate = |head: &RequestHead| self.locate(routing, head);
        let entry = Entry {
            chain: &filtering.chain,
            arrival: routing.arrival(None),
            connection: Some(&connection),
            virtual_host: filtering.virtual_host,
            locate: &locate,
            record,
        };
        chain::admit(&self.worker, entry, request).await
    }

    /// Returns the Istio Gateway whose server has terminated TLS. All requests of the connection get its routes.
    pub(super) fn gateway(&self, table: &Table) -> Option<Arc<str>> {
        table.ports.get(&self.address)?.listener.gateway(&self.downstream.server_name).cloned()
    }

    /// Returns the name of the virtual host that has the routes for a host.
    fn virtual_host(&self, table: &Table, host: &str) -> Option<String> {
        let listener = &table.ports.get(&self.address)?.listener;
        let (_, server) = listener.server(if self.session.is_some() { &self.downstream.server_name } else { host })?;
        server.virtual_host(host)
    }

    pub(super) fn current_routes(&self, head: &RequestHead) -> Found {
        self.routes(&self.worker.shared.servers.table.load(), host_of(head))
    }

    fn locate(&self, routing: Routing<'_>, head: &RequestHead) -> Location {
        let found = self.current_routes(head);
        let tables = tables_of(hosts_in(&found), routing.scheme);
        Location {
            route: SelectedRoute::new(&self.worker, Routing { tables: &tables, ..routing }, None, head).name(),
            virtual_host: self.virtual_host(&self.worker.shared.servers.table.load(), host_of(head)),
        }
    }
}

fn host_of(head: &RequestHead) -> &str {
    split_authority(authority(head)).0
}
