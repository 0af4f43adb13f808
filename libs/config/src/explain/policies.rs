//! All security policies of one proxy, in the order in which it applies them.

use isthmus_mesh::{
    jwt::JwtRule,
    model::security::{
        Applied,
        authorization::{Action, AuthorizationPolicy},
        internal::split_key,
        waypoint::Stage,
    },
};
use serde::Serialize;

use super::{access::has_policies, describe, view::ProxyView};

/// An mTLS mode, a JWT rule or an authorization rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct PolicyRow {
    /// The port of the workload. `None`: all that have no rows of their own.
    pub port: Option<u16>,
    /// `MTLS`, `STAGE`, `JWT`, or the action of an AuthorizationPolicy.
    pub action: &'static str,
    /// It is not enforced.
    pub dry_run: bool,
    /// The object and rule; empty for a default.
    pub origin: String,
    /// The mode, or what the rule matches.
    pub detail: String,
}

/// Returns the rows of each port that has policies of its own, and then those of all other ports. At the
/// shared ingress, each Gateway that has policies of its own comes first.
#[must_use]
pub fn policies(view: &ProxyView) -> Vec<PolicyRow> {
    let Some(of_ingress) = view.own_ingress_policies() else { return of_ports(view, &view.own_policies()) };
    let mut rows = vec![];
    for key in of_ingress.gateways() {
        let Some((namespace, name)) = split_key(&key) else { continue };
        rows.push(row("STAGE", String::new(), format!("the policies for a call to the Gateway {namespace}/{name}")));
        rows.extend(of_ports(view, &of_ingress.at(Some(key.as_str()))));
    }
    if !rows.is_empty() {
        rows.push(row("STAGE", String::new(), "the policies for a call to any other Gateway".into()));
    }
    rows.extend(of_ports(view, &of_ingress.at(None)));
    rows
}

fn of_ports(view: &ProxyView, applied: &Applied<'_>) -> Vec<PolicyRow> {
    let of_port = |port| {
        let mtls = applied.mtls(port);
        let mtls = row("MTLS", describe::peer_authentication(mtls), mtls.mode.to_string());
        let rows = view.proxy.ingress_ports.is_none().then_some(mtls).into_iter().chain(stages(applied, port));
        rows.map(move |row| PolicyRow { port, ..row })
    };
    applied.special_ports().into_iter().map(Some).chain([None]).flat_map(of_port).collect()
}

fn row(action: &'static str, origin: String, detail: String) -> PolicyRow {
    PolicyRow { action, origin, detail, ..PolicyRow::default() }
}

fn stages(applied: &Applied<'_>, port: Option<u16>) -> Vec<PolicyRow> {
    let mut rows = vec![];
    for stage in applied.stages(port).iter().copied() {
        let calls = applied.bound_calls(port);
        if stage == Stage::Waypoint && calls.len() > 1 {
            for called in calls {
                let at = called.port.map(|port| format!(" at port {port}")).unwrap_or_default();
                let detail = format!("the waypoint's policies for a call to {}{at}", called.service);
                rows.push(row("STAGE", String::new(), detail));
                rows.extend(rules(&applied.for_call(port, Some(called)).of_stage(stage), port));
            }
            rows.push(row("STAGE", String::new(), "the waypoint's policies for any other call".into()));
            rows.extend(rules(&applied.of_stage(stage), port));
            continue;
        }
        let own = applied.of_stage(stage);
        if stage != Stage::Unbound || has_policies(&own, port) {
            rows.extend(describe::stage(stage, applied, port).map(|detail| row("STAGE", String::new(), detail)));
            rows.extend(rules(&own, port));
        }
    }
    rows
}

fn rules(applied: &Applied<'_>, port: Option<u16>) -> Vec<PolicyRow> {
    let mut policies: Vec<_> = applied.authorization(port).collect();
    policies.sort_by_key(|policy| (&policy.action, &policy.namespace, &policy.name));
    let (custom, others): (Vec<_>, Vec<_>) = policies.into_iter().partition(|policy| policy.provider().is_some());
    let has_allow = others.iter().any(|policy| policy.action == Action::Allow && !policy.dry_run);
    let mut rows: Vec<_> = custom.into_iter().flat_map(of_policy).collect();
    rows.extend(applied.jwt_rules(port).map(of_jwt_rule));
    rows.extend(others.into_iter().flat_map(of_policy));
    rows.push(row(if has_allow { "DENY" } else { "ALLOW" }, String::new(), "every other call".into()));
    rows
}

fn of_policy(policy: &AuthorizationPolicy) -> impl Iterator<Item = PolicyRow> {
    (0..policy.rules.len().max(1)).map(|rule| {
        let is_written = !policy.invalid && !policy.rules.is_empty();
        let origin = describe::authorization_rule(&policy.namespace, &policy.name, is_written.then_some(rule));
        let provider = policy.provider().map(|provider| format!("asks {provider} about ")).unwrap_or_default();
        let detail = format!("{provider}{}", describe::matched_calls(policy, rule));
        PolicyRow { dry_run: policy.dry_run, ..row(policy.action.name(), origin, detail) }
    })
}

fn of_jwt_rule(JwtRule { issuer, audiences, keys, required, .. }: &JwtRule) -> PolicyRow {
    let [issuer, audiences] =
        [issuer.clone(), audiences.join("|")].map(|text| if text.is_empty() { "*".into() } else { text });
    let presence = if *required { ", required" } else { "" };
    row("JWT", "RequestAuthentication".into(), format!("issuer {issuer}, audience {audiences}, keys {keys}{presence}"))
}
