//! Takes one request through the filters of the proxy. The order is the same at the client's sidecar, at the server's
//! sidecar and at an ingress.
//!
//! | stage | what runs, in this order |
//! | --- | --- |
//! | [`admit`] | [`Chain::steps`], which are scripts, `jwt_authn`, decompressors and early authorizers, with the policies among them |
//! | [`ActiveFilters::before_routing`] | the request ID, and the listener's changes of headers |
//! | [`ActiveFilters::after_routing`] | the tokens of the final route, the other authorizers, rate limits, the route's changes of headers, direct responses |
//! | [`ActiveFilters::on_response`] | changes of headers and of local replies, scripts and decompressors in reverse order, compression |
//!
//! Between the stages, the caller selects the route and forwards the request. A denied request skips the third stage, so
//! it takes no token of a rate limit. A proxy without filters calls nothing here.

mod authentication;
mod authorization;
mod coding_memory;
mod compression;
mod decompression;
mod limits;
mod rate_limit_service;
mod response;
mod steps;

use std::{rc::Rc, time::Instant};

use isthmus_http::{Headers, Request};
use isthmus_mesh::{
    model::filter::{Action, Bucket, Direction, Filter, HeaderChange, Level, QuotaHeaders, Rejection},
    request::{
        filter::{Arrival, Call, Chain, RouteId, compressors},
        rate_limit::Grant,
    },
    telemetry::trace_context::request_id,
};

pub(crate) use self::steps::{Admission, Entry, Location, admit};
use self::{
    authorization::{Authorization, Due, Position},
    compression::Compression,
    response::ResponseScripts,
};
use crate::{
    protocol::{
        headers::{HeadText, REQUEST_ID, change_request},
        local_reply::local_reply,
        mesh_headers,
    },
    routing::forward::Outcome,
    security::Denial,
    telemetry::Record,
    worker::Worker,
};

/// The filters that a request has passed together with the security policies, before all others.
#[derive(Default)]
pub(crate) struct Earlier {
    authorization: Option<Box<Authorization>>,
    scripts: Option<Box<ResponseScripts>>,
}

impl Earlier {
    pub(crate) fn has_taken_steps(&self) -> bool {
        self.scripts.is_some()
    }
}

/// A request on its way through the filters.
pub(crate) struct ActiveFilters<'a> {
    worker: &'a Rc<Worker>,
    chain: &'a Chain,
    arrival: Arrival<'a>,
    applicable: Vec<&'a Filter>,
    /// The limit with the fewest tokens left.
    quota: Option<(&'a QuotaHeaders, Bucket, Grant)>,
    /// Headers for the response, from a rate limit service.
    additional: Vec<(String, String)>,
    rejection: Option<&'a Rejection>,
    authorization: Option<Box<Authorization>>,
    scripts: Option<Box<ResponseScripts>>,
    compression: Option<Compression<'a>>,
    /// The ID of the request, if the response gets it.
    request_id: Option<Vec<u8>>,
    /// When the request left the filters, if scripts will see its response.
    forwarded_at: Option<Instant>,
}

impl<'a> ActiveFilters<'a> {
    /// Makes the changes that come before routing.
    pub(crate) fn before_routing(
        worker: &'a Rc<Worker>,
        chain: &'a Chain,
        arrival: Arrival<'a>,
        earlier: Earlier,
        request: &mut Request,
        record: &mut Record,
    ) -> Box<Self> {
        let Earlier { authorization, scripts } = earlier;
        scripts.iter().for_each(|scripts| scripts.describe(record));
        let arrival = with_addresses(arrival, record);
        let mut filters = Box::new(Self {
            worker,
            chain,
            arrival,
            applicable: vec![],
            quota: None,
            additional: vec![],
            rejection: None,
            authorization,
            scripts,
            compression: None,
            request_id: None,
            forwarded_at: None,
        });
        let text = HeadText::new(&request.head);
        let call = Call { head: text.at(worker, arrival.scheme, arrival.port), arrival, route: RouteId::default() };
        let early = chain.filters.iter().filter(|filter| filter.level == Level::Listener);
        filters.applicable.extend(early.filter(|filter| call.meets(&filter.conditions)));
        filters.identify(request);
        filters.change_request(request, record, |level| level == Level::Listener);
        filters
    }

    /// Gives the request an ID if a filter wants one.
    fn identify(&mut self, request: &mut Request) {
        for filter in &self.applicable {
            let Action::RequestId { is_in_response } = filter.action else { continue };
            if !request.head.headers.contains(REQUEST_ID) {
                Rc::make_mut(&mut request.head).headers.append(REQUEST_ID, &request_id(fastrand::u128(..)));
            }
            if is_in_response {
                self.request_id = request.head.headers.value_of(REQUEST_ID).map(<[u8]>::to_vec);
                self.request_id.iter().for_each(|id| request.exchange.set_request_id(id));
            }
        }
    }

    /// Asks the authorizers, checks the limits of a request, and makes the other changes. Returns the answer if it is not to be forwarded.
    pub(crate) async fn after_routing(
        &mut self,
        route: RouteId<'_>,
        request: &mut Request,
        record: &Record,
    ) -> Option<Outcome> {
        match self.check(route, request, record).await {
            Some(denial) => Some(denial),
            None => self.apply(route, request, record).await,
        }
    }

    /// The first half of [`Self::after_routing`]: the authorizers and tokens of the route.
    pub(crate) async fn check(
        &mut self,
        route: RouteId<'_>,
        request: &mut Request,
        record: &Record,
    ) -> Option<Outcome> {
        let arrival = self.arrival;
        let has_tokens = self.scripts.as_ref().is_some_and(|scripts| !scripts.authentications.is_empty());
        let has_checks = self.chain.has_authorizers || has_tokens;
        let verdict = if has_checks { Box::pin(self.check_route(route, request, record)).await } else { Ok(()) };
        if let Err(mut denial) = verdict {
            // The client's sidecar would take these headers for the word of this proxy.
            let is_of_mesh = |name: &[u8]| name.to_ascii_lowercase().starts_with(mesh_headers::PREFIX.as_bytes());
            denial.response.headers.retain(|name, _| !is_of_mesh(name));
            // The filters of the route change the response to a denied request too.
            let text = HeadText::new(&request.head);
            let head = text.at(self.worker, arrival.scheme, arrival.port);
            self.applicable = self.chain.applicable(&Call { head, arrival, route });
            return Some(Outcome::local(denial.response, denial.flag));
        }
        None
    }

    /// The second half: rate limits, changes and direct responses.
    pub(crate) async fn apply(
        &mut self,
        route: RouteId<'_>,
        request: &mut Request,
        record: &Record,
    ) -> Option<Outcome> {
        let arrival = self.arrival;
        let head = Rc::clone(&request.head);
        let text = HeadText::new(&head);
        let call = Call { head: text.at(self.worker, arrival.scheme, arrival.port), arrival, route };
        self.applicable = self.chain.applicable(&call);
        if let Some(refusal) = self.limit(&call, &head).await {
            return Some(refusal);
        }
        let accepted = self.scripts.as_ref().and_then(|scripts| scripts.decompression.accepted.as_deref());
        self.compression = Compression::begin(compressors(&self.applicable), accepted, request);
        self.change_request(request, record, |level| level > Level::Listener);
        self.forwarded_at = self.scripts.is_some().then(Instant::now);
        // A later patch replaces an earlier one, or is inserted before it.
        self.applicable.iter().rev().find_map(|filter| match &filter.action {
            Action::Respond(direct) => {
                Some(Outcome::local(local_reply(&head, direct.status, None, &direct.body), None))
            }
            _ => None,
        })
    }

    /// Makes the checks that the final route asks for, and that the request has not passed as a step.
    async fn check_route(
        &mut self,
        route: RouteId<'_>,
        request: &mut Request,
        record: &Record,
    ) -> Result<(), Box<Denial>> {
        let position = Position { chain: self.chain, arrival: self.arrival, route };
        if let Some(scripts) = self.scripts.as_deref_mut() {
            for authentication in &mut scripts.authentications {
                let payloads = authentication.verify(self.worker, position, request).await?;
                scripts.context.payloads.borrow_mut().extend(payloads);
            }
        }
        if self.chain.has_authorizers {
            let context = self.scripts.as_ref().map(|scripts| &*scripts.context);
            let authorization = self.authorization.get_or_insert_with(|| Authorization::anonymous(record));
            authorization.ask(self.worker, position, Due::All, context, request, record).await?;
        }
        Ok(())
    }

    /// Returns true if a filter asks for the translation of gRPC-Web.
    pub(crate) fn translates_grpc_web(&self) -> bool {
        self.applicable.iter().any(|filter| matches!(filter.action, Action::GrpcWeb))
    }

    fn change_request(&self, request: &mut Request, record: &Record, is_due: fn(Level) -> bool) {
        for filter in self.applicable.iter().filter(|filter| is_due(filter.level)) {
            if let Action::RequestHeaders(change) = &filter.action
                && applies(change, &request.head.headers)
            {
                change_request(Rc::make_mut(&mut request.head), &change.operations, &self.chain.formats, record);
            }
        }
    }
}

/// Adds the client's address, and at an ingress the port on which the proxy listens.
fn with_addresses<'a>(mut arrival: Arrival<'a>, record: &Record) -> Arrival<'a> {
    arrival.client = arrival.client.or_else(|| record.details.client_address());
    if arrival.direction == Direction::Ingress
        && let Some(port) = record.details.downstream.as_ref().and_then(|downstream| downstream.local_port())
    {
        arrival.target_port = port;
    }
    arrival
}

fn applies(change: &HeaderChange, headers: &Headers) -> bool {
    change.only_if.as_ref().is_none_or(|(name, exists)| headers.contains(name) == *exists)
}
