//! Answers whether the local pods of a service would admit a call.

use isthmus_mesh::{
    ext_authz::Authorizer,
    model::{
        Resource,
        filter::{Action as FilterAction, Filter, Filters},
        ingress::is_own_ingress,
        security::{
            Applied, MtlsMode, Security,
            authorization::{Action, Attribute, AuthorizationPolicy, Condition},
        },
    },
    request::authorization::{AddressDoubts, Call, CallingProxy, Doubt, Residual, ResidualRule},
};

use super::{
    answer::{Answer, Cause, Demands, Outcome, Question, Refusal},
    configuration::{Configuration, Labels},
    destination::{Destination, is_opaque, place_of},
    digest::VERSION,
    excerpt::Excerpt,
    fault::object_of,
    filters::{GuardingFilter, Reach, Request},
    pods::Pods,
    policies::{self, Policies, bare_request},
    routes::methods,
};
use crate::explain::{KnownService, ProxyView};

/// The most methods in a question. HTTP has nine.
const MAX_METHODS: usize = 16;
/// The most bytes of the clauses for all methods together.
const MAX_CLAUSE_BYTES: usize = 2 << 10;

impl Excerpt {
    fn answer(&self, question: &Question) -> Answer {
        let configuration = &self.configuration;
        let accepted = self.accepted.as_deref().map(Into::into);
        let mut answer = Answer { version: VERSION, accepted, ..Answer::default() };
        let cut = Answer { is_cut: true, ..answer.clone() };
        if question.methods.len() > MAX_METHODS {
            return cut;
        }
        let Some(known) = configuration.view.service(&question.service) else { return answer };
        let host = question.service.cluster_host();
        let is_http = !question.is_tcp && !is_opaque(&known.service, question.port);
        let all = self.reached_pods(&known, question);
        let proxies = all.iter().map(|pods| pods.usable).sum();
        for pods in &all {
            answer.is_assumed = pods.is_assumed();
            let applied = configuration.applied(pods, question.port);
            for method in methods(&question.methods) {
                let request =
                    Request { caller: Some(&question.caller), method, ..Request::inbound(pods, &host, question.port) };
                let filters = if is_http { request.filters(configuration) } else { vec![] };
                // A limit for all requests does not depend on the caller, so the standby reports it itself.
                answer
                    .limits
                    .extend(request.limits(&filters, proxies).into_iter().filter(|one| one.reach != Reach::All));
                let arrival =
                    Arrival { excerpt: self, question, request, applied: &applied, filters: &filters, is_http };
                answer.outcomes.entry(method.into()).or_default().insert(arrival.outcome());
            }
        }
        if answer.validate().is_ok() { answer } else { cut }
    }

    fn reached_pods(&self, known: &KnownService, question: &Question) -> Vec<Pods> {
        let configuration = &self.configuration;
        let Question { service, port, labels, .. } = question;
        if known.local.is_empty() {
            let assumed = |labels: &Labels| Pods::assumed(service.clone(), String::new(), labels.clone(), [].into());
            return self.assumed_labels.iter().map(assumed).collect();
        }
        let is_local = configuration.is_local(question);
        let reached =
            known.local.iter().filter(|one| one.targets.contains_key(port) && (is_local || one.has_sidecar()));
        configuration.pods(service, reached.filter(|one| place_of(one, &configuration.cluster).has_labels(labels)))
    }
}

impl Configuration {
    /// Says whether the local pods would admit a call. The caller of this function decides who may ask.
    #[must_use]
    pub fn answer(&self, question: &Question) -> Answer {
        self.excerpt(&question.service).answer(question)
    }

    fn is_local(&self, question: &Question) -> bool {
        *question.caller.trust_domain() == self.cluster.trust_domain(&self.mesh)
    }

    /// Returns the question for a call of a proxy. `None`: the proxy has no valid identity.
    pub(super) fn question(
        &self,
        view: &ProxyView,
        call: &isthmus_mesh::readiness::Call,
        to: &Destination,
    ) -> Option<Question> {
        let port = to.service_port();
        // With an address, the question would be a new one for all clusters whenever the caller's pod is replaced.
        let tests_address = self.pods(to.service(), &to.known.local).iter().any(|pods| {
            let applied = self.applied(pods, port);
            applied.authorization(Some(pods.target(port))).flat_map(conditions).any(|one| one.key.is_caller_address())
        });
        Some(Question {
            labels: to.labels.clone(),
            is_tcp: call.is_tcp,
            methods: call.methods.clone(),
            address: view.proxy.address.filter(|_| tests_address),
            ..Question::new(view.identity()?, to.service().clone(), port)
        })
    }

    /// Returns the hosts of the authorizers that have no endpoint, among those of a namespace or of the mesh. Answers
    /// change with this list.
    #[must_use]
    pub fn missing_authorizers(&self, namespace: Option<&str>) -> Vec<&str> {
        let mut all = vec![];
        if let Some(Resource::Security(security)) = self.view.resource(&Security::key(namespace)) {
            all.extend(security.settings.iter().flat_map(|settings| settings.authorizers.values()));
        }
        if let Some(Resource::Filters(filters)) = self.view.resource(&Filters::key(namespace)) {
            all.extend(filters.current().filter_map(|filter| match &filter.action {
                FilterAction::Authorize(own) => Some(&own.authorizer),
                _ => None,
            }));
        }
        // An authorizer that fails open is not missed.
        let needed = all.into_iter().filter(|one| one.status_on_error().is_some()).map(|one| one.address().0);
        needed.filter(|host| self.without_endpoints(host).is_some()).collect()
    }
}

fn conditions(policy: &AuthorizationPolicy) -> impl Iterator<Item = &Condition> {
    policy.rules.iter().flat_map(|rule| rule.from.iter().chain(&rule.to).flatten().chain(&rule.when))
}

/// The requests of one method at one group of pods.
#[derive(Clone, Copy)]
struct Arrival<'a> {
    excerpt: &'a Excerpt,
    question: &'a Question,
    request: Request<'a>,
    applied: &'a Applied<'a>,
    filters: &'a [&'a Filter],
    is_http: bool,
}

impl<'a> Arrival<'a> {
    fn configuration(&self) -> &'a Configuration {
        &self.excerpt.configuration
    }

    fn port(&self) -> u16 {
        self.request.pods.target(self.question.port)
    }

    fn has_identity(&self) -> bool {
        !self.configuration().is_local(self.question) || self.applied.mtls(Some(self.port())).mode != MtlsMode::Disable
    }

    fn outcome(&self) -> Outcome {
        let residual = self.evaluate(|_| false);
        if let Some(refusal) = self.refusal(&residual) {
            return Outcome::Never(refusal);
        }
        let pods = self.request.pods;
        let required = self.applied.jwt_rules(Some(self.port())).find(|rule| rule.required && self.is_http);
        let required = required
            .map(|rule| self.configuration().authentication(&rule.issuer, pods.service.namespace(), &pods.labels));
        let is_guarded = self.filters.iter().any(|filter| GuardingFilter::new(filter).is_some());
        if residual.is_allowed() && required.is_none() && !is_guarded {
            return Outcome::Yes;
        }
        let policies =
            Policies::new(&residual, MAX_CLAUSE_BYTES / self.question.methods.len().max(1), self.configuration());
        let token = required.or_else(|| policies.demanding_token().cloned());
        let refusal = residual.custom.iter().find_map(|rule| self.without_provider(rule));
        Outcome::Depends(Box::new(Demands { policies, token, refusal }))
    }

    fn refusal(&self, residual: &Residual<'_>) -> Option<Refusal> {
        if let Some(denying) = residual.denied_by() {
            return Some(Refusal { cause: self.cause(denying), object: policies::name(denying) });
        }
        if let Some(object) = self.request.refused_by(self.filters) {
            return Some(Refusal { cause: Cause::Filter, object });
        }
        let has_switch = self.filters.iter().any(|filter| matches!(filter.action, FilterAction::Switch(_)));
        for filter in self.filters.iter().filter(|filter| !has_switch && self.request.is_certain(filter)) {
            if let FilterAction::Authorize(own) = &filter.action
                && own.enabled_by.is_none()
                && self.excerpt.is_missing(&own.authorizer)
            {
                return Some(Refusal { cause: Cause::NoAuthorizer, object: object_of(&filter.origin) });
            }
        }
        residual.custom.iter().filter(|rule| rule.is_certain()).find_map(|rule| self.without_provider(rule))
    }

    fn without_provider(&self, rule: &ResidualRule<'_>) -> Option<Refusal> {
        let cause = match self.applied.settings().authorizers.get(rule.policy.provider()?) {
            None => Cause::NoProvider,
            Some(Authorizer::Http(_)) if !self.is_http => return None,
            Some(authorizer) => self.excerpt.is_missing(authorizer).then_some(Cause::NoAuthorizer)?,
        };
        Some(Refusal { cause, object: policies::name(&[rule.policy]) })
    }

    /// Evaluates the policies for the call as the proxy would see it, but takes some more attributes as unknown.
    fn evaluate(&self, is_hidden: fn(&Attribute) -> bool) -> Residual<'a> {
        let Self { question, request, .. } = self;
        let configuration = self.configuration();
        let is_remote = !configuration.is_local(question);
        let is_ingress = is_own_ingress(&configuration.view.ingress_settings(), &question.caller);
        let names_client = is_ingress && self.is_http;
        let mut doubts = AddressDoubts::from(CallingProxy { is_remote, is_ingress, named_client: None });
        // The client that an ingress names counts only towards a denial, and the call stands for clients that pass.
        if names_client {
            doubts.remote = Doubt::None;
        }
        let address = question.address.filter(|_| !is_remote);
        let head = bare_request(request.method, self.port());
        let call = Call {
            peer: self.has_identity().then_some(&question.caller),
            source_ip: address,
            remote_ip: address.filter(|_| !is_ingress),
            doubts,
            destination_ip: request.pods.address,
            port: self.port(),
            http: self.is_http.then_some(&head),
            ..Call::default()
        };
        let filters_verify = self.filters.iter().any(|filter| matches!(filter.action, FilterAction::Authenticate(_)));
        configuration.residual(self.applied, &call, &|attribute, stage| match attribute {
            _ if is_hidden(attribute) => false,
            Attribute::SourceIp => is_remote || address.is_some(),
            Attribute::RemoteIp => is_remote || address.is_some() && !names_client,
            Attribute::Port | Attribute::DestinationIp => !request.pods.is_assumed(),
            Attribute::Method => !request.method.is_empty(),
            // Where nothing verifies tokens, it is known that no request has claims.
            _ if attribute.is_from_token() => !filters_verify && stage.jwt_rules(Some(call.port)).next().is_none(),
            _ => attribute.is_from_certificate(),
        })
    }

    /// Finds the cause of a denial by asking which attribute would have to be different.
    fn cause(&self, denying: &[&AuthorizationPolicy]) -> Cause {
        let hinges_on = |attributes| self.evaluate(attributes).denied_by().is_none();
        let caller = &self.question.caller;
        let account = format!("/ns/{}/sa/{}", caller.namespace(), caller.service_account());
        let is_elsewhere = |principal: &String| {
            let domain = principal.strip_suffix(&account);
            domain.is_some_and(|domain| !["*", "cluster.local", caller.trust_domain().as_str()].contains(&domain))
        };
        let is_allow = denying.iter().all(|policy| policy.action == Action::Allow);
        let mut named = denying.iter().copied().flat_map(conditions).flat_map(|one| &one.values);
        if denying.iter().any(|policy| policy.invalid) {
            Cause::Invalid
        } else if !self.has_identity() && hinges_on(Attribute::is_from_certificate) {
            Cause::NoIdentity
        } else if is_allow && named.any(is_elsewhere) && hinges_on(Attribute::is_from_certificate) {
            Cause::TrustDomain
        } else if !self.configuration().is_local(self.question) && hinges_on(Attribute::is_caller_address) {
            Cause::Address
        } else if hinges_on(Attribute::is_from_token) {
            Cause::NoTokenRule
        } else if !self.is_http && (Self { is_http: true, ..*self }).evaluate(Attribute::is_http).denied_by().is_none()
        {
            Cause::NotHttp
        } else if is_allow {
            Cause::NotAllowed
        } else {
            Cause::Denied
        }
    }
}
