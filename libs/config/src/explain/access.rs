//! What the security policies of one workload decide on a call, by the engine of the proxies and in their order.

use isthmus_mesh::{
    ext_authz::Authorizer,
    jwt::JwtRule,
    model::security::{Applied, MtlsMode, authorization::Action, waypoint::Stage},
    name::SpiffeId,
    request::{
        authorization::{self, Claims, Decision, Doubt, Engine, RuleId, Verdict},
        claims::dotted_claim,
        path,
    },
};
use serde::Serialize;
use serde_json::Value;

use super::{call::Call, describe, step::Step, view::ProxyView};

/// The most ALLOW rules that are listed for not matching.
const MAX_SKIPPED: usize = 10;

/// Whether some workloads admit a call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Access {
    /// The workloads, as `name@cluster`.
    pub workloads: Vec<String>,
    /// True if it passes, provided that the authorizers agree.
    pub allowed: bool,
    /// The object and rule that decide, such as `AuthorizationPolicy shop/viewer spec.rules[0]`.
    pub rule: Option<String>,
    /// The external authorizers that a proxy would ask.
    pub authorizers: Vec<String>,
    /// The mode of the port. An ingress has none.
    pub mtls: Option<MtlsMode>,
}

/// A result with its steps. The last step of a denial has the reason.
#[derive(Clone, Debug, Default)]
pub(super) struct Check {
    pub(super) access: Access,
    pub(super) steps: Vec<Step>,
}

impl Check {
    pub(super) fn step(&mut self, step: &'static str, origin: String, detail: String) {
        self.steps.push(Step { step, origin, detail });
    }
}

/// A call at the proxy of its destination.
pub(super) struct Arrival<'a> {
    pub(super) view: &'a ProxyView,
    pub(super) applied: &'a Applied<'a>,
    pub(super) connection: authorization::Call<'a>,
    pub(super) is_http: bool,
}

impl<'a> Arrival<'a> {
    /// Checks a call and changes it as the proxy does. Returns the JWT rule that accepts its token.
    pub(super) fn check(&self, call: &mut Call, check: &mut Check) -> Option<&'a JwtRule> {
        let mut verified_by = None;
        for stage in self.applied.stages(self.port()).iter().copied() {
            let applied = self.applied.of_stage(stage);
            if stage == Stage::Unbound && !has_policies(&applied, self.port()) {
                continue;
            }
            if let Some(detail) = describe::stage(stage, self.applied, self.port()) {
                check.step("stage", String::new(), detail);
            }
            let judge = Judge { view: self.view, applied, connection: self.connection, is_http: self.is_http };
            let presented = call.claims.clone();
            let earlier_rule = check.access.rule.take();
            check.access.allowed = false;
            let rule =
                judge.try_check(call, check).map_err(|reason| check.step("denied", String::new(), reason)).ok()?;
            verified_by = rule.or(verified_by);
            if !check.access.allowed {
                break;
            }
            check.access.rule = check.access.rule.take().or(earlier_rule);
            // The next stage verifies the token for itself, if this one has left it in the request.
            if stage != Stage::Only && stage != Stage::Workload {
                call.claims = presented.filter(|_| rule.is_none_or(|rule| rule.forwards_token));
            }
        }
        verified_by
    }

    fn port(&self) -> Option<u16> {
        Some(self.connection.port)
    }
}

/// Returns true if a port has any AuthorizationPolicy or JWT rule.
pub(super) fn has_policies(applied: &Applied<'_>, port: Option<u16>) -> bool {
    applied.authorization(port).next().is_some() || applied.jwt_rules(port).next().is_some()
}

/// One stage of the policies of a workload.
struct Judge<'a> {
    view: &'a ProxyView,
    applied: Applied<'a>,
    connection: authorization::Call<'a>,
    is_http: bool,
}

impl<'a> Judge<'a> {
    fn try_check(&self, call: &mut Call, check: &mut Check) -> Result<Option<&'a JwtRule>, String> {
        let settings = self.applied.settings();
        let domains = self.view.trust_domains(&settings.trust_domain_aliases).ok_or("it has no configuration yet")?;
        let engine =
            Engine::new(self.applied.authorization(self.port()), domains).with_normalization(settings.normalization);
        let engine = engine.behind_waypoints(&self.applied, self.port());
        if !self.applied.waypoints(self.port()).is_empty() {
            let name = |caller: Option<SpiffeId>| caller.map_or_else(|| "no identity".into(), |id| id.to_string());
            let callers: Vec<String> = engine.callers(&self.connection).into_iter().map(name).collect();
            check.step("caller", String::new(), format!("these policies see {}", callers.join(" and ")));
        }
        if self.is_http && !engine.is_empty() {
            let target =
                path::normalize(call.target.as_bytes(), settings.normalization).ok_or("400: the path is invalid")?;
            let target = String::from_utf8_lossy(&target).into_owned();
            if std::mem::replace(&mut call.target, target) != call.target {
                check.step("path", String::new(), format!("normalised to {}", call.target));
            }
        }
        for (provider, rule) in self.describe(call, |call| engine.providers(call)) {
            let authorizer = settings.authorizers.get(provider);
            let authorizer =
                authorizer.ok_or_else(|| format!("{provider}, the provider of {}, is not defined", origin(rule)))?;
            if self.is_http || matches!(authorizer, Authorizer::Grpc(_)) {
                check.step("authorizer", origin(rule), format!("{provider} is asked, and may deny it"));
                check.access.authorizers.push(provider.into());
            }
        }
        let verified_by = self.authenticate(call, check)?;
        let decision = self.describe(call, |call| engine.decide(call));
        let undoubted =
            self.describe(call, |call| engine.decide(&authorization::Call { doubts: Default::default(), ..*call }));
        if decision.verdict != undoubted.verdict && self.has_unknown_address() {
            check.step("address", String::new(), "it is not known here, so it counts as a blocked one".into());
        }
        self.report(&decision, check);
        Ok(verified_by)
    }

    fn has_unknown_address(&self) -> bool {
        [self.connection.doubts.source, self.connection.doubts.remote].contains(&Doubt::Any)
    }

    fn port(&self) -> Option<u16> {
        Some(self.connection.port)
    }

    fn describe<T>(&self, call: &Call, read: impl FnOnce(&authorization::Call<'_>) -> T) -> T {
        let head = call.head(self.connection.port, self.view.source());
        read(&authorization::Call {
            http: self.is_http.then_some(&head),
            claims: call.claims.as_ref(),
            ..self.connection
        })
    }

    /// Keeps the claims of a call only if a JWT rule is for their issuer and audience.
    fn authenticate(&self, call: &mut Call, check: &mut Check) -> Result<Option<&'a JwtRule>, String> {
        let mut rules: Vec<_> = self.applied.jwt_rules(self.port()).filter(|_| self.is_http).collect();
        self.check_presence(call)?;
        let outputs = || rules.iter().flat_map(|rule| &rule.claim_headers);
        call.headers.retain(|(name, _)| !outputs().any(|output| output.header.eq_ignore_ascii_case(name)));
        let mut note = |detail: &str| check.step("jwt", String::new(), detail.into());
        let claims = match (call.claims.take(), rules.is_empty()) {
            (Some(claims), false) => claims,
            (None, true) => return Ok(None),
            (_, is_unverified) => {
                note(if is_unverified { "no RequestAuthentication verifies the token" } else { "it has no token" });
                return Ok(None);
            }
        };
        let issuer = claims.strings(&["iss"]).next().unwrap_or_default();
        rules.retain(|rule| rule.issuer.is_empty() || rule.issuer == issuer);
        rules.first().ok_or_else(|| format!("401: no RequestAuthentication has the issuer {issuer:?}"))?;
        rules.sort_by_key(|rule| !rule.required);
        let rule = rules.into_iter().find(|rule| rule.accepts_audiences(claims.strings(&["aud"])));
        let rule = rule.ok_or("403: the token is for none of the audiences of its RequestAuthentication")?;
        let fate = if rule.forwards_token { "forwarded" } else { "removed" };
        note(&format!("the token of {issuer} counts as valid, and is {fate}"));
        for output in &rule.claim_headers {
            let text = |claim: &Value| claim.as_str().map_or_else(|| claim.to_string(), Into::into);
            let claim = dotted_claim(claims.payload(), &output.claim);
            call.headers.extend(claim.map(|claim| (output.header.clone(), text(claim))));
        }
        call.claims = Some(Claims::new(claims.payload().clone(), &rule.space_delimited_claims));
        Ok(Some(rule))
    }

    /// Fails if a call lacks the token of a rule with `presence: REQUIRED`.
    fn check_presence(&self, call: &Call) -> Result<(), String> {
        let has = |name: &str| call.headers.iter().any(|(own, _)| own.eq_ignore_ascii_case(name));
        let is_preflight = call.method == "OPTIONS" && has("origin") && has("access-control-request-method");
        if !self.is_http || is_preflight {
            return Ok(());
        }
        let is_met = |rule: &JwtRule| {
            call.claims
                .as_ref()
                .is_some_and(|claims| rule.issuer.is_empty() || claims.text("iss") == Some(&rule.issuer))
        };
        match self.applied.jwt_rules(self.port()).find(|rule| rule.required && !is_met(rule)) {
            Some(rule) => Err(format!("401: a RequestAuthentication requires a token of the issuer {:?}", rule.issuer)),
            None => Ok(()),
        }
    }

    fn report(&self, Decision { verdict, audit, dry_run }: &Decision<'_>, check: &mut Check) {
        audit.iter().for_each(|rule| check.step("audit", origin(rule), self.matched(rule)));
        for result in dry_run.iter().filter(|result| result.rule.is_some() || result.would_deny()) {
            let detail = match result.rule {
                Some(rule) => format!("{} {}", result.action.name(), self.matched(rule)),
                None => "no ALLOW rule in dry run matches".into(),
            };
            check.step("dry run", result.rule.map(origin).unwrap_or_default(), detail);
        }
        let detail = match verdict {
            Verdict::NoAllowPolicy => "no DENY rule matches, and there is no ALLOW policy".into(),
            Verdict::Allowed(rule) | Verdict::Denied(rule) => self.matched(rule),
            Verdict::NotAllowed => {
                self.list_allow_rules(check);
                "no ALLOW rule matches".into()
            }
        };
        (check.access.allowed, check.access.rule) = (verdict.is_allowed(), verdict.rule().map(origin));
        let step = if verdict.is_allowed() { "allowed" } else { "denied" };
        check.step(step, verdict.rule().map(origin).unwrap_or_default(), detail);
    }

    fn matched(&self, id: &RuleId) -> String {
        let policy =
            self.applied.authorization(self.port()).find(|one| one.namespace == id.namespace && one.name == id.policy);
        format!("matches {}", policy.map(|policy| describe::matched_calls(policy, id.rule)).unwrap_or_default())
    }

    fn list_allow_rules(&self, check: &mut Check) {
        let policies =
            self.applied.authorization(self.port()).filter(|one| one.action == Action::Allow && !one.dry_run);
        let mut rules = policies.flat_map(|policy| (0..policy.rules.len().max(1)).map(move |number| (policy, number)));
        for (policy, number) in rules.by_ref().take(MAX_SKIPPED) {
            let rule = policy.rules.get(number);
            let origin = describe::authorization_rule(&policy.namespace, &policy.name, rule.and(Some(number)));
            check.step("skipped", origin, rule.map_or_else(|| "has no rules".into(), |rule| format!("needs {rule}")));
        }
        if let more @ 1.. = rules.count() {
            check.step("skipped", String::new(), format!("{more} more rules; `isthmus authz check` lists all"));
        }
    }
}

fn origin(id: &RuleId) -> String {
    describe::authorization_rule(&id.namespace, &id.policy, Some(id.rule))
}
