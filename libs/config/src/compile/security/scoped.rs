//! Limits an AuthorizationPolicy to the visitors of its Gateways by ordinary conditions, for a shared ingress before 0.6.0.

use std::collections::BTreeMap;

use isthmus_mesh::{
    json_size::json_size,
    model::security::authorization::{Action, Attribute, AuthorizationPolicy, Condition, Rule},
    name::SYSTEM_NAMESPACE,
};

use crate::compile::gateway_scope::{GatewayScope, Traffic, Visitors, forms};

/// The name of the policy of [`allow_others`], which traces and access logs show.
const OTHER_GATEWAYS: &str = "other-gateways";

/// Returns the policy for the visitors in a scope. The rules for requests keep their positions.
pub(super) fn limit(policy: &AuthorizationPolicy, scope: &GatewayScope) -> AuthorizationPolicy {
    let mut rules = vec![];
    // A condition on the host voids a whole ALLOW rule for connections, so these need rules of their own.
    for traffic in [Traffic::Requests, Traffic::Connections] {
        let places = places(scope, traffic, policy.action == Action::Allow);
        if !places.is_empty() {
            rules.extend(policy.rules.iter().map(|rule| Rule { to: combine(&rule.to, &places), ..rule.clone() }));
        }
    }
    AuthorizationPolicy { rules, ..policy.clone() }
}

/// Returns at least the bytes that [`limit`] adds, without building its result.
pub(super) fn growth(policy: &AuthorizationPolicy, scope: &GatewayScope) -> usize {
    let all = [Traffic::Requests, Traffic::Connections].map(|traffic| places(scope, traffic, true));
    let operations: usize = policy.rules.iter().map(|rule| rule.to.len().max(1)).sum();
    let copies = scope.visitors.len().saturating_sub(1).saturating_mul(json_size(&policy.rules));
    operations.saturating_mul(json_size(&all)).saturating_add(copies)
}

fn combine(operations: &[Vec<Condition>], places: &[Vec<Condition>]) -> Vec<Vec<Condition>> {
    if operations.is_empty() {
        return places.to_vec();
    }
    operations.iter().flat_map(|operation| places.iter().map(move |place| [&operation[..], place].concat())).collect()
}

/// Returns the conditions for the visitors of each port.
fn places(scope: &GatewayScope, wanted: Traffic, grants: bool) -> Vec<Vec<Condition>> {
    let mut places = vec![];
    for (&(port, _), Visitors { hosts, server_names }) in scope.visitors.iter().filter(|((_, own), _)| *own == wanted) {
        // A condition without values would hold for all.
        if [hosts, server_names].iter().any(|names| names.listed().is_some_and(|names| names.is_empty())) {
            continue;
        }
        let other_ports = texts(&scope.other_ports([port]));
        let mut conditions = Vec::from_iter(none_of(Attribute::Port, other_ports));
        if let Some(hosts) = hosts.listed() {
            let mut values = Vec::from_iter(hosts.iter().cloned());
            // A rule that grants compares the host together with its port.
            values.extend(hosts.iter().filter(|_| grants).flat_map(|host| with_ports(host, port)));
            conditions.push(any_of(Attribute::Host, values));
        }
        conditions.extend(server_names.listed().map(|names| any_of(Attribute::Sni, names.iter().cloned().collect())));
        places.push(conditions);
    }
    places
}

/// A value may have only one wildcard, so a wildcard host gets only the usual ports.
fn with_ports(host: &str, port: u16) -> Vec<String> {
    if host.starts_with('*') {
        forms(port).map(|port| format!("{host}:{port}")).into()
    } else {
        vec![format!("{host}:*")]
    }
}

/// Returns the policy that allows all visitors outside a scope. Without it, the ALLOW policy of one Gateway would make the
/// ingress deny the visitors of all other Gateways.
pub(super) fn allow_others(guarded: &GatewayScope) -> AuthorizationPolicy {
    let mut by_port = BTreeMap::<u16, Vec<&Visitors>>::new();
    guarded.visitors.iter().for_each(|((port, _), visitors)| by_port.entry(*port).or_default().push(visitors));
    let mut rules = vec![];
    let free_ports = guarded.other_ports(by_port.keys().copied());
    if !free_ports.is_empty() {
        rules.push(Rule { when: vec![any_of(Attribute::Port, texts(&free_ports))], ..Rule::default() });
    }
    for (port, visitors) in &by_port {
        rules.extend(outside(visitors, Some(any_of(Attribute::Port, texts(&forms(*port))))));
    }
    // The settings of a proxy may lead any listener to a port that no Gateway names.
    let all: Vec<_> = guarded.visitors.values().collect();
    rules.extend(outside(&all, none_of(Attribute::Port, texts(&guarded.known_ports))));
    AuthorizationPolicy {
        namespace: SYSTEM_NAMESPACE.into(),
        name: OTHER_GATEWAYS.into(),
        action: Action::Allow,
        dry_run: false,
        invalid: false,
        rules,
    }
}

/// Returns the rules for the calls at some ports that none of these visitors make: one rule for requests, which prefers their
/// host, and one that has only the server name.
fn outside(all: &[&Visitors], ports: Option<Condition>) -> Vec<Rule> {
    let rule = |may_use_host: bool| {
        let mut hosts = vec![];
        let mut server_names = vec![];
        for visitors in all {
            match visitors.hosts.listed().filter(|_| may_use_host) {
                Some(own) => hosts.extend(own.iter().cloned()),
                None => server_names.extend(visitors.server_names.listed()?.iter().cloned()),
            }
        }
        let of_hosts = none_of(Attribute::Host, hosts);
        let of_server_names = none_of(Attribute::Sni, server_names);
        Some(Rule {
            when: [ports.clone(), of_hosts, of_server_names].into_iter().flatten().collect(),
            ..Rule::default()
        })
    };
    [true, false].into_iter().filter_map(rule).collect()
}

fn texts<'a>(ports: impl IntoIterator<Item = &'a u16>) -> Vec<String> {
    ports.into_iter().map(u16::to_string).collect()
}

fn any_of(key: Attribute, values: Vec<String>) -> Condition {
    Condition { key, values, not_values: vec![] }
}

fn none_of(key: Attribute, not_values: Vec<String>) -> Option<Condition> {
    (!not_values.is_empty()).then_some(Condition { key, values: vec![], not_values })
}
