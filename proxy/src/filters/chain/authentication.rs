//! Verifies tokens for the `jwt_authn` filters of translated EnvoyFilters.
//!
//! A filter goes by the route that the request has at its step. The route may still change, so after routing the tokens
//! that the filter saw must meet the requirement of the final route too.

use std::{rc::Rc, sync::Arc};

use isthmus_http::{Body, Request, RequestHead};
use isthmus_mesh::{
    model::filter::{JwtAuthentication, JwtRequirement},
    request::{
        claims::Claims,
        filter::{Call, Chain, Requirements, requirements, rule_requirements},
    },
};

use super::authorization::Position;
use crate::{
    jwt::Rejection,
    protocol::{headers::HeadText, local_reply::local_reply},
    security::{self, Denial},
    worker::Worker,
};

/// One request at one filter.
pub(super) struct Authentication {
    settings: Arc<JwtAuthentication>,
    /// The chain of the filter. By the time of routing, a newer one may name requirements that the filter lacks.
    chain: Arc<Chain>,
    /// The request as it reached the filter, with its tokens.
    received: Rc<RequestHead>,
    /// The host whose routes an ingress has chosen.
    pub(super) virtual_host: Option<String>,
    /// The requirements that the request has met. `None`: the filter has not run.
    met: Option<Vec<JwtRequirement>>,
}

impl Authentication {
    pub(super) fn new(
        settings: &Arc<JwtAuthentication>,
        chain: &Arc<Chain>,
        request: &Request,
        virtual_host: Option<String>,
    ) -> Self {
        let received = Rc::clone(&request.head);
        Self { settings: Arc::clone(settings), chain: Arc::clone(chain), received, virtual_host, met: None }
    }

    /// Verifies the tokens that the route requires, unless the request has met these requirements already. Returns
    /// the claims for the dynamic metadata, with their keys.
    pub(super) async fn verify(
        &mut self,
        worker: &Worker,
        position: Position<'_>,
        request: &mut Request,
    ) -> Result<Vec<(String, Arc<Claims>)>, Box<Denial>> {
        let required = match self.requirements(worker, position, request) {
            Requirements::Off => return Ok(vec![]),
            Requirements::Unknown(name) => return Err(Box::new(unknown_requirement(name, &request.head))),
            Requirements::All(required) => required,
        };
        if self.met.as_ref().is_some_and(|met| required.iter().all(|one| met.contains(one))) {
            return Ok(vec![]);
        }
        let filter = worker.shared.filters.jwt_filter(&self.settings, &worker.shared.jwt_keys);
        let verified = filter.authenticate(&required, &self.received, Rc::make_mut(&mut request.head)).await;
        let payloads = verified.map_err(|rejection| Box::new(self.denial(rejection, position.arrival.scheme)))?;
        if request.body.is_stream() {
            let body = std::mem::replace(&mut request.body, Body::empty());
            request.body = security::without_fields(body, filter.vouched_fields());
        }
        let met = required.into_iter().cloned().collect();
        self.met = Some(met);
        Ok(payloads)
    }

    fn requirements(&self, worker: &Worker, position: Position<'_>, request: &Request) -> Requirements<'_> {
        let Position { arrival, route, .. } = position;
        // As in Envoy, the rules do not see what later filters change.
        let text = HeadText::new(&self.received);
        let received = Call { head: text.at(worker, arrival.scheme, arrival.port), arrival, route };
        let of_rules = rule_requirements(&self.settings, &received);
        position.describe(worker, request, |call| {
            let filters = self.chain.applicable(call);
            requirements(&self.settings, of_rules, &filters, call, self.virtual_host.as_deref())
        })
    }

    fn denial(&self, rejection: Rejection, scheme: &str) -> Denial {
        let mut denial = security::jwt_denial(rejection, &self.received, scheme);
        if self.settings.hides_reason {
            denial.response = local_reply(&self.received, rejection.status(), None, b"");
        }
        denial
    }
}

fn unknown_requirement(name: &str, head: &RequestHead) -> Denial {
    let text = format!("Failed JWT authentication: Wrong requirement_name: {name}");
    let details = "jwt_authn_access_denied{Wrong_requirement_name}".into();
    Denial { response: local_reply(head, 403, None, text.as_bytes()), details, flag: None }
}
