//! Requests at an ingress with Lua scripts, which run before routing and may give a request another host.

use std::time::Instant;

use futures_util::future::LocalBoxFuture;
use isthmus_core::request::route::split_authority;
use isthmus_http::{Request, RequestHead, Response};

use super::{Connection, EarlyFilters, Found, hosts_in, tables_of};
use crate::{
    filters::chain::{Authorization, Entry, Location, RequestScripts},
    protocol::response::Pending,
    routing::route::{RequestInfo, Routing, SelectedRoute},
    security::Arrival,
    telemetry::head::authority,
};

impl Connection {
    /// The future is boxed here, so that it takes no room in the requests of an ingress without scripts.
    #[inline(never)]
    pub(super) fn with_scripts<'a>(
        &'a self,
        arrival: Arrival,
        routing: Routing<'a>,
        early: EarlyFilters,
        mut info: RequestInfo,
        mut request: Request,
    ) -> LocalBoxFuture<'a, Response> {
        Box::pin(async move {
            let worker = &self.worker;
            let EarlyFilters { chain, virtual_host } = early;
            let authorization = chain.has_authorizers.then(|| Authorization::new(arrival.clone(), virtual_host));
            let original_host = host_of(&request.head).to_owned();
            let record = info.record_of_checks(worker);
            let locate = |head: &RequestHead| self.locate(routing, head);
            let entry = Entry {
                chain: &chain,
                arrival: routing.arrival(None),
                connection: Some(&arrival),
                locate: &locate,
                record: &record,
            };
            let mut scripts = RequestScripts::new(worker, entry, authorization, &request);
            let pending = Pending::new(worker, &record, Instant::now());
            let admitted = scripts.admit(arrival.clone(), &mut request).await;
            pending.answered();
            let earlier = scripts.finish(&request);

            // A host of a server with other TLS settings is misdirected, also if a script has named it.
            let found = (host_of(&request.head) != original_host).then(|| self.current_routes(&request.head));
            let tables = found.as_ref().map(|found| tables_of(hosts_in(found), routing.scheme));
            let routing = Routing { tables: tables.as_deref().unwrap_or(routing.tables), ..routing };
            self.route(admitted, routing, earlier, info, request).await
        })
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
