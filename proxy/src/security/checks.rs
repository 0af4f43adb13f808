//! The order of the checks, which is Istio's. An authorizer comes before the JWT rules, so it sees the client's token, and
//! a token that it sets is verified.

use std::{rc::Rc, sync::Arc};

use isthmus_http::{Request, RequestHead};
use isthmus_mesh::{
    ext_authz::Authorizer,
    request::{
        authorization::{self, Claims, Engine, RuleId, Verdict},
        filter::Phase,
    },
};

use super::{
    arrival::Arrival,
    client::Call,
    denial::Denial,
    ext_authz::{self, ResponseHeaders},
    extensions::{Extensions, retarget},
    jwt,
    report::Report,
};
use crate::{
    jwt::Authenticator,
    protocol::{
        canonical::canonicalize,
        headers::{EXTERNAL_ADDRESS, HeadText},
    },
    telemetry::Record,
    worker::{
        Worker,
        policies::{PortPolicies, StagePolicies},
    },
};

/// The details of a tunnel that is denied because requests in it could carry the headers of unverified claims.
const TUNNEL_DENIED: &str = "upgrade_failed";

/// The details of a TCP connection that is denied because a rule requires a token.
const TOKEN_MISSING: &str = "jwt_authn_access_denied{Jwt_is_missing}";

/// What a call has passed. A review does not repeat it.
pub(super) struct Passed {
    pub(super) policies: Arc<PortPolicies>,
    /// The providers that have allowed it.
    providers: Vec<String>,
    /// The heads that a review goes on from, by the position of the stage.
    heads: Vec<Heads>,
    /// The claims of each token. The first token is the identity.
    pub(super) claims: Vec<Arc<Claims>>,
    /// The headers of the request that authorizers have set or removed.
    pub(super) decided_headers: Vec<String>,
    pub(super) response_headers: Vec<ResponseHeaders>,
}

/// The head of a request at two points of one stage.
#[derive(Clone, Default)]
struct Heads {
    /// As the authorizers have left it, if the stage is not the first and has asked any.
    authorized: Option<Rc<RequestHead>>,
    /// As the JWT rules have left it.
    authenticated: Option<Rc<RequestHead>>,
}

impl Passed {
    pub(super) fn new(policies: Arc<PortPolicies>) -> Self {
        Self {
            policies,
            providers: vec![],
            heads: vec![],
            claims: vec![],
            decided_headers: vec![],
            response_headers: vec![],
        }
    }

    /// Returns what still counts under other policies.
    pub(super) fn under(&self, policies: Arc<PortPolicies>) -> Self {
        Self {
            providers: self.providers.clone(),
            heads: self.heads.clone(),
            decided_headers: self.decided_headers.clone(),
            ..Self::new(policies)
        }
    }

    /// Returns what still counts for the same request with the method, host and path of `changed`. No authorizer has seen that.
    pub(super) fn for_target(&self, changed: &RequestHead) -> Self {
        let mut heads = self.heads.clone();
        for stage in &mut heads {
            stage.authorized = None;
            stage.authenticated.iter_mut().for_each(|head| retarget(head, changed));
        }
        Self { heads, ..Self::new(Arc::clone(&self.policies)) }
    }

    /// Returns the head as the authorizers of the later stages have left it, if any were asked.
    pub(super) fn last_authorized(&self) -> Option<&Rc<RequestHead>> {
        self.heads.iter().rev().find_map(|stage| stage.authorized.as_ref())
    }

    fn keep(&mut self, stage: usize, change: impl FnOnce(&mut Heads)) {
        if self.heads.len() <= stage {
            self.heads.resize_with(stage + 1, Heads::default);
        }
        if let Some(heads) = self.heads.get_mut(stage) {
            change(heads);
        }
    }

    fn has_asked(&self, provider: &str) -> bool {
        self.providers.iter().any(|asked| asked == provider)
    }
}

/// Checks one call.
pub(super) struct Checks<'a> {
    pub(super) worker: &'a Rc<Worker>,
    pub(super) arrival: &'a Arrival,
    /// `None`: this is a review, and the call has been counted before.
    pub(super) report: Option<&'a Report<'a>>,
}

impl Checks<'_> {
    /// Checks a request. Returns its head before the JWT rules took the token out, from which a review starts.
    pub(super) async fn request(
        &self,
        passed: &mut Passed,
        request: &mut Request,
        record: &Record,
        mut extensions: Option<&mut dyn Extensions>,
    ) -> Result<Rc<RequestHead>, Box<Denial>> {
        let policies = Arc::clone(&passed.policies);
        // An ingress has done this for its routes.
        if self.worker.shared.config.ingress.is_none() {
            let canonical = canonicalize(Rc::make_mut(&mut request.head), policies.settings.normalization);
            canonical.map_err(|reason| Denial::malformed(&request.head, reason))?;
        }
        let mut with_token = None;
        for (position, StagePolicies { engine, authenticator }) in
            policies.stages.iter().map(|stage| &**stage).enumerate()
        {
            // The token that one stage has verified must not satisfy the rules of another.
            let earlier_claims = std::mem::take(&mut passed.claims);
            // A review does not ask again, so it takes over what the authorizers of this stage have changed.
            if let Some(authorized) = passed.heads.get(position).and_then(|heads| heads.authorized.as_ref()) {
                request.head = Rc::clone(authorized);
            }
            let asked_before = passed.providers.len();
            self.ask_authorizers(passed, engine, request, record).await?;
            if position > 0 && passed.providers.len() > asked_before {
                passed.keep(position, |heads| heads.authorized = Some(Rc::clone(&request.head)));
            }
            // Extensions run once, in the first stage.
            let mut extensions = extensions.take();
            if let Some(extensions) = &mut extensions {
                let phase = if authenticator.is_some() { Phase::Authentication } else { Phase::Authorization };
                extensions.run_until(phase, None, request).await?;
            }
            if position == 0 {
                with_token = Some(Rc::clone(&request.head));
            }
            if let Some(authenticator) = authenticator {
                self.authenticate(passed, position, authenticator, &mut request.head).await?;
                if let Some(extensions) = extensions {
                    let claims = passed.claims.first().cloned();
                    extensions.run_until(Phase::Authorization, claims, request).await?;
                    // A review runs no script, so it goes on from the head that they have left.
                    passed.keep(position, |heads| heads.authenticated = Some(Rc::clone(&request.head)));
                }
            }
            let decided = self.describe(passed, &request.head, |call| self.decide(engine, call));
            decided.map_err(|details| Denial::forbidden(&request.head, details))?;
            if passed.claims.is_empty() {
                passed.claims = earlier_claims;
            }
        }
        Ok(with_token.unwrap_or_else(|| Rc::clone(&request.head)))
    }

    async fn ask_authorizers(
        &self,
        passed: &mut Passed,
        engine: &Engine,
        request: &mut Request,
        record: &Record,
    ) -> Result<(), Box<Denial>> {
        let policies = Arc::clone(&passed.policies);
        for (provider, rule) in self.describe(passed, &request.head, |call| engine.providers(call)) {
            if passed.has_asked(provider) {
                continue;
            }
            let answer = match policies.settings.authorizers.get(provider) {
                Some(authorizer) => {
                    ext_authz::check_request(self.worker, authorizer, self.call(), request, record).await
                }
                None => Err(Box::new(Denial::forbidden(&request.head, Verdict::Denied(rule).details()))),
            };
            let allowed = self.note_answer(passed, (provider, rule), answer)?;
            passed.decided_headers.extend(allowed.decided_headers);
            passed.response_headers.push(allowed.response_headers);
        }
        Ok(())
    }

    /// Checks a TCP connection. The error is for the access log.
    pub(super) async fn tcp(&self, passed: &mut Passed) -> Result<(), String> {
        let policies = Arc::clone(&passed.policies);
        if self.arrival.refuses_tcp(&policies) {
            return Err(TOKEN_MISSING.into());
        }
        let attributes = self.arrival.attributes(self.worker, &policies);
        // An HTTP authorizer is not asked about TCP. At an undeclared port, a lenient server may take the bytes for a request.
        let is_usable = |it: &&Authorizer| self.arrival.is_tcp_port || matches!(it, Authorizer::Grpc(_));
        for engine in policies.engines() {
            for (provider, rule) in engine.providers(&attributes) {
                if passed.has_asked(provider) {
                    continue;
                }
                let answer = match policies.settings.authorizers.get(provider).filter(is_usable) {
                    Some(authorizer) => ext_authz::check_connection(self.worker, authorizer, self.call()).await,
                    None => Err(Verdict::Denied(rule).details()),
                };
                self.note_answer(passed, (provider, rule), answer)?;
            }
            self.decide(engine, &attributes)?;
        }
        Ok(())
    }

    fn note_answer<T, E>(
        &self,
        passed: &mut Passed,
        (provider, rule): (&str, &RuleId),
        answer: Result<T, E>,
    ) -> Result<T, E> {
        if let Some(report) = self.report {
            report.custom(rule, answer.is_ok());
        }
        answer.inspect(|_| passed.providers.push(provider.into()))
    }

    async fn authenticate(
        &self,
        passed: &mut Passed,
        stage: usize,
        authenticator: &Authenticator,
        head: &mut Rc<RequestHead>,
    ) -> Result<(), Box<Denial>> {
        // A token that has expired since the start of the request still counts.
        if let Some(authenticated) = passed.heads.get(stage).and_then(|heads| heads.authenticated.as_ref())
            && let Ok(claims) = authenticator.verify_again(head)
        {
            (*head, passed.claims) = (Rc::clone(authenticated), claims);
            return Ok(());
        }
        if opens_tunnel(head) && !self.arrival.is_tcp_port {
            return Err(Box::new(Denial::forbidden(head, TUNNEL_DENIED)));
        }
        let claims = authenticator.authenticate(head).await;
        passed.claims = claims.map_err(|rejection| jwt::denial(rejection, head, self.arrival.scheme))?;
        passed.keep(stage, |heads| heads.authenticated = Some(Rc::clone(head)));
        Ok(())
    }

    fn decide(&self, engine: &Engine, call: &authorization::Call<'_>) -> Result<(), String> {
        let decision = engine.decide(call);
        if let Some(report) = self.report.filter(|_| !engine.is_empty()) {
            report.decision(&decision);
        }
        if decision.verdict.is_allowed() { Ok(()) } else { Err(decision.verdict.details()) }
    }

    /// Shows a request to the engine. It counts as a TCP connection if its head does not say what the application will do.
    fn describe<T>(&self, passed: &Passed, head: &RequestHead, read: impl FnOnce(&authorization::Call<'_>) -> T) -> T {
        let doubts = self.arrival.doubts(self.worker, head.headers.text_of(EXTERNAL_ADDRESS).parse().ok());
        let connection = authorization::Call { doubts, ..self.arrival.attributes(self.worker, &passed.policies) };
        if self.arrival.is_tcp_port || opens_tunnel(head) {
            return read(&connection);
        }
        let text = HeadText::new(head);
        let request = text.at(self.worker, self.arrival.scheme, connection.port);
        let claims = passed.claims.first().map(Arc::as_ref);
        let further_claims = passed.claims.get(1..).unwrap_or_default();
        read(&authorization::Call { http: Some(&request), claims, further_claims, ..connection })
    }

    fn call(&self) -> Call<'_> {
        Call { client: &self.arrival.client, destination: self.arrival.destination, scheme: self.arrival.scheme }
    }
}

/// Returns true if further requests may follow unseen: after an upgrade such as to HTTP/2 or TLS. CONNECT is refused before.
fn opens_tunnel(head: &RequestHead) -> bool {
    let is_websocket = || head.headers.values_of("upgrade").all(|offer| offer.eq_ignore_ascii_case(b"websocket"));
    head.is_upgrade && !is_websocket()
}
