//! Finds the servers that claim the same port or host on the same proxies. The oldest claim is served.

use std::collections::BTreeMap;

use isthmus_mesh::model::ingress::{Api, INGRESS_ACCOUNT, OwnGateway, OwnGateways, own_labels};

use super::{gateway_change::spec_of, proxies, server_hosts::split_host};
use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::{located::Located, named::ObjectId},
        shared_listener::{Overruled, SharedListener},
    },
    resource::istio::gateway::{GatewaySpec, Protocol, Server, TlsMode},
};

/// What a server or a listener asks of its proxies.
struct Claim<'a> {
    located: &'a Located,
    api: Api,
    /// Its position in the Gateway.
    index: usize,
    /// The ListenerSet in which it is written.
    set: Option<&'a Located>,
    selector: &'a BTreeMap<String, String>,
    bind: &'a str,
    port: u16,
    protocol: &'static str,
    hosts: Vec<String>,
    /// True for Istio's passthrough, which takes only the names of its routes below a wildcard.
    takes_names_of_routes: bool,
}

/// A claim on a host, or on a port as a whole.
#[derive(Clone, Copy)]
struct Party<'a> {
    claim: &'a Claim<'a>,
    /// The position of the host in the claim. `None`: the port.
    host: Option<usize>,
}

/// The first claims on an address, a port and a host, one for each set of proxies. An empty host stands for the port.
type FirstClaims<'a> = BTreeMap<(&'a str, u16, &'a str), Vec<Party<'a>>>;

/// What follows from the conflicts between Gateways.
#[derive(Clone, Debug, Default)]
pub(super) struct Outcome {
    pub(super) findings: Vec<Finding>,
    /// By Gateway. Each of these listeners gets its finding when its Gateway is compiled.
    pub(super) overruled: BTreeMap<ObjectId, Vec<Overruled>>,
}

/// Decides between some Gateways. One of the Gateway API comes with its listeners at the cluster's ingress.
pub(super) fn decide(mut gateways: Vec<(&Located, &[SharedListener])>, own: &OwnGateways) -> Outcome {
    // The proxies have this order too: of two Gateways with one name, that of the Gateway API comes first.
    gateways.sort_by_key(|&(located, _)| {
        let metadata = &located.object.metadata;
        (metadata.created_ms.unwrap_or_default(), &metadata.namespace, &metadata.name, spec_of(located).is_some())
    });
    let ingress_labels = own_labels(INGRESS_ACCOUNT);
    let mut claims = vec![];
    for (located, listeners) in gateways {
        claims.extend(spec_of(located).into_iter().flat_map(|spec| Claim::of_servers(located, spec)));
        claims.extend(listeners.iter().map(|listener| Claim::of_listener(located, listener, &ingress_labels)));
    }
    // The sort is stable, so it moves only the listeners of ListenerSets.
    claims.sort_by_key(Claim::created_ms);
    let mut firsts = FirstClaims::new();
    let mut outcome = Outcome::default();
    for claim in &claims {
        for (later, first) in conflicts_of(claim, own, &mut firsts) {
            if claim.set.is_some() {
                outcome.overruled.entry(ObjectId::of(claim.located)).or_default().push(later.overruled_by(first));
            } else {
                outcome.findings.push(later.finding(first));
            }
            // Either may be the one that loses.
            outcome.findings.extend(claim.has_unknown_order(first.claim).then(|| first.finding(later)));
        }
    }
    outcome
}

/// Returns each part of a claim that an earlier claim has too, together with that part of the earlier claim.
fn conflicts_of<'a>(
    claim: &'a Claim<'a>,
    own: &OwnGateways,
    firsts: &mut FirstClaims<'a>,
) -> Vec<(Party<'a>, Party<'a>)> {
    let target_ports = proxies::own_gateway(claim.selector, own).map(OwnGateway::target_ports).unwrap_or_default();
    let port = target_ports.iter().find(|(port, _)| *port == claim.port).map_or(claim.port, |(_, target)| *target);
    let of_port = Party { claim, host: None };
    let cannot_share = |first: &Party<'_>| first.claim.protocol != claim.protocol || claim.protocol == "TCP";
    if let Some(first) = of_port.earlier(port, firsts).filter(cannot_share) {
        return vec![(of_port, first)];
    }
    let mut conflicts = vec![];
    for index in 0..claim.hosts.len() {
        let party = Party { claim, host: Some(index) };
        let Some(first) = party.earlier(port, firsts) else { continue };
        let is_same_gateway = std::ptr::eq(first.claim.located, claim.located);
        let is_harmless = is_same_gateway && (first.claim.index == claim.index || party.is_merged_with(first));
        if !is_harmless {
            conflicts.push((party, first));
        }
    }
    conflicts
}

impl<'a> Claim<'a> {
    fn of_servers(located: &'a Located, gateway: &'a GatewaySpec) -> impl Iterator<Item = Self> {
        let servers = gateway.servers.iter().enumerate().filter(|(_, server)| server.unsupported().is_none());
        servers.map(move |(index, server)| Self {
            located,
            api: Api::Istio,
            index,
            set: None,
            selector: &gateway.selector,
            bind: &server.bind,
            port: server.port.number,
            protocol: protocol_of(server),
            hosts: server.hosts.iter().map(|host| split_host(host, "").1.to_ascii_lowercase()).collect(),
            takes_names_of_routes: server.tls_in_use().is_some_and(|tls| tls.mode == TlsMode::Passthrough),
        })
    }

    fn of_listener(located: &'a Located, listener: &'a SharedListener, selector: &'a BTreeMap<String, String>) -> Self {
        Self {
            located,
            api: Api::GatewayApi,
            index: listener.index,
            set: listener.set.as_ref(),
            selector,
            bind: "",
            port: listener.port,
            protocol: listener.protocol,
            hosts: vec![listener.host.clone()],
            takes_names_of_routes: false,
        }
    }

    /// Returns the object in which it is written.
    fn owner(&self) -> &'a Located {
        self.set.unwrap_or(self.located)
    }

    /// A ListenerSet that was there before its Gateway has claimed nothing until that came.
    fn created_ms(&self) -> u64 {
        let [of_gateway, of_owner] = [self.located, self.owner()].map(|located| located.object.metadata.created_ms);
        of_gateway.max(of_owner).unwrap_or_default()
    }

    fn has_unknown_order(&self, other: &Self) -> bool {
        self.owner().has_unknown_order(other.owner())
    }
}

impl<'a> Party<'a> {
    fn host_name(self) -> &'a str {
        self.host.and_then(|index| self.claim.hosts.get(index)).map_or("", String::as_str)
    }

    /// Returns the earlier claim, or else records this one. `port` is the port on which the proxies listen.
    fn earlier(self, port: u16, firsts: &mut FirstClaims<'a>) -> Option<Self> {
        let others = firsts.entry((self.claim.bind, port, self.host_name())).or_default();
        let first =
            others.iter().find(|other| proxies::may_overlap(other.claim.selector, self.claim.selector)).copied();
        others.extend(first.is_none().then_some(self));
        first
    }

    /// Returns true if the routes of both are tried for their common host.
    fn is_merged_with(self, other: Self) -> bool {
        let both = [self.claim, other.claim];
        let share_virtual_hosts = both.iter().all(|claim| claim.api == Api::Istio && claim.protocol == "HTTP");
        let share_wildcard = self.host_name().starts_with('*') && both.iter().any(|claim| claim.takes_names_of_routes);
        share_virtual_hosts || share_wildcard
    }

    /// Returns the finding for this claim if `first` is served.
    fn finding(self, first: Self) -> Finding {
        let Claim { api, index, set, .. } = *self.claim;
        let field = match (api, self.host) {
            // The index counts the listeners of the whole Gateway.
            _ if set.is_some() => "spec.listeners".to_owned(),
            (Api::Istio, None) => format!("spec.servers[{index}].port"),
            (Api::Istio, Some(position)) => format!("spec.servers[{index}].hosts[{position}]"),
            (Api::GatewayApi, None) => format!("spec.listeners[{index}].port"),
            (Api::GatewayApi, Some(_)) => format!("spec.listeners[{index}].hostname"),
        };
        self.claim.owner().finding(Kind::TakesPrecedence, field, self.explain(first))
    }

    fn overruled_by(self, first: Self) -> Overruled {
        let reason = if self.host.is_some() { "HostnameConflict" } else { "ProtocolConflict" };
        Overruled { index: self.claim.index, reason, message: self.explain(first) }
    }

    /// Says what this claim loses if `first` is served, and how to avoid that.
    fn explain(self, first: Self) -> String {
        let Claim { api, port, .. } = *self.claim;
        let owner = match first.claim.set {
            Some(set) => format!("{} of {}", set.describe(), first.claim.located.describe()),
            None => first.claim.located.describe(),
        };
        let host = self.host_name();
        let noun = if api == Api::Istio { "server" } else { "listener" };
        let fault = if self.host.is_none() {
            format!("{owner} serves {} on port {port}, so this {noun} is left out", first.claim.protocol)
        } else if self.is_merged_with(first) {
            format!("{owner} has {host} on port {port} too, and its routes come first")
        } else {
            format!("{owner} has {host} on port {port} too, and this {noun} does not get the host")
        };
        let condition = if self.claim.has_unknown_order(first.claim) {
            format!(" if this {} is the newer one", self.claim.owner().object.kind())
        } else {
            String::new()
        };
        let remedy = match (host, api) {
            ("", _) => "choose another port",
            ("*", Api::GatewayApi) => "give this listener a hostname",
            ("*", Api::Istio) => "list the hosts of this server by name",
            _ => "keep it in one",
        };
        // The same files may be meant for Kubernetes, where such a Gateway has proxies of its own.
        let is_only_on_hosts = |claim: &Claim<'_>| claim.api == Api::GatewayApi && !claim.located.is_from_api_server();
        let is_on_hosts = is_only_on_hosts(self.claim) || is_only_on_hosts(first.claim);
        let context = if is_on_hosts { "without Kubernetes one ingress gateway serves all Gateways: " } else { "" };
        format!("{context}{fault}{condition}; {remedy}")
    }
}

/// Returns what the connections of a server begin with.
pub(super) fn protocol_of(server: &Server) -> &'static str {
    match server.port.protocol {
        Protocol::Http | Protocol::GrpcWeb => "HTTP",
        Protocol::Https | Protocol::Tls => "TLS",
        Protocol::Tcp | Protocol::Unsupported => "TCP",
    }
}
