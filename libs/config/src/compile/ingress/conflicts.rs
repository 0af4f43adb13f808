//! Reports servers that claim the same port and host on the same proxies. The proxies serve the oldest Gateway.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::model::ingress::{OwnGateway, OwnGateways, TARGET_PORTS};

use super::{
    gateway_change::{GatewayChange, ServerChange, spec_of},
    proxies,
    server_hosts::split_host,
};
use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::{
            located::Located,
            named::{NamedChanges, NamedObjects, ObjectId},
        },
    },
    resource::istio::gateway::{GatewaySpec, Protocol, Server, TlsMode},
};

/// A Gateway, and the index of a server in it.
type ServerId = (ObjectId, usize);

/// Finds the Gateways that may be in a conflict, so that the others are not looked at.
#[derive(Clone, Debug, Default)]
pub(crate) struct Conflicts {
    /// The servers by port and host. A port and its usual target count as the same port.
    by_host: BTreeMap<(u16, String), BTreeSet<ServerId>>,
    /// The keys of `by_host` with several servers.
    contested: BTreeSet<(u16, String)>,
    by_protocol: BTreeMap<(u16, &'static str), BTreeSet<ServerId>>,
    findings: Vec<Finding>,
}

impl Conflicts {
    /// `has_new_names` is true if `own` may differ from that of the last call.
    pub(crate) fn update(
        &mut self,
        objects: &NamedObjects,
        changes: &NamedChanges,
        own: &OwnGateways,
        has_new_names: bool,
    ) {
        let mut is_outdated = changes.has_moves || has_new_names;
        for change in GatewayChange::all(objects, changes) {
            change.servers().for_each(|server| self.index(change.id, &server));
            is_outdated = true;
        }
        if is_outdated {
            let suspects = self.suspects().into_iter().filter_map(|id| with_spec(objects.get(id)?)).collect();
            self.findings.clear();
            report(suspects, own, &mut self.findings);
        }
    }

    pub(crate) fn findings(&self) -> &[Finding] {
        &self.findings
    }

    /// Returns the Gateways that share a host, or that have a port which not all of its servers can share.
    fn suspects(&self) -> BTreeSet<&ObjectId> {
        let is_mixed = |port: u16| {
            let has = |protocol: &'static str| self.by_protocol.contains_key(&(port, protocol));
            has("TCP") || has("HTTP") && has("TLS")
        };
        let by_port = self.by_protocol.iter().filter(|((port, _), _)| is_mixed(*port)).map(|(_, servers)| servers);
        let by_host = self.contested.iter().filter_map(|key| self.by_host.get(key));
        by_port.chain(by_host).flatten().map(|(gateway, _)| gateway).collect()
    }

    fn index(&mut self, id: &ObjectId, change: &ServerChange<'_>) {
        let server_id = (id.clone(), change.index);
        let port = |server: &Server| usual_target(server.port.number);
        for (version, is_present) in [(change.old, false), (change.new, true)] {
            let Some(server) = version else { continue };
            set_member(&mut self.by_protocol, (port(server), protocol_of(server)), &server_id, is_present);
        }
        for (key, is_present) in
            change.hosts(|server, host| (port(server), split_host(host, "").1.to_ascii_lowercase()))
        {
            if set_member(&mut self.by_host, key.clone(), &server_id, is_present) > 1 {
                self.contested.insert(key);
            } else {
                self.contested.remove(&key);
            }
        }
    }
}

/// Adds a server to a set, or removes it. Returns the size of the set.
fn set_member<K: Ord>(
    sets: &mut BTreeMap<K, BTreeSet<ServerId>>,
    key: K,
    server: &ServerId,
    is_present: bool,
) -> usize {
    let mut set = sets.remove(&key).unwrap_or_default();
    if is_present {
        set.insert(server.clone());
    } else {
        set.remove(server);
    }
    let size = set.len();
    if size > 0 {
        sets.insert(key, set);
    }
    size
}

fn with_spec(located: &Located) -> Option<(&Located, &GatewaySpec)> {
    Some((located, spec_of(located)?))
}

/// Returns the port on which the mesh's own gateways serve a port by default.
fn usual_target(number: u16) -> u16 {
    TARGET_PORTS.iter().find(|(port, _)| *port == number).map_or(number, |(_, target)| *target)
}

#[derive(Clone, Copy)]
struct Claim<'a> {
    located: &'a Located,
    gateway: &'a GatewaySpec,
    server: &'a Server,
    /// The ports for which its proxies listen on another port.
    target_ports: &'a [(u16, u16)],
}

/// The first claims on an address, a port and a host, one for each set of proxies. An empty host stands for the port.
type Claims<'a> = BTreeMap<(&'a str, u16, String), Vec<Claim<'a>>>;

fn report(mut gateways: Vec<(&Located, &GatewaySpec)>, own: &OwnGateways, findings: &mut Vec<Finding>) {
    gateways.sort_by_key(|(located, _)| {
        let metadata = &located.object.metadata;
        (metadata.created_ms, &metadata.namespace, &metadata.name)
    });
    let mut claims = Claims::new();
    for (located, gateway) in gateways {
        let target_ports =
            proxies::own_gateway(&gateway.selector, own).map(OwnGateway::target_ports).unwrap_or_default();
        for (index, server) in gateway.servers.iter().enumerate().filter(|(_, server)| server.unsupported().is_none()) {
            let problems = Claim { located, gateway, server, target_ports }.problems(&mut claims).into_iter();
            findings.extend(problems.map(|(field, reason)| {
                located.finding(Kind::TakesPrecedence, format!("spec.servers[{index}].{field}"), reason)
            }));
        }
    }
}

impl<'a> Claim<'a> {
    fn problems(self, claims: &mut Claims<'a>) -> Vec<(String, String)> {
        let port = self.server.port.number;
        let own_protocol = protocol_of(self.server);
        let cannot_share = |first: &Self| protocol_of(first.server) != own_protocol || own_protocol == "TCP";
        if let Some(first) = self.earlier(claims, String::new()).filter(cannot_share) {
            let owner = first.located.describe();
            let protocol = protocol_of(first.server);
            let reason =
                format!("{owner} serves {protocol} on port {port}, so this server is left out; choose another port");
            return vec![("port".into(), reason)];
        }
        let mut problems = vec![];
        for (index, host) in self.server.hosts.iter().enumerate() {
            let host = split_host(host, "").1.to_ascii_lowercase();
            let Some(first) = self.earlier(claims, host.clone()) else { continue };
            let passes = [self, first]
                .iter()
                .any(|it| it.server.tls_in_use().is_some_and(|tls| tls.mode == TlsMode::Passthrough));
            let is_merged = own_protocol == "HTTP" || passes && host.starts_with('*');
            if std::ptr::eq(first.server, self.server) || is_merged && std::ptr::eq(first.located, self.located) {
                continue;
            }
            let effect = if is_merged { "its routes come first" } else { "this server does not get the host" };
            let reason =
                format!("{} has {host} on port {port} too, and {effect}; keep it in one", first.located.describe());
            problems.push((format!("hosts[{index}]"), reason));
        }
        problems
    }

    /// Returns the earlier claim, or else records this one.
    fn earlier(self, claims: &mut Claims<'a>, host: String) -> Option<Self> {
        let number = self.server.port.number;
        let port = self.target_ports.iter().find(|(port, _)| *port == number).map_or(number, |(_, target)| *target);
        let others = claims.entry((&self.server.bind, port, host)).or_default();
        let first =
            others.iter().find(|other| proxies::may_overlap(&other.gateway.selector, &self.gateway.selector)).copied();
        others.extend(first.is_none().then_some(self));
        first
    }
}

fn protocol_of(server: &Server) -> &'static str {
    match server.port.protocol {
        Protocol::Http | Protocol::GrpcWeb => "HTTP",
        Protocol::Https | Protocol::Tls => "TLS",
        Protocol::Tcp | Protocol::Unsupported => "TCP",
    }
}
