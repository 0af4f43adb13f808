//! Finds the hosts that this proxy would call in plaintext only because their ServiceEntry or DestinationRule is hidden
//! from it. The mesh configuration names collectors and authorizers for all proxies, whereas each proxy sees other objects.

use std::collections::BTreeMap;

use isthmus_mesh::{
    model::{ClientTlsMode, HostDefinition, Resource, caller_routing_key},
    name::ServiceName,
};

use super::{
    Snapshot,
    inputs::{Kind, parse},
};

/// The results for the hosts that a proxy calls by itself, in one generation of its snapshot.
#[derive(Default)]
pub(crate) struct HiddenTls {
    generation: u64,
    results: BTreeMap<(String, u16), Result<(), String>>,
}

/// The results that are kept. The documents of OpenID discovery can name ever new hosts.
const MAX_RESULTS: usize = 256;

impl HiddenTls {
    /// Fails if a call to the host might lack the TLS that is configured for it.
    pub(crate) fn check(&mut self, snapshot: &Snapshot, host: &str, port: u16) -> Result<(), String> {
        if !snapshot.synced {
            return Err("this proxy does not know its services yet".into());
        }
        if self.generation != snapshot.generation || self.results.len() >= MAX_RESULTS {
            *self = Self { generation: snapshot.generation, results: BTreeMap::new() };
        }
        self.results.entry((host.to_owned(), port)).or_insert_with(|| check(snapshot, host, port)).clone()
    }
}

fn check(snapshot: &Snapshot, host: &str, port: u16) -> Result<(), String> {
    let known = snapshot.service_by_host(host).map(|(state, _)| state);
    let owner = match known.filter(|state| state.service.ports.iter().any(|own| own.port == port)) {
        // A visible rule has decided, even if it says DISABLE. Routes may lead to a gateway that originates TLS.
        Some(state) if state.service.policy.for_port(port).tls.is_some() || snapshot.has_routes(&state, port) => None,
        // The private entries of other namespaces say nothing about the entry that this proxy uses.
        Some(state) => {
            let name = &state.service.name;
            let owner = snapshot.external(name).map(|external| external.namespace.clone());
            owner.filter(|owner| originates_tls(snapshot, name, owner, port))
        }
        None => names_of(host).find_map(|name| {
            let mut owners = definitions(snapshot, &name, port).into_iter().map(|definition| definition.namespace);
            owners.find(|owner| originates_tls(snapshot, &name, owner, port))
        }),
    };
    let Some(owner) = owner else { return Ok(()) };
    Err(format!(
        "the namespace {owner} calls {host}:{port} with TLS, but its ServiceEntry or DestinationRule is hidden from this \
         proxy; add {} to their exportTo, and the host to the egress of the Sidecar",
        snapshot.context.namespace
    ))
}

/// Returns the names that a ServiceEntry for the host can have: its own, and those of wildcards.
fn names_of(host: &str) -> impl Iterator<Item = ServiceName> {
    let own = ServiceName::from_host(host).map(|(name, _)| name).or_else(|| ServiceName::of_host(host).ok());
    let domains = host.match_indices('.').filter_map(|(start, _)| host.get(start..));
    own.into_iter().chain(domains.filter_map(|domain| ServiceName::of_host(&format!("*{domain}")).ok()))
}

/// Returns what the ServiceEntries of all namespaces say about a port.
fn definitions(snapshot: &Snapshot, name: &ServiceName, port: u16) -> Vec<HostDefinition> {
    let followed = snapshot.entry(name).and_then(|entry| entry.inputs.get(Kind::External));
    let body = followed.or_else(|| snapshot.others.get(format!("external/{name}").as_str()));
    let Some(Resource::ExternalService(mut external)) = parse(body) else { return vec![] };
    external.definitions.retain(|definition| definition.ports.iter().any(|own| own.port == port));
    external.definitions
}

/// Returns true if the callers in a namespace have a rule with TLS for a port.
fn originates_tls(snapshot: &Snapshot, name: &ServiceName, namespace: &str, port: u16) -> bool {
    // A sidecar keeps the routing for other namespaces apart from the service.
    let foreign = snapshot.others.get(caller_routing_key(namespace, name).as_str());
    let body = foreign.or_else(|| snapshot.entry(name)?.inputs.routing_for(namespace));
    let Some(Resource::CallerRouting(routing)) = parse(body) else { return false };
    routing.into_routing().policy.for_port(port).tls.as_ref().is_some_and(|tls| tls.mode != ClientTlsMode::Disable)
}
