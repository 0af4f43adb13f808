//! Tells the filters of the proxy how an inbound request arrived.

use std::{borrow::Cow, rc::Rc, sync::Arc};

use isthmus_http::{Request, RequestHead, Response};
use isthmus_mesh::{
    model::filter::Direction,
    request::filter::{Arrival, Chain, RouteId},
};

use super::{Application, Caller};
use crate::{
    filters::chain::{self, ActiveFilters, Earlier, Entry, Location},
    protocol::{
        headers::HeadText,
        response::{Pending, error_response},
    },
    security::{self, Denial, Permit},
    snapshot::ServiceState,
    telemetry::Record,
    worker::Worker,
};

/// The inbound filters for one request.
pub(super) struct Filtering<'a> {
    worker: &'a Rc<Worker>,
    chain: Arc<Chain>,
    arrival: Arrival<'a>,
    service: Option<Arc<ServiceState>>,
    earlier: Earlier,
}

impl<'a> Filtering<'a> {
    /// `None`: the workload has no inbound filters.
    pub(super) fn new(worker: &'a Rc<Worker>, caller: &'a Caller, application: &'a Application) -> Option<Box<Self>> {
        let chain = worker.shared.filters.chain(Direction::Inbound)?;
        let target_port = application.address.port();
        let snapshot = worker.shared.snapshot.load();
        let (service, port) = match &caller.service {
            Some(called) => (snapshot.service(&called.service), called.port),
            None => snapshot
                .workload_by_address(application.address)
                .map_or((None, target_port), |(state, _, port)| (Some(state), port)),
        };
        let arrival = Arrival {
            direction: Direction::Inbound,
            scheme: "http",
            service: Some(application.cluster_host()),
            port,
            target_port,
            caller: caller.client.identity.as_ref(),
            client: None,
            gateway: None,
        };
        Some(Box::new(Self { worker, chain, arrival, service, earlier: Earlier::default() }))
    }

    /// Takes a request through the security policies, and through the scripts and authorizers that stand among them.
    pub(super) async fn admit(
        &mut self,
        connection: security::Arrival,
        request: &mut Request,
        record: &Record,
    ) -> Result<Option<Permit>, Box<Denial>> {
        let locate = |head: &RequestHead| Location { route: self.route(head).0.into_owned(), virtual_host: None };
        let entry = Entry {
            chain: &self.chain,
            arrival: self.arrival,
            connection: Some(&connection),
            virtual_host: None,
            locate: &locate,
            record,
        };
        let admission = chain::admit(self.worker, entry, request).await;
        self.earlier = admission.earlier;
        admission.verdict
    }

    /// Takes a request through the filters. Returns them for its response, and their answer if they give one. A request
    /// that a policy has denied takes no token of a rate limit, and neither does one for which `admit` returns false.
    pub(super) async fn around_routing(
        &mut self,
        request: &mut Request,
        record: &mut Record,
        admit: &mut dyn FnMut(&Request) -> bool,
    ) -> (Option<Box<ActiveFilters<'_>>>, Option<Response>) {
        let earlier = std::mem::take(&mut self.earlier);
        let mut filters =
            ActiveFilters::before_routing(self.worker, &self.chain, self.arrival, earlier, request, record);
        if record.details.denial().is_some() {
            return (Some(filters), None);
        }
        let (name, origin) = self.route(&request.head);
        let pending = Pending::new(self.worker, record, std::time::Instant::now());
        let route = RouteId { name: &name, origin, table: "" };
        let mut answer = filters.check(route, request, record).await;
        if answer.is_none() && admit(request) {
            answer = filters.apply(route, request, record).await;
        }
        pending.answered();
        let answer = answer.map(|outcome| {
            record.flag = outcome.flag;
            outcome.response.unwrap_or_else(|flag| error_response(record, flag, &outcome.detail))
        });
        (Some(filters), answer)
    }

    /// Returns the name and the origin of the route. The client's sidecar is not trusted to name it, so it is found again.
    fn route(&self, head: &RequestHead) -> (Cow<'_, str>, &str) {
        let text = HeadText::new(head).with_service(self.service.as_deref());
        let head = text.at(self.worker, "http", self.arrival.port);
        let matched = self.service.as_ref().and_then(|service| service.routes.find(&head));
        matched.map_or(("default".into(), ""), |matched| (matched.name(), &matched.route.origin))
    }
}
