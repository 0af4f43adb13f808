//! Tells the filters of an ingress how a request arrived, and where it would be routed.

use std::sync::Arc;

use isthmus_http::{Request, RequestHead};
use isthmus_mesh::{
    model::filter::{Condition, Direction, Property},
    request::{filter::Chain, ingress::Misdirected, route::split_authority},
};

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

    /// Returns the name of the virtual host that has the routes for a host.
    fn virtual_host(&self, table: &Table, host: &str) -> Option<String> {
        let listener = &table.ports.get(&self.address)?.listener;
        let (_, server) = listener.server(if self.session.is_some() { &self.downstream.server_name } else { host })?;
        server.virtual_host(host)
    }

    /// Returns the routes for the host that scripts have given a request. `judged_at` is the Gateway whose policies and
    /// filters it has passed. It must not enter another Gateway whose guards it has not met.
    pub(super) fn routes_after_scripts(&self, head: &RequestHead, judged_at: Option<&str>) -> Found {
        let table = self.worker.shared.servers.table.load();
        let host = host_of(head);
        match self.gateway(&table, host) {
            Some(gateway) if judged_at != Some(&*gateway) && self.has_guards(&gateway) => Some(Err(Misdirected)),
            _ => self.routes(&table, host),
        }
    }

    fn has_guards(&self, gateway: &str) -> bool {
        let shared = &self.worker.shared;
        let names_gateway = |condition: &Condition| {
            condition.property == Property::Gateway && condition.any_of.iter().any(|name| name.matches(gateway))
        };
        let chain = shared.filters.chain(Direction::Ingress).filter(|chain| chain.needs_gateway);
        shared.policies.has_gateway(gateway)
            || chain.is_some_and(|chain| chain.filters.iter().flat_map(|filter| &filter.conditions).any(names_gateway))
    }

    fn current_routes(&self, head: &RequestHead) -> Found {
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
