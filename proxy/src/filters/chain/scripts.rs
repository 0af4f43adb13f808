//! Runs the Lua scripts of a request in their order, with the security checks and the authorizers in their places among
//! them. On the response they run in the opposite order.

use std::{rc::Rc, sync::Arc};

use futures_util::future::LocalBoxFuture;
use isthmus_core::{
    model::filter::{Action, Direction, Script},
    request::{
        authorization::Claims,
        filter::{Arrival, Chain, Phase, RouteId, Step, code},
    },
    telemetry::trace_context::request_id,
};
use isthmus_http::{Request, RequestHead, Response};

use super::{
    Earlier, REQUEST_ID,
    authorization::{Authorization, Position, decline_tunnel},
    with_addresses,
};
use crate::{
    filters::scripts::{self, Context, Selected},
    protocol::mesh_headers::RESPONSE_FLAGS,
    security::{self, Denial, Extensions, Permit},
    telemetry::Record,
    worker::Worker,
};

/// Where a request would be routed as it is now.
#[derive(Default)]
pub(crate) struct Location {
    /// The name of the route.
    pub(crate) route: String,
    /// The host whose routes an ingress would choose.
    pub(crate) virtual_host: Option<String>,
}

/// How a request has reached the scripts.
pub(crate) struct Entry<'a> {
    pub(crate) chain: &'a Arc<Chain>,
    pub(crate) arrival: Arrival<'a>,
    /// `None`: it is from the sidecar's own application, and no policy applies.
    pub(crate) connection: Option<&'a security::Arrival>,
    pub(crate) locate: &'a dyn Fn(&RequestHead) -> Location,
    pub(crate) record: &'a Record,
}

/// A request on its way through the scripts.
pub(crate) struct RequestScripts<'a> {
    worker: &'a Rc<Worker>,
    entry: Entry<'a>,
    context: Rc<Context>,
    authorization: Option<Box<Authorization>>,
    /// The steps that have not been taken.
    steps: &'a [Step],
    selected: Vec<Selected>,
    /// True if a script has changed the method, the host or the path since this was last reset.
    has_other_target: bool,
}

impl<'a> RequestScripts<'a> {
    pub(crate) fn new(
        worker: &'a Rc<Worker>,
        entry: Entry<'a>,
        authorization: Option<Box<Authorization>>,
        request: &Request,
    ) -> Self {
        let scheme = entry.connection.map_or("http", |connection| connection.scheme);
        Self {
            worker,
            context: Context::new(worker, entry.chain, &request.head, scheme, entry.record),
            authorization,
            steps: &entry.chain.steps,
            selected: vec![],
            has_other_target: false,
            entry: Entry { arrival: with_addresses(entry.arrival, entry.record), ..entry },
        }
    }

    /// Takes a request through the scripts and the security policies. A denial goes into the record.
    pub(crate) async fn admit(
        &mut self,
        connection: security::Arrival,
        request: &mut Request,
    ) -> Result<Permit, Box<Denial>> {
        let record = self.entry.record;
        let admitting = async {
            self.take_steps(Phase::First, request).await?;
            self.has_other_target = false;
            let mut permit = security::admit_request(self.worker, connection, request, record, Some(self)).await?;
            self.context.claims.replace(permit.claims());
            self.take_steps(Phase::Last, request).await?;
            if self.has_other_target {
                Box::pin(permit.authorize_again(self.worker, request, record)).await?;
            }
            Ok(permit)
        };
        let admitted: Result<Permit, Box<Denial>> = admitting.await;
        admitted.inspect_err(|denial| note_denial(record, denial))
    }

    /// Takes a request of the sidecar's own application through the scripts. A denial goes into the record.
    pub(crate) async fn run(&mut self, request: &mut Request) -> Result<(), Box<Denial>> {
        self.take_steps(Phase::Last, request).await.inspect_err(|denial| note_denial(self.entry.record, denial))
    }

    /// Returns what the later filters need. As in Envoy, the scripts that a denied request did not reach see its response.
    pub(crate) fn finish(mut self, request: &Request) -> Earlier {
        for step in self.steps {
            if let Some(Action::Script(script)) = self.entry.chain.filters.get(step.filter).map(|it| &it.action) {
                let selected = self.select(step.filter, script, request);
                self.selected.extend(selected);
            }
        }
        let is_at_ingress = self.entry.arrival.direction == Direction::Ingress;
        let scripts = ResponseScripts { context: self.context, selected: self.selected, is_at_ingress };
        Earlier { authorization: self.authorization, scripts: Some(Box::new(scripts)) }
    }

    async fn take_steps(&mut self, until: Phase, request: &mut Request) -> Result<(), Box<Denial>> {
        let chain = self.entry.chain;
        while let Some((step, later)) = self.steps.split_first().filter(|(step, _)| step.phase <= until) {
            self.steps = later;
            match chain.filters.get(step.filter).map(|filter| &filter.action) {
                Some(Action::Script(script)) => self.run_script(step.filter, script, request).await?,
                Some(Action::Authorize(authorizer)) => {
                    let location = self.locate(&request.head);
                    let position = self.position(&location);
                    let record = self.entry.record;
                    let authorization = self.authorization.get_or_insert_with(|| Authorization::anonymous(record));
                    Box::pin(authorization.among_scripts(self.worker, position, authorizer, request, record)).await?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    async fn run_script(&mut self, filter: usize, script: &Script, request: &mut Request) -> Result<(), Box<Denial>> {
        if self.selected.is_empty() {
            if !self.applies(filter, request) {
                return Ok(());
            }
            self.prepare(request)?;
        }
        let Some(selected) = self.select(filter, script, request) else { return Ok(()) };
        self.selected.push(selected.clone());
        let changes = scripts::on_request(&self.context, &selected, request).await.map_err(|reply| {
            // Its state is gone. Loading it again for the response would only repeat the failure, or the work.
            if reply.is_failure() {
                self.selected.pop();
            }
            Box::new(Denial { response: reply.response, details: reply.details.into(), flag: None })
        })?;
        let body = std::mem::replace(&mut request.body, isthmus_http::Body::empty());
        request.body = security::without_fields(body, changes.decided_headers);
        if changes.has_other_target {
            self.has_other_target = true;
            self.normalize(request)?;
            if let Some(authorization) = &mut self.authorization {
                authorization.retarget((self.entry.locate)(&request.head).virtual_host);
            }
        }
        Ok(())
    }

    /// Gives the first script the request as Envoy would: with a normalised path, and with an ID.
    fn prepare(&self, request: &mut Request) -> Result<(), Box<Denial>> {
        // An ingress has done this for its routes.
        if self.entry.arrival.direction == Direction::Inbound {
            self.normalize(request)?;
        }
        decline_tunnel(request);
        if !request.head.headers.contains(REQUEST_ID) {
            Rc::make_mut(&mut request.head).headers.append(REQUEST_ID, &request_id(fastrand::u128(..)));
        }
        Ok(())
    }

    fn normalize(&self, request: &mut Request) -> Result<(), Box<Denial>> {
        self.entry.connection.map_or(Ok(()), |connection| security::normalize(self.worker, connection, request))
    }

    /// Returns true if the filter is for the port of the request.
    fn applies(&self, filter: usize, request: &Request) -> bool {
        self.entry.chain.filters.get(filter).is_some_and(|filter| {
            let meets = || {
                self.position(&Location::default()).describe(self.worker, request, |it| it.meets(&filter.conditions))
            };
            filter.conditions.is_empty() || meets()
        })
    }

    /// Returns what a filter runs for the request as it is now. An earlier script may have given it another route.
    fn select(&self, filter: usize, script: &Script, request: &Request) -> Option<Selected> {
        if !self.applies(filter, request) {
            return None;
        }
        let chain = self.entry.chain;
        let programs = self.worker.programs();
        if !chain.steps_need_route {
            return Some(Selected { program: programs.program(script.source.as_ref()?), filter, filter_context: None });
        }
        let location = self.locate(&request.head);
        let selected = self.position(&location).describe(self.worker, request, |call| {
            let code = code(script, &chain.applicable(call), call, location.virtual_host.as_deref())?;
            let filter_context = code.context.filter(|context| !context.is_empty()).cloned().map(Rc::new);
            Some(Selected { program: programs.program(code.source), filter, filter_context })
        });
        self.context.route.replace(location.route);
        selected
    }

    fn locate(&self, head: &RequestHead) -> Location {
        if self.entry.chain.steps_need_route { (self.entry.locate)(head) } else { Location::default() }
    }

    fn position<'b>(&self, location: &'b Location) -> Position<'b>
    where
        'a: 'b,
    {
        let route = RouteId { name: &location.route, ..RouteId::default() };
        Position { chain: self.entry.chain, arrival: self.entry.arrival, route }
    }
}

impl Extensions for RequestScripts<'_> {
    fn run_until<'a>(
        &'a mut self,
        phase: Phase,
        claims: Option<Arc<Claims>>,
        request: &'a mut Request,
    ) -> LocalBoxFuture<'a, Result<(), Box<Denial>>> {
        self.context.claims.replace(claims);
        Box::pin(self.take_steps(phase, request))
    }
}

fn note_denial(record: &Record, denial: &Denial) {
    if let Some(decisions) = &record.details.decisions {
        decisions.denial.get_or_init(|| denial.details.as_str().into());
    }
}

/// The scripts that see the response.
pub(crate) struct ResponseScripts {
    context: Rc<Context>,
    selected: Vec<Selected>,
    is_at_ingress: bool,
}

impl ResponseScripts {
    /// Lets logs and metrics read the metadata of the scripts.
    pub(super) fn describe(&self, record: &mut Record) {
        record.details.script_metadata = Some(Rc::clone(&self.context.metadata));
    }

    pub(super) async fn run(&self, response: &mut Response) {
        for script in self.selected.iter().rev() {
            let has_other_body = scripts::on_response(&self.context, script, response).await;
            // By this header the ingress would replace the script's page with its own text for the error.
            if has_other_body && self.is_at_ingress {
                response.headers.remove(RESPONSE_FLAGS);
            }
        }
        if !self.selected.is_empty() {
            scripts::fit_framing(response, &self.context.request.method);
        }
    }
}
