//! Takes a request through [`Chain::steps`], with the security policies in their places among the steps.

use std::{rc::Rc, sync::Arc};

use futures_util::future::LocalBoxFuture;
use isthmus_http::{Request, RequestHead};
use isthmus_mesh::{
    model::filter::{Action, Decompressor, Direction, JwtAuthentication, Script, ScriptLimits},
    request::{
        authorization::Claims,
        filter::{Arrival, Chain, Phase, RouteId, Step, code, is_turned_on},
    },
    telemetry::trace_context::request_id,
};

use super::{
    Earlier,
    authentication::Authentication,
    authorization::{Authorization, Due, Position, decline_tunnel},
    decompression::Decompression,
    response::ResponseScripts,
    with_addresses,
};
use crate::{
    filters::scripts::{self, Context, Selected},
    protocol::headers::REQUEST_ID,
    security::{self, Denial, Extensions, Permit},
    telemetry::{Record, head::authority},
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

/// How a request has reached the filters.
pub(crate) struct Entry<'a> {
    pub(crate) chain: &'a Arc<Chain>,
    pub(crate) arrival: Arrival<'a>,
    /// `None`: it is from the sidecar's own application, and no policy applies.
    pub(crate) connection: Option<&'a security::Arrival>,
    /// The host whose routes an ingress has chosen.
    pub(crate) virtual_host: Option<String>,
    pub(crate) locate: &'a dyn Fn(&RequestHead) -> Location,
    pub(crate) record: &'a Record,
}

/// What the steps and the policies have made of a request.
pub(crate) struct Admission {
    /// A request to which no policy applies passes without a permit.
    pub(crate) verdict: Result<Option<Permit>, Box<Denial>>,
    pub(crate) earlier: Earlier,
    /// True if the scripts have left it with another host, by which it is to be routed.
    pub(crate) has_other_host: bool,
}

impl Admission {
    /// Returns the admission of a request that has met only the policies.
    pub(crate) fn without_filters(verdict: Result<Permit, Box<Denial>>) -> Self {
        Self { verdict: verdict.map(Some), earlier: Earlier::default(), has_other_host: false }
    }
}

/// Takes a request through the steps and the security policies. A denial goes into the record.
pub(crate) async fn admit(worker: &Rc<Worker>, entry: Entry<'_>, request: &mut Request) -> Admission {
    let mut progress = Progress::new(worker, entry, request);
    let verdict = progress.run(request).await.inspect_err(|denial| note_denial(progress.entry.record, denial));
    let has_other_host =
        progress.context.as_ref().is_some_and(|context| authority(&context.request) != authority(&request.head));
    Admission { verdict, earlier: progress.finish(request), has_other_host }
}

/// A request on its way through the steps.
struct Progress<'a> {
    worker: &'a Rc<Worker>,
    entry: Entry<'a>,
    /// `None`: the chain has no ordered steps.
    context: Option<Rc<Context>>,
    authorization: Option<Box<Authorization>>,
    /// The steps that have not been taken.
    steps: &'a [Step],
    selected: Vec<Selected>,
    authentications: Vec<Authentication>,
    decompression: Decompression,
    /// True if a script has changed the method, the host or the path since this was last reset.
    has_other_target: bool,
}

impl<'a> Progress<'a> {
    fn new(worker: &'a Rc<Worker>, mut entry: Entry<'a>, request: &Request) -> Self {
        let chain = entry.chain;
        let scheme = entry.connection.map_or("http", |connection| connection.scheme);
        let context = chain.has_ordered_steps.then(|| Context::new(worker, chain, &request.head, scheme, entry.record));
        let connection = entry.connection.filter(|_| chain.has_authorizers);
        let authorization =
            connection.map(|connection| Authorization::new(connection.clone(), entry.virtual_host.take()));
        if chain.has_authorizers || chain.has_ordered_steps {
            entry.arrival = with_addresses(entry.arrival, entry.record);
        }
        Self {
            worker,
            entry,
            context,
            authorization,
            steps: &chain.steps,
            selected: vec![],
            authentications: vec![],
            decompression: Decompression::default(),
            has_other_target: false,
        }
    }

    async fn run(&mut self, request: &mut Request) -> Result<Option<Permit>, Box<Denial>> {
        let worker = self.worker;
        let record = self.entry.record;
        let Some(connection) = self.entry.connection else {
            return self.take_steps(Phase::Last, request).await.map(|()| None);
        };
        // The policies must see the request in the same form as the authorizers, even if all of those come later.
        if let Some(authorization) = &self.authorization {
            authorization.prepare(worker, self.position(&Location::default()), request)?;
        }
        self.take_steps(Phase::First, request).await?;
        self.has_other_target = false;
        let extensions: Option<&mut dyn Extensions> = if self.steps.is_empty() { None } else { Some(&mut *self) };
        let mut permit = security::admit_request(worker, connection.clone(), request, record, extensions).await?;
        self.set_claims(permit.claims());
        self.take_steps(Phase::Last, request).await?;
        if self.has_other_target {
            Box::pin(permit.authorize_again(worker, request, record)).await?;
        }
        Ok(Some(permit))
    }

    fn set_claims(&self, claims: Option<Arc<Claims>>) {
        if let Some(context) = &self.context {
            context.claims.replace(claims);
        }
    }

    /// Returns what the later filters need. As in Envoy, the scripts that a denied request did not reach see its response.
    fn finish(mut self, request: &Request) -> Earlier {
        for step in self.steps {
            if let Some(Action::Script(script)) = self.entry.chain.filters.get(step.filter).map(|it| &it.action) {
                let selected = self.select(step.filter, script, request);
                self.selected.extend(selected);
            }
        }
        let is_at_ingress = self.entry.arrival.direction == Direction::Ingress;
        let scripts = self.context.map(|context| ResponseScripts {
            context,
            selected: self.selected,
            authentications: self.authentications,
            decompression: self.decompression,
            is_at_ingress,
        });
        Earlier { authorization: self.authorization, scripts: scripts.map(Box::new) }
    }

    async fn take_steps(&mut self, until: Phase, request: &mut Request) -> Result<(), Box<Denial>> {
        let chain = self.entry.chain;
        while let Some((step, later)) = self.steps.split_first().filter(|(step, _)| step.phase <= until) {
            self.steps = later;
            match chain.filters.get(step.filter).map(|filter| &filter.action) {
                Some(Action::Script(script)) => self.run_script(step.filter, script, request).await?,
                Some(Action::Authenticate(settings)) if self.applies(step.filter, request) => {
                    Box::pin(self.authenticate(settings, request)).await?;
                }
                Some(Action::Decompress(settings)) if self.applies(step.filter, request) => {
                    self.decompress(settings, request)?
                }
                Some(Action::Authorize(authorizer)) => {
                    let location = self.locate(&request.head);
                    let position = self.position(&location);
                    let record = self.entry.record;
                    let authorization = self.authorization.get_or_insert_with(|| Authorization::anonymous(record));
                    let due = Due::Only(authorizer);
                    Box::pin(authorization.ask(self.worker, position, due, self.context.as_deref(), request, record))
                        .await?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    async fn authenticate(
        &mut self,
        settings: &Arc<JwtAuthentication>,
        request: &mut Request,
    ) -> Result<(), Box<Denial>> {
        self.prepare(request)?;
        let location = self.locate(&request.head);
        let mut authentication =
            Authentication::new(settings, self.entry.chain, request, location.virtual_host.clone());
        let payloads = authentication.verify(self.worker, self.position(&location), request).await?;
        if let Some(context) = &self.context {
            context.payloads.borrow_mut().extend(payloads);
        }
        if self.entry.chain.steps_need_route {
            self.authentications.push(authentication);
        }
        Ok(())
    }

    fn decompress(&mut self, settings: &Decompressor, request: &mut Request) -> Result<(), Box<Denial>> {
        let location = self.locate(&request.head);
        let is_on = self.position(&location).describe(self.worker, request, |call| {
            is_turned_on(&settings.name, &self.entry.chain.applicable(call), call, location.virtual_host.as_deref())
        });
        if is_on { self.decompression.on_request(settings, self.selected.len(), request) } else { Ok(()) }
    }

    async fn run_script(&mut self, filter: usize, script: &Script, request: &mut Request) -> Result<(), Box<Denial>> {
        if self.selected.is_empty() {
            if !self.applies(filter, request) {
                return Ok(());
            }
            self.prepare(request)?;
        }
        let Some((selected, context)) = self.select(filter, script, request).zip(self.context.as_ref()) else {
            return Ok(());
        };
        self.selected.push(selected.clone());
        let changes = scripts::on_request(context, &selected, request).await.map_err(|reply| {
            // Running it for the response might only repeat the failure, such as that of loading it.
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
            for authentication in &mut self.authentications {
                authentication.virtual_host = (self.entry.locate)(&request.head).virtual_host;
            }
            if let Some(authorization) = &mut self.authorization {
                authorization.retarget((self.entry.locate)(&request.head).virtual_host);
            }
        }
        Ok(())
    }

    /// Gives a script or a check of tokens the request as Envoy would: with a normalised path, and with an ID.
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
        let ports = [self.entry.arrival.port, self.entry.arrival.target_port];
        let of_listener = chain.connection_settings(&ports, "").buffer_limit;
        let limits = ScriptLimits { body: script.limits.body.max(of_listener), ..script.limits };
        if !chain.steps_need_route {
            return Some(Selected {
                program: programs.program(script.source.as_ref()?),
                filter,
                filter_context: None,
                limits,
            });
        }
        let location = self.locate(&request.head);
        let selected = self.position(&location).describe(self.worker, request, |call| {
            let code = code(script, &chain.applicable(call), call, location.virtual_host.as_deref())?;
            let filter_context = code.context.filter(|context| !context.is_empty()).cloned().map(Rc::new);
            Some(Selected { program: programs.program(code.source), filter, filter_context, limits })
        });
        self.context.as_ref()?.route.replace(location.route);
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

impl Extensions for Progress<'_> {
    fn run_until<'a>(
        &'a mut self,
        phase: Phase,
        claims: Option<Arc<Claims>>,
        request: &'a mut Request,
    ) -> LocalBoxFuture<'a, Result<(), Box<Denial>>> {
        self.set_claims(claims);
        Box::pin(self.take_steps(phase, request))
    }
}

fn note_denial(record: &Record, denial: &Denial) {
    if let Some(decisions) = &record.details.decisions {
        decisions.denial.get_or_init(|| denial.details.as_str().into());
    }
}
