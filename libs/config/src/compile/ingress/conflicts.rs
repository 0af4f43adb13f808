//! Reports servers that claim the same port and host on the same proxies. The proxies serve the oldest Gateway.

use std::collections::BTreeMap;

use isthmus_core::model::ingress::{OwnGateway, OwnGateways};

use super::{binding::split_host, proxies};
use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::located::Located,
    },
    resource::istio::gateway::{GatewaySpec, Protocol, Server, TlsMode},
};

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

pub(super) fn report(mut gateways: Vec<(&Located, &GatewaySpec)>, own: &OwnGateways, findings: &mut Vec<Finding>) {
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
        let cannot_share = |first: &Self| first.protocol() != self.protocol() || self.protocol() == "TCP";
        if let Some(first) = self.earlier(claims, String::new()).filter(cannot_share) {
            let (owner, protocol) = (first.located.describe(), first.protocol());
            let reason =
                format!("{owner} serves {protocol} on port {port}, so this server is left out; choose another port");
            return vec![("port".into(), reason)];
        }
        let mut problems = vec![];
        for (index, host) in self.server.hosts.iter().enumerate() {
            let (_, host) = split_host(host, "");
            let Some(first) = self.earlier(claims, host.clone()) else { continue };
            let passes = [self, first]
                .iter()
                .any(|it| it.server.tls_in_use().is_some_and(|tls| tls.mode == TlsMode::Passthrough));
            let is_merged = self.protocol() == "HTTP" || passes && host.starts_with('*');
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

    fn protocol(self) -> &'static str {
        match self.server.port.protocol {
            Protocol::Http | Protocol::GrpcWeb => "HTTP",
            Protocol::Https | Protocol::Tls => "TLS",
            Protocol::Tcp | Protocol::Unsupported => "TCP",
        }
    }
}
