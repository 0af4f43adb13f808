//! Takes one request through the filters of the proxy, in either direction.

mod authorization;
mod compression;
mod rate_limit_service;
mod scripts;

use std::{
    rc::Rc,
    task::{Context, Poll, Waker},
    time::Instant,
};

use isthmus_core::{
    model::filter::{
        Action, Bucket, Direction, Filter, GlobalLimit, HeaderChange, Level, QuotaHeaders, Rejection, ReplyMapper,
    },
    request::{
        filter::{
            Arrival, Call, Chain, Charge, RouteId, charges, compressors, descriptors, format_reply, reply_mapper,
        },
        rate_limit::{Grant, quota_headers},
        response_flag::ResponseFlag,
    },
    telemetry::trace_context::request_id,
};
use isthmus_http::{Body, Headers, Request, RequestHead, Response, body::Frame};

pub(crate) use self::{
    authorization::{Authorization, Position},
    scripts::{Entry, Location, RequestScripts},
};
use self::{compression::Compression, scripts::ResponseScripts};
use crate::{
    protocol::{
        headers::{HeadText, change_request, change_response},
        local_reply::{final_status, local_reply},
        mesh_headers::RESPONSE_FLAGS,
        response::Pending,
    },
    routing::forward::Outcome,
    telemetry::Record,
    worker::Worker,
};

const REQUEST_ID: &str = "x-request-id";

/// The filters that a request has passed together with the security policies, before all others.
#[derive(Default)]
pub(crate) struct Earlier {
    pub(crate) authorization: Option<Box<Authorization>>,
    /// `None`: no scripts have run.
    pub(crate) scripts: Option<Box<ResponseScripts>>,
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
}

/// Why a request is not forwarded.
enum Denial<'a> {
    OverLimit(&'a Rejection),
    Unchecked(&'static str),
}

impl<'a> ActiveFilters<'a> {
    /// Makes the changes that come before routing.
    pub(crate) fn begin(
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
            }
        }
    }

    /// Asks the authorizers, checks the limits of a request, and makes the other changes. Returns the answer if it is not to be forwarded.
    pub(crate) async fn admit(
        &mut self,
        route: RouteId<'_>,
        request: &mut Request,
        record: &Record,
    ) -> Option<Outcome> {
        let arrival = self.arrival;
        if self.chain.has_authorizers {
            let authorization = self.authorization.get_or_insert_with(|| Authorization::anonymous(record));
            let position = Position { chain: self.chain, arrival, route };
            if let Err(denial) = Box::pin(authorization.after_routing(self.worker, position, request, record)).await {
                // The filters of the route change the response to a denied request too.
                let text = HeadText::new(&request.head);
                let head = text.at(self.worker, arrival.scheme, arrival.port);
                self.applicable = self.chain.applicable(&Call { head, arrival, route });
                return Some(Outcome::local(denial.response, denial.flag));
            }
        }
        let head = Rc::clone(&request.head);
        let text = HeadText::new(&head);
        let call = Call { head: text.at(self.worker, arrival.scheme, arrival.port), arrival, route };
        self.applicable = self.chain.applicable(&call);
        match self.check_limits(&call).await {
            Err(Denial::OverLimit(rejection)) => return Some(self.reject(&head, rejection)),
            Err(Denial::Unchecked(why)) => {
                return Some(Outcome::failed(ResponseFlag::RateLimitServiceError, why.into()));
            }
            Ok(()) => {}
        }
        self.compression = Compression::begin(compressors(&self.applicable), request);
        self.change_request(request, record, |level| level > Level::Listener);
        // A later patch replaces an earlier one, or is inserted before it.
        self.applicable.iter().rev().find_map(|filter| match &filter.action {
            Action::Respond(direct) => {
                Some(Outcome::local(local_reply(&head, direct.status, None, &direct.body), None))
            }
            _ => None,
        })
    }

    /// Returns true if a filter asks for the translation of gRPC-Web.
    pub(crate) fn translates_grpc_web(&self) -> bool {
        self.applicable.iter().any(|filter| matches!(filter.action, Action::GrpcWeb))
    }

    async fn check_limits(&mut self, call: &Call<'_>) -> Result<(), Denial<'a>> {
        for charge in charges(&self.applicable, call, || fastrand::u32(..)) {
            let grant = self.worker.shared.tokens.take(&charge).await.map_err(Denial::Unchecked)?;
            if let Some(grant) = grant
                && let Charge { rejection: Some(rejection), bucket, .. } = charge
            {
                self.note_quota(rejection, bucket, grant);
                if grant.tokens == 0 {
                    return Err(Denial::OverLimit(rejection));
                }
            }
        }
        for filter in self.applicable.clone() {
            if let Action::GlobalLimit(limit) = &filter.action {
                Box::pin(self.check_global(limit, call)).await?;
            }
        }
        Ok(())
    }

    async fn check_global(&mut self, limit: &'a GlobalLimit, call: &Call<'_>) -> Result<(), Denial<'a>> {
        let descriptors = descriptors(&self.applicable, limit.stage, call);
        if descriptors.is_empty() {
            return Ok(());
        }
        let Some(answer) = rate_limit_service::ask(self.worker, limit, descriptors).await else {
            let why = "a rate limit fails closed, and its service does not answer";
            return if limit.fails_closed { Err(Denial::Unchecked(why)) } else { Ok(()) };
        };
        for (bucket, grant) in answer.quotas() {
            self.note_quota(&limit.rejection, bucket, grant);
        }
        self.additional.extend(answer.headers());
        if answer.is_over_limit() { Err(Denial::OverLimit(&limit.rejection)) } else { Ok(()) }
    }

    fn note_quota(&mut self, rejection: &'a Rejection, bucket: Bucket, grant: Grant) {
        if let Some(style) = &rejection.quota_headers
            && self.quota.is_none_or(|(.., least)| grant.remaining <= least.remaining)
        {
            self.quota = Some((style, bucket, grant));
        }
    }

    fn reject(&mut self, head: &RequestHead, rejection: &'a Rejection) -> Outcome {
        self.rejection = Some(rejection);
        let mut response = local_reply(head, rejection.status, rejection.grpc_status, rejection.body.as_bytes());
        response.headers.append(RESPONSE_FLAGS, ResponseFlag::RateLimited.as_str().as_bytes());
        Outcome::local(response, Some(ResponseFlag::RateLimited))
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

    /// Changes the response. `is_local` is true if this proxy made the response itself.
    pub(crate) fn change_response(&self, response: &mut Response, is_local: bool, record: &mut Record) {
        let formats = &self.chain.formats;
        for (name, value) in self.quota.iter().flat_map(|(style, bucket, grant)| quota_headers(style, *bucket, *grant))
        {
            // If a stricter limit behind this proxy has refused the request, the client needs the headers of that
            // limit.
            if is_local || response.status != 429 && !response.headers.contains(RESPONSE_FLAGS) {
                response.headers.set(name, value.as_bytes());
            }
        }
        for (name, value) in &self.additional {
            response.headers.append(name, value.as_bytes());
        }
        if let Some(authorization) = &self.authorization {
            authorization.change_response(&mut response.headers);
        }
        if let Some(id) = &self.request_id {
            response.headers.set(REQUEST_ID, id);
        }
        if let Some(rejection) = self.rejection {
            change_response(response, &rejection.headers, formats, record);
        }
        if is_local && let Some(mapper) = reply_mapper(&self.applicable, record.code, record.flag) {
            map_reply(mapper, response, record);
            change_response(response, &mapper.headers, formats, record);
        }
        for filter in &self.applicable {
            if let Action::ResponseHeaders(change) = &filter.action
                && applies(change, &response.headers)
            {
                change_response(response, &change.operations, formats, record);
            }
        }
    }

    pub(crate) fn has_scripts(&self) -> bool {
        self.scripts.is_some()
    }

    /// Runs the scripts on a response that has had all other changes, apart from its compression.
    pub(crate) async fn run_scripts(&self, response: &mut Response, record: &mut Record, began: Instant) {
        let Some(scripts) = &self.scripts else { return };
        let pending = Pending::new(self.worker, record, began);
        scripts.run(response).await;
        pending.answered();
        record.code = response.status.as_u16();
    }

    pub(crate) fn compress(&self, response: &mut Response) {
        if let Some(compression) = &self.compression {
            compression.apply(response);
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

/// Changes the status and body of a response of the proxy. One for gRPC has neither.
fn map_reply(mapper: &ReplyMapper, response: &mut Response, record: &mut Record) {
    if record.protocol == "grpc" {
        return;
    }
    record.code = mapper.status.unwrap_or(record.code);
    response.status = final_status(record.code);
    if let Some(body) = &mapper.body {
        response.body = Body::from_bytes(body.clone().into());
    }
    if let Some((format, content_type)) = &mapper.format {
        let text = match response.body.poll_frame(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Some(Ok(Frame::Data(text)))) => text,
            _ => Default::default(),
        };
        response.body =
            Body::from_bytes(format_reply(format, String::from_utf8_lossy(&text).trim_end(), record).into());
        response.headers.set("content-type", content_type.as_bytes());
    }
}
