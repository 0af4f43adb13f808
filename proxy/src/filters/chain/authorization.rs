//! Asks the authorizers of translated EnvoyFilters.
//!
//! An authorizer that precedes the security policies is asked by the route that the request has then. The route may still
//! change, so after routing every authorizer of the final route is asked that has not been asked yet.

use std::{net::SocketAddr, rc::Rc};

use isthmus_core::{
    model::filter::{Action, Direction, ExternalAuthorization},
    request::filter::{Arrival, Call, Chain, RouteId, authorizers},
};
use isthmus_http::{Body, Headers, Request, body::Length};

use crate::{
    protocol::{headers::HeadText, mesh_headers},
    security::{self, Client, Denial, ResponseHeaders},
    telemetry::Record,
    worker::Worker,
};

/// The filters of a proxy, with what they know of a request beside its head.
#[derive(Clone, Copy)]
pub(crate) struct Position<'a> {
    pub(crate) chain: &'a Chain,
    pub(crate) arrival: Arrival<'a>,
    pub(crate) route: RouteId<'a>,
}

/// The authorizers that one request has passed.
pub(crate) struct Authorization {
    connection: security::Arrival,
    /// The host whose routes an ingress has chosen.
    virtual_host: Option<String>,
    /// The origins of the filters that have allowed it.
    passed: Vec<String>,
    response_headers: Vec<ResponseHeaders>,
}

impl Authorization {
    pub(crate) fn new(connection: security::Arrival, virtual_host: Option<String>) -> Box<Self> {
        Box::new(Self { connection, virtual_host, passed: vec![], response_headers: vec![] })
    }

    /// Begins for a client that has proven nothing, such as the sidecar's own application.
    pub(crate) fn anonymous(record: &Record) -> Box<Self> {
        let downstream = record.details.downstream.as_ref();
        let address = downstream.and_then(|downstream| downstream.remote.parse().ok());
        let local = downstream.and_then(|downstream| downstream.local.parse().ok());
        let connection = security::Arrival {
            client: Rc::new(Client { address, ..Client::default() }),
            original_client: None,
            hides_client: false,
            destination: local.unwrap_or(SocketAddr::from(([0; 4], 0))),
            is_tcp_port: false,
            scheme: "http",
        };
        Self::new(connection, None)
    }

    /// Asks the authorizers that precede the security policies. A denial goes into the record.
    pub(crate) async fn before_policies(
        &mut self,
        worker: &Rc<Worker>,
        position: Position<'_>,
        request: &mut Request,
        record: &Record,
    ) -> Result<(), Box<Denial>> {
        let position = Position { arrival: super::with_addresses(position.arrival, record), ..position };
        let checked = self.check(worker, position, request, record, |own| own.precedes_policies).await;
        if let Err(denial) = &checked
            && let Some(decisions) = &record.details.decisions
        {
            decisions.denial.get_or_init(|| denial.details.as_str().into());
        }
        checked
    }

    /// Asks one authorizer in its place among scripts, if the route that the request has so far needs it.
    pub(super) async fn among_scripts(
        &mut self,
        worker: &Rc<Worker>,
        position: Position<'_>,
        authorizer: &ExternalAuthorization,
        request: &mut Request,
        record: &Record,
    ) -> Result<(), Box<Denial>> {
        self.check(worker, position, request, record, |own| std::ptr::eq(own, authorizer)).await
    }

    /// Notes that a script has changed what the request asks for. All authorizers are asked again after routing.
    pub(super) fn retarget(&mut self, virtual_host: Option<String>) {
        self.virtual_host = virtual_host;
        self.passed.clear();
        self.response_headers.clear();
    }

    /// Asks the remaining authorizers of the final route.
    pub(super) async fn after_routing(
        &mut self,
        worker: &Rc<Worker>,
        position: Position<'_>,
        request: &mut Request,
        record: &Record,
    ) -> Result<(), Box<Denial>> {
        let mut checked = self.check(worker, position, request, record, |_| true).await;
        if let Err(denial) = &mut checked {
            // The client's sidecar would take these headers for the word of this proxy.
            let is_of_mesh = |name: &[u8]| name.to_ascii_lowercase().starts_with(mesh_headers::PREFIX.as_bytes());
            denial.response.headers.retain(|name, _| !is_of_mesh(name));
        }
        checked
    }

    /// Adds the headers that the authorizers have for the response.
    pub(super) fn change_response(&self, headers: &mut Headers) {
        self.response_headers.iter().for_each(|changes| changes.apply(headers));
    }

    async fn check(
        &mut self,
        worker: &Rc<Worker>,
        position: Position<'_>,
        request: &mut Request,
        record: &Record,
        is_due: impl Fn(&ExternalAuthorization) -> bool,
    ) -> Result<(), Box<Denial>> {
        let has_authorizer = position.describe(worker, request, |call| {
            let mut filters = position.chain.filters.iter();
            filters.any(|filter| matches!(filter.action, Action::Authorize(_)) && call.meets(&filter.conditions))
        });
        if !has_authorizer {
            return Ok(());
        }
        // An ingress has done this for its routes.
        if position.arrival.direction == Direction::Inbound {
            security::normalize(worker, &self.connection, request)?;
        }
        decline_tunnel(request);
        let due = position.describe(worker, request, |call| {
            authorizers(&position.chain.applicable(call), call, self.virtual_host.as_deref())
        });
        for (origin, own) in due {
            if is_due(own) && !self.passed.iter().any(|passed| passed == origin) {
                let headers = security::ask(worker, &own.authorizer, &self.connection, request, record).await?;
                self.response_headers.push(headers);
                self.passed.push(origin.to_owned());
            }
        }
        Ok(())
    }
}

impl Position<'_> {
    pub(super) fn describe<T>(&self, worker: &Worker, request: &Request, read: impl FnOnce(&Call<'_>) -> T) -> T {
        let Self { arrival, route, .. } = *self;
        let text = HeadText::new(&request.head);
        read(&Call { head: text.at(worker, arrival.scheme, arrival.port), arrival, route })
    }
}

/// Removes an offer to switch to a protocol such as TLS, whose further requests no authorizer or script would see.
pub(super) fn decline_tunnel(request: &mut Request) {
    let is_websocket = request.head.headers.values_of("upgrade").all(|offer| offer.eq_ignore_ascii_case(b"websocket"));
    if !request.head.is_upgrade || is_websocket {
        return;
    }
    let head = Rc::make_mut(&mut request.head);
    head.is_upgrade = false;
    head.headers.remove("upgrade");
    // The stream of an offer without a body would wait for the response.
    if request.body.length() == Length::Exact(0) {
        request.body = Body::empty();
    }
}
