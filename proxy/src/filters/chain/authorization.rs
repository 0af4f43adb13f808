//! Asks the authorizers of translated EnvoyFilters.
//!
//! An authorizer that precedes the security policies is asked by the route that the request has then. The route may still
//! change, so after routing every authorizer of the final route is asked that has not been asked yet.

use std::{net::SocketAddr, rc::Rc};

use isthmus_http::{Body, Headers, Request, body::Length};
use isthmus_mesh::{
    model::filter::{Action, Direction, ExternalAuthorization},
    request::{
        filter::{Arrival, Call, Chain, RouteId, authorizers},
        ingress::ForwardedClient,
    },
};

use crate::{
    filters::scripts::Context,
    protocol::headers::HeadText,
    security::{self, Client, Denial, ResponseHeaders},
    telemetry::Record,
    worker::Worker,
};

/// The filters of a proxy, with what they know of a request beside its head.
#[derive(Clone, Copy)]
pub(super) struct Position<'a> {
    pub(super) chain: &'a Chain,
    pub(super) arrival: Arrival<'a>,
    pub(super) route: RouteId<'a>,
}

/// Which authorizers are asked.
#[derive(Clone, Copy)]
pub(super) enum Due<'a> {
    /// The authorizer of a step.
    Only(&'a ExternalAuthorization),
    All,
}

/// The authorizers that one request has passed.
pub(super) struct Authorization {
    connection: security::Arrival,
    /// The host whose routes an ingress has chosen.
    virtual_host: Option<String>,
    /// The origins of the filters that have allowed it.
    passed: Vec<String>,
    response_headers: Vec<ResponseHeaders>,
}

impl Authorization {
    pub(super) fn new(connection: security::Arrival, virtual_host: Option<String>) -> Box<Self> {
        Box::new(Self { connection, virtual_host, passed: vec![], response_headers: vec![] })
    }

    /// Begins for a client that has proven nothing, such as the sidecar's own application.
    pub(super) fn anonymous(record: &Record) -> Box<Self> {
        let downstream = record.details.downstream.as_ref();
        let address = downstream.and_then(|downstream| downstream.remote.parse().ok());
        let local = downstream.and_then(|downstream| downstream.local.parse().ok());
        let connection = security::Arrival {
            client: Rc::new(Client { address, ..Client::default() }),
            original_client: ForwardedClient::Peer,
            destination: local.unwrap_or(SocketAddr::from(([0; 4], 0))),
            is_tcp_port: false,
            scheme: "http",
            gateway: None,
        };
        Self::new(connection, None)
    }

    /// Notes that a script has changed what the request asks for. All authorizers are asked again after routing.
    pub(super) fn retarget(&mut self, virtual_host: Option<String>) {
        self.virtual_host = virtual_host;
        self.passed.clear();
        self.response_headers.clear();
    }

    /// Adds the headers that the authorizers have for the response.
    pub(super) fn change_response(&self, headers: &mut Headers) {
        self.response_headers.iter().for_each(|changes| changes.apply(headers));
    }

    /// Brings a request into the form in which authorizers see it. Returns false if its port has no authorizer.
    pub(super) fn prepare(
        &self,
        worker: &Worker,
        position: Position<'_>,
        request: &mut Request,
    ) -> Result<bool, Box<Denial>> {
        let has_authorizer = position.describe(worker, request, |call| {
            let mut filters = position.chain.filters.iter();
            filters.any(|filter| matches!(filter.action, Action::Authorize(_)) && call.meets(&filter.conditions))
        });
        if !has_authorizer {
            return Ok(false);
        }
        // An ingress has done this for its routes.
        if position.arrival.direction == Direction::Inbound {
            security::normalize(worker, &self.connection, request)?;
        }
        decline_tunnel(request);
        Ok(true)
    }

    /// Asks the authorizers that are due, unless the route exempts the request or they have allowed it already.
    pub(super) async fn ask(
        &mut self,
        worker: &Rc<Worker>,
        position: Position<'_>,
        due: Due<'_>,
        context: Option<&Context>,
        request: &mut Request,
        record: &Record,
    ) -> Result<(), Box<Denial>> {
        if !self.prepare(worker, position, request)? {
            return Ok(());
        }
        let enabled = position.describe(worker, request, |call| {
            authorizers(&position.chain.applicable(call), call, self.virtual_host.as_deref())
        });
        for (origin, own) in enabled {
            let is_due = match due {
                Due::Only(authorizer) => std::ptr::eq(own, authorizer),
                Due::All => true,
            };
            if is_due && is_enabled(own, context) && !self.passed.iter().any(|passed| passed == origin) {
                let headers = security::ask(worker, &own.authorizer, &self.connection, request, record).await?;
                self.response_headers.push(headers);
                self.passed.push(origin.to_owned());
            }
        }
        Ok(())
    }
}

/// Returns true unless the authorizer waits for metadata that the request lacks.
fn is_enabled(authorizer: &ExternalAuthorization, context: Option<&Context>) -> bool {
    // Without a context, the filters have changed during the request, and no script had the chance to set the metadata.
    let Some((condition, context)) = authorizer.enabled_by.as_ref().zip(context) else { return true };
    condition.matches(context.dynamic_metadata(Some(&condition.namespace)).as_ref())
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
