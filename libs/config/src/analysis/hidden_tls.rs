//! Finds the servers of guards that a proxy refuses to call, because the objects that give them TLS are hidden from it.
//! The proxy's module of the same name makes that decision for each call.

use std::collections::BTreeSet;

use isthmus_mesh::{
    jwt::{JwtRule, KeySource, Url},
    model::{
        ALL_CALLERS, ClientTlsMode, Resource, caller_routing_key,
        filter::{Action, Direction},
        proxy::Proxy,
    },
    name::ServiceName,
};

use super::message::{Code, Message};
use crate::{
    compile::{Compiled, finding::Kind},
    explain::ProxyView,
    resource::ObjectError,
};

/// A server that a guard asks.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Server {
    role: &'static str,
    host: String,
    port: u16,
}

impl Server {
    fn authorizer((host, port): (&str, u16)) -> Self {
        Self { role: "authorizer", host: host.to_owned(), port }
    }

    fn of_keys(rule: &JwtRule) -> Option<Self> {
        let (KeySource::JwksUri(url) | KeySource::Discovery(url)) = &rule.keys else { return None };
        // With `https`, the proxy needs no rule for its TLS.
        let url = url.parse::<Url>().ok().filter(|url| !url.has_tls)?;
        Some(Self { role: "key server", host: url.host, port: url.port })
    }
}

/// Returns one message for each server and each namespace with a proxy that cannot call it.
pub(super) fn find(compiled: &Compiled, proxies: impl Iterator<Item = Proxy>) -> BTreeSet<Message> {
    let mut messages = BTreeSet::new();
    for proxy in proxies {
        let view = ProxyView::sharing(proxy, compiled.resources.clone());
        let namespace = &view.proxy.namespace;
        for Server { role, host, port } in servers(&view) {
            let Some(owner) = hiding_namespace(&view, &host, port) else { continue };
            let reason = format!(
                "proxies in {namespace} refuse to call the {role} {host}:{port}, because {owner} calls it with TLS and \
                 its ServiceEntry or DestinationRule is hidden from them; add {namespace} to the exportTo of both, and the \
                 host to the egress of the Sidecar"
            );
            let error = ObjectError { file: host, line: 0, field: String::new(), reason };
            messages.insert(Message::of_error(error, Code::of_finding(Kind::DeniesAll, "", ""), String::new()));
        }
    }
    messages
}

/// Returns the servers that the policies and filters of a proxy ask. One that fails open counts too, since it would no
/// longer protect anything.
fn servers(view: &ProxyView) -> BTreeSet<Server> {
    let applied = view.own_policies();
    let mut servers = BTreeSet::new();
    for port in applied.special_ports().into_iter().map(Some).chain([None]) {
        for stage in applied.stages(port).iter().copied() {
            let of_stage = applied.of_stage(stage);
            servers.extend(of_stage.jwt_rules(port).filter_map(Server::of_keys));
            for policy in of_stage.authorization(port).filter(|policy| !policy.dry_run) {
                if let Some(authorizer) = policy.provider().and_then(|name| applied.settings().authorizers.get(name)) {
                    servers.insert(Server::authorizer(authorizer.address()));
                }
            }
        }
    }
    let is_own = |direction: &Direction| (*direction == Direction::Ingress) == view.proxy.ingress_ports.is_some();
    for filter in view.filters(view.source(), false) {
        if !filter.directions.iter().any(is_own) {
            continue;
        }
        match &filter.action {
            Action::Authorize(own) => {
                servers.insert(Server::authorizer(own.authorizer.address()));
            }
            Action::GlobalLimit(limit) => {
                servers.insert(Server { role: "rate limit service", host: limit.host.clone(), port: limit.port });
            }
            Action::Authenticate(own) => servers.extend(own.provider_sets.iter().flatten().filter_map(Server::of_keys)),
            _ => {}
        }
    }
    servers
}

/// Returns the namespace that calls a host with TLS, if this proxy cannot see how.
fn hiding_namespace<'a>(view: &'a ProxyView, host: &str, port: u16) -> Option<&'a str> {
    let owners = owners_with_tls(view, host, port);
    let first = *owners.first()?;
    // A Sidecar only chooses among the entries of a host. It does not restrict a proxy's own calls.
    let known = view.resolve(host, port).map(|(known, _)| known);
    let Some(known) = known.filter(|known| known.service.ports.iter().any(|own| own.port == port)) else {
        return Some(first);
    };
    // A visible rule has decided, even if it says DISABLE. Routes may lead to a gateway that originates TLS.
    if known.policy(None, port).tls.is_some() || view.has_routes(&known, port) {
        return None;
    }
    let definition = known.definition?;
    owners.into_iter().find(|owner| *owner == definition.namespace)
}

/// Returns the namespaces that have both a ServiceEntry and a rule with TLS for a port.
fn owners_with_tls<'a>(view: &'a ProxyView, host: &str, port: u16) -> Vec<&'a str> {
    let own = ServiceName::from_host(host).map(|(name, _)| name).or_else(|| ServiceName::of_host(host).ok());
    let domains = host.match_indices('.').filter_map(|(dot, _)| host.get(dot..));
    let wildcards = domains.filter_map(|domain| ServiceName::of_host(&format!("*{domain}")).ok());
    let mut owners = vec![];
    for name in own.into_iter().chain(wildcards) {
        let Some(Resource::ExternalService(external)) = view.resource(&format!("external/{name}")) else { continue };
        let definitions = external.definitions.iter().filter(|one| one.ports.iter().any(|own| own.port == port));
        let namespaces = definitions.map(|definition| definition.namespace.as_str());
        owners.extend(namespaces.filter(|namespace| originates_tls(view, &name, namespace, port)));
    }
    owners
}

fn originates_tls(view: &ProxyView, name: &ServiceName, namespace: &str, port: u16) -> bool {
    let found = [namespace, ALL_CALLERS].iter().find_map(|callers| view.resource(&caller_routing_key(callers, name)));
    let Some(Resource::CallerRouting(routing)) = found else {
        return false;
    };
    let routing = routing.clone().into_routing();
    routing.policy.for_port(port).tls.as_ref().is_some_and(|tls| tls.mode != ClientTlsMode::Disable)
}
