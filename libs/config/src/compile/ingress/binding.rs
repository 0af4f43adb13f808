//! Binds VirtualServices to the servers of a Gateway, for the hosts that both have.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_core::{
    json_size::json_size,
    model::{
        HttpMatch, HttpRoute, StreamMatch, StreamRoute,
        ingress::{SHARED_NAMESPACES, Server, ServerRoutes, ServerTls, VirtualHost},
    },
    name::cluster_domain,
};

use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::{hosts::is_exported, local_objects::LocalObjects, located::Located},
        routing::{precedence::precedence, virtual_service},
        shared_sources::SharedSources,
    },
    resource::{
        Body,
        istio::{MESH, gateway, gateway_name},
    },
};

/// The most bytes of routes in all servers of a Gateway. A proxy reads messages of up to 16 MiB.
const MAX_ROUTE_BYTES: usize = 14 << 20;

/// A VirtualService with the position of a Gateway in its `gateways`.
type Reference<'a> = (&'a Located, usize);

/// Returns the VirtualServices of each Gateway.
pub(super) fn by_gateway<'a>(
    objects: &'a LocalObjects,
    exists: impl Fn(&str) -> bool,
    findings: &mut Vec<Finding>,
) -> BTreeMap<String, Vec<Reference<'a>>> {
    let mut bound = BTreeMap::<_, Vec<_>>::new();
    for located in objects.shared() {
        let Body::VirtualService(spec) = &located.object.body else { continue };
        let names = spec.gateways.iter().map(|name| gateway_name(name, located.namespace()));
        for (name, index) in names.zip(0..).collect::<BTreeMap<_, _>>() {
            if exists(&name) {
                bound.entry(name).or_default().push((located, index));
            } else if name != MESH {
                let reason = format!("there is no Gateway {name}; create it, or write namespace/name of another one");
                findings.push(located.finding(Kind::NoGateway, format!("spec.gateways[{index}]"), reason));
            }
        }
    }
    bound
}

/// What has become of a VirtualService, at the server where it got furthest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    NotExported,
    NoHost,
    NoRoute,
    Served,
    TooLarge,
}

struct Bound<'a> {
    reference: Reference<'a>,
    hosts: Vec<String>,
    http: Vec<HttpRoute>,
    streams: Vec<StreamRoute>,
    /// The size of all that in the feed.
    bytes: usize,
    outcome: Outcome,
}

/// The VirtualServices of one Gateway, the oldest first.
pub(super) struct Binding<'a> {
    namespace: &'a str,
    bound: Vec<Bound<'a>>,
    bytes: usize,
}

impl<'a> Binding<'a> {
    /// `caller` is the namespace of the proxies, whose DestinationRules have the subsets.
    pub(super) fn new(
        sources: &SharedSources<'_>,
        (gateway, namespace): (&str, &'a str),
        caller: &str,
        mut references: Vec<Reference<'a>>,
        findings: &mut Vec<Finding>,
    ) -> Self {
        references.sort_by_key(|(located, _)| precedence(located));
        let bind = |reference @ (located, _): Reference<'a>| {
            let routes = virtual_service::routes(located, sources.objects, gateway, findings);
            let ((http, streams), hosts) = (sources.resolve(&routes, Some(caller), findings), hosts_of(located));
            let bytes = json_size(&(&hosts, &http, &streams));
            let is_visible =
                SHARED_NAMESPACES.iter().chain([&namespace]).any(|to| is_exported(&located.object, Some(to)));
            let outcome = if is_visible { Outcome::NoHost } else { Outcome::NotExported };
            Bound { reference, hosts, http, streams, bytes, outcome }
        };
        Self { namespace, bound: references.into_iter().map(bind).collect(), bytes: 0 }
    }

    /// Returns a server with its routes.
    pub(super) fn server(&mut self, spec: &gateway::Server, tls: ServerTls) -> Server {
        let exposed: Vec<_> = spec.hosts.iter().map(|host| split_host(host, self.namespace)).collect();
        let grpc_web = spec.port.protocol == gateway::Protocol::GrpcWeb;
        let is_http = grpc_web || matches!(spec.port.protocol, gateway::Protocol::Http | gateway::Protocol::Https);
        let reads_http = is_http && tls != ServerTls::Passthrough;
        let mut server = Server {
            port: spec.port.number,
            bind: spec.bind.parse().ok(),
            hosts: exposed.iter().map(|(_, host)| host.clone()).collect(),
            https_redirect: spec.tls.as_ref().is_some_and(|tls| tls.https_redirect),
            grpc_web,
            routes: if reads_http { ServerRoutes::Http(vec![]) } else { ServerRoutes::Stream(vec![]) },
            tls,
        };
        for bound in self.bound.iter_mut().filter(|bound| bound.outcome != Outcome::NotExported) {
            let allowed = exposed.iter().filter(|(from, _)| ["*", bound.reference.0.namespace()].contains(from));
            let hosts = common_hosts(allowed.map(|(_, host)| host), &bound.hosts);
            let outcome = if hosts.is_empty() {
                Outcome::NoHost
            } else if self.bytes + bound.bytes > MAX_ROUTE_BYTES {
                Outcome::TooLarge
            } else if bound.add_to(&mut server, hosts) {
                self.bytes += bound.bytes;
                Outcome::Served
            } else {
                Outcome::NoRoute
            };
            bound.outcome = bound.outcome.max(outcome);
        }
        if let (ServerTls::Passthrough, ServerRoutes::Stream(routes)) = (&server.tls, &server.routes) {
            // It takes only the names that it has routes for, and leaves the others to further servers of the port.
            server.hosts = routes.iter().flat_map(|route| &route.matches).flat_map(|it| it.sni_hosts.clone()).collect();
        }
        server
    }

    /// Returns a finding for each VirtualService that is not served.
    pub(super) fn findings(&self, gateway: &str) -> impl Iterator<Item = Finding> {
        self.bound.iter().filter_map(move |Bound { reference: (located, index), outcome, .. }| {
            let reason = match outcome {
                Outcome::Served => return None,
                Outcome::NotExported => "cannot see this object; add the namespace of its proxies to exportTo",
                Outcome::NoHost => "exposes none of these hosts to this namespace; add them to one of its servers",
                Outcome::NoRoute => "has no server that a rule fits; check the ports, and write tls rules for PASSTHROUGH, tcp rules for TCP and terminated TLS, and http rules for the rest",
                Outcome::TooLarge => "has reached the limit of 14 MiB of routes; divide its hosts among several Gateways",
            };
            let field = format!("spec.gateways[{index}]");
            let finding = located.finding(Kind::Invalid, field, format!("Gateway {gateway} {reason}"));
            Some(finding.advice_if(*outcome != Outcome::TooLarge))
        })
    }
}

impl Bound<'_> {
    /// Adds the routes that fit a server. Returns false if there are none.
    fn add_to(&self, server: &mut Server, hosts: Vec<String>) -> bool {
        match &mut server.routes {
            ServerRoutes::Http(all) => {
                let routes: Vec<_> = self.http.iter().filter_map(|route| http_on_port(route, server.port)).collect();
                let has_routes = !routes.is_empty();
                all.extend(has_routes.then_some(VirtualHost { hosts, routes }));
                has_routes
            }
            ServerRoutes::Stream(all) => {
                let (before, names) = (all.len(), (server.tls == ServerTls::Passthrough).then_some(hosts.as_slice()));
                all.extend(self.streams.iter().filter_map(|route| stream_on_port(route, server.port, names)));
                all.len() > before
            }
        }
    }
}

/// Decides the conditions on the port, because servers of several ports may share a listener.
fn http_on_port(route: &HttpRoute, port: u16) -> Option<HttpRoute> {
    let fitting = route.matches.iter().filter(|rule| rule.port.is_none_or(|own| own == port));
    let matches: Vec<_> = fitting.map(|rule| HttpMatch { port: None, ..rule.clone() }).collect();
    (route.matches.is_empty() || !matches.is_empty()).then(|| HttpRoute { matches, ..route.clone() })
}

/// Returns a `tls` rule limited to the `names` that it may take, or, without these, a `tcp` rule.
fn stream_on_port(route: &StreamRoute, port: u16, names: Option<&[String]>) -> Option<StreamRoute> {
    let limit = |rule: &StreamMatch| {
        let sni_hosts = names.map_or_else(|| rule.sni_hosts.clone(), |names| common_hosts(names, &rule.sni_hosts));
        let fits = rule.port.is_none_or(|own| own == port) && sni_hosts.is_empty() == names.is_none();
        fits.then(|| StreamMatch { sni_hosts, ..rule.clone() })
    };
    let matches: Vec<_> = route.matches.iter().filter_map(limit).collect();
    let fits = !matches.is_empty() || route.matches.is_empty() && names.is_none();
    fits.then(|| StreamRoute { matches, ..route.clone() })
}

/// Returns the hosts of a VirtualService. A short name also stands for the service of its namespace.
fn hosts_of(located: &Located) -> Vec<String> {
    let Body::VirtualService(spec) = &located.object.body else { return vec![] };
    let short = spec.hosts.iter().filter(|host| !host.contains(['.', '*']));
    let full = short.flat_map(|name| {
        cluster_domain::suffixes().map(move |suffix| format!("{name}.{}{suffix}", located.namespace()))
    });
    spec.hosts.iter().cloned().chain(full).map(|host| host.to_ascii_lowercase()).collect()
}

/// Splits a host of a server into the namespace that may route it, or `*`, and the name.
pub(super) fn split_host<'a>(text: &'a str, own_namespace: &'a str) -> (&'a str, String) {
    let (namespace, host) = text.split_once('/').unwrap_or(("*", text));
    (if namespace == "." { own_namespace } else { namespace }, host.to_ascii_lowercase())
}

/// Returns the more specific one of each two hosts that overlap.
fn common_hosts<'a>(these: impl IntoIterator<Item = &'a String>, those: &'a [String]) -> Vec<String> {
    let covers = |wide: &str, host: &str| wide == host || wide.strip_prefix('*').is_some_and(|end| host.ends_with(end));
    let pairs = these.into_iter().flat_map(|this| those.iter().flat_map(move |that| [(this, that), (that, this)]));
    let common: BTreeSet<_> = pairs.filter(|(wide, host)| covers(wide, host)).map(|(_, host)| host).collect();
    common.into_iter().cloned().collect()
}
