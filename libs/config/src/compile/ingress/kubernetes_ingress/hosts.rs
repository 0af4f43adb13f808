//! The routes of Ingresses by host: exact paths first, then the longest prefix, then the oldest Ingress.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use isthmus_mesh::{
    internal::fair_share,
    json_size::json_size,
    model::{DestinationError, HttpMatch, HttpRoute, StringMatch, WeightedDestination, ingress::VirtualHost},
    name::ServiceName,
};

use super::{
    index::{Parts, Served},
    rules::{host_of, uri},
};
use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::located::Located,
        shared_sources::SharedSources,
    },
    resource::{
        ingress::{Backend, IngressSpec},
        kubernetes::TargetPort,
    },
};

/// The most bytes of routes in all servers of a resource. A proxy reads messages of up to 16 MiB.
const MAX_BYTES: usize = 12 << 20;
pub(super) const TOO_LARGE: &str =
    "the routes of the Ingresses that are sent together have reached the limit of 12 MiB; move some to a Gateway";

/// A route with the Ingress that has it.
type Owned<'a> = (HttpRoute, &'a Located);

/// The routes of each host, with their size in the feed.
pub(super) struct Hosts {
    routes: BTreeMap<String, (Vec<HttpRoute>, usize)>,
    /// The size of the routes without their copies for TLS.
    bytes: usize,
}

impl Hosts {
    /// Conflicts are reported for the `owned` hosts. Other hosts have their conflicts reported by their own resource.
    pub(super) fn new(
        sources: &SharedSources<'_>,
        ingresses: &BTreeMap<&Served, Parts>,
        owned: &BTreeSet<String>,
        findings: &mut Vec<Finding>,
    ) -> Self {
        let mut by_host = BTreeMap::<String, Vec<Owned<'_>>>::new();
        let mut compiled = vec![];
        for (served, parts) in ingresses {
            let Some((located, spec)) = served.read(&sources.reader) else { continue };
            // `report_faults` has these findings.
            let routes = Compiler { sources, located, findings: &mut vec![] }.routes(spec, parts);
            let size: usize = routes.iter().map(|(host, route)| 2 * host.len() + json_size(route)).sum();
            compiled.push((located, size, routes));
        }
        // The other half is for the servers with TLS.
        let admitted =
            fair_share::admit(compiled.iter().map(|(located, size, _)| (located.namespace(), *size)), MAX_BYTES / 2);
        let mut bytes = 0;
        for ((located, size, routes), fits) in compiled.into_iter().zip(admitted) {
            if !fits {
                findings.push(located.finding(Kind::Invalid, "spec.rules", TOO_LARGE.into()));
                continue;
            }
            bytes += size;
            routes.into_iter().for_each(|(host, route)| by_host.entry(host).or_default().push((route, located)));
        }
        let in_order = |(host, routes): (String, Vec<Owned<'_>>)| {
            let mut conflicts = vec![];
            let routes = in_order(&host, routes, &mut conflicts);
            if owned.contains(&host) {
                findings.extend(conflicts);
            }
            let size = json_size(&routes);
            (host, (routes, size))
        };
        Self { routes: by_host.into_iter().map(in_order).collect(), bytes }
    }

    pub(super) fn virtual_hosts(&self, hosts: &BTreeSet<String>) -> Vec<VirtualHost> {
        hosts.iter().filter_map(|host| self.virtual_host(host)).collect()
    }

    /// Says for each server with TLS, which is given by its namespace and its hosts, whether the resource has room for its
    /// copy of their routes.
    pub(super) fn admit_copies<'a>(&self, servers: impl Iterator<Item = (&'a str, &'a BTreeSet<String>)>) -> Vec<bool> {
        let size = |hosts: &BTreeSet<String>| -> usize {
            hosts.iter().filter_map(|host| self.routes.get(host)).map(|(_, size)| size).sum()
        };
        let sizes = servers.map(|(namespace, hosts)| (namespace, size(hosts)));
        fair_share::admit(sizes, MAX_BYTES.saturating_sub(self.bytes))
    }

    fn virtual_host(&self, host: &str) -> Option<VirtualHost> {
        Some(VirtualHost { hosts: vec![host.into()], routes: self.routes.get(host)?.0.clone() })
    }
}

/// Sorts the routes of a host, and drops those whose path an earlier one has.
fn in_order(host: &str, mut routes: Vec<Owned<'_>>, findings: &mut Vec<Finding>) -> Vec<HttpRoute> {
    routes.sort_by_cached_key(|(route, _)| match route.matches.first().and_then(|rule| rule.uri.clone()) {
        Some(StringMatch::Exact(path)) => (0, Reverse(0), path),
        Some(StringMatch::PathPrefix(path)) => (1, Reverse(2 * path.len() + 1), path),
        Some(StringMatch::Prefix(path)) => (1, Reverse(2 * path.len()), path),
        _ => (2, Reverse(0), String::new()),
    });
    routes.dedup_by(|(later, loser), (first, owner)| {
        // Each Ingress may have a default backend for its own hosts.
        if later.matches == first.matches && later.destinations != first.destinations && !later.matches.is_empty() {
            let field = later.origin.rsplit(' ').next().unwrap_or_default();
            let reason = format!("{} has this path of {host} too, and comes first; keep it in one", owner.describe());
            findings.push(loser.finding(Kind::TakesPrecedence, field, reason));
            let field = first.origin.rsplit(' ').next().unwrap_or_default();
            let reason = format!("{} has this path of {host} too, without effect", loser.describe());
            findings.push(owner.finding(Kind::TakesPrecedence, field, reason));
        }
        later.matches == first.matches
    });
    routes.into_iter().map(|(route, _)| route).collect()
}

/// Reports the faults in the paths and backends of one Ingress, whichever resources have its routes.
pub(super) fn report_faults(
    sources: &SharedSources<'_>,
    located: &Located,
    spec: &IngressSpec,
    findings: &mut Vec<Finding>,
) {
    let all = Parts { rules: (0..spec.rules.len()).collect(), default_hosts: vec![] };
    Compiler { sources, located, findings }.routes(spec, &all);
}

/// Compiles the routes of one Ingress.
struct Compiler<'a, 'b> {
    sources: &'a SharedSources<'b>,
    located: &'a Located,
    findings: &'a mut Vec<Finding>,
}

impl Compiler<'_, '_> {
    /// Returns each route with its host.
    fn routes(&mut self, spec: &IngressSpec, parts: &Parts) -> Vec<(String, HttpRoute)> {
        let mut routes = vec![];
        for &index in &parts.rules {
            let Some(rule) = spec.rules.get(index) else { continue };
            let host = host_of(rule);
            for (position, path) in rule.http.paths.iter().enumerate() {
                let field = format!("spec.rules[{index}].http.paths[{position}]");
                let Some(uri) = uri(path) else {
                    let reason = "the path is left out; write Exact, Prefix or ImplementationSpecific";
                    self.findings.push(self.located.finding(Kind::Invalid, format!("{field}.pathType"), reason.into()));
                    continue;
                };
                let route = self.route(&path.backend, &field, &format!("{field}.backend"));
                let matches = vec![HttpMatch { uri: Some(uri), ..HttpMatch::default() }];
                routes.push((host.clone(), HttpRoute { matches, ..route }));
            }
        }
        for (field, backend) in [("spec.defaultBackend", &spec.default_backend), ("spec.backend", &spec.backend)] {
            let Some(route) = backend.as_ref().map(|backend| self.route(backend, field, field)) else { continue };
            routes.extend(parts.default_hosts.iter().map(|host| (host.clone(), route.clone())));
        }
        routes
    }

    /// Returns a route for all requests. If its backend is missing, they fail, and do not fall through to another path.
    fn route(&mut self, backend: &Backend, field: &str, backend_field: &str) -> HttpRoute {
        let (destination, problem) = self.destination(backend);
        let error = problem.as_ref().map(|(_, reason)| DestinationError { status: 503, reason: reason.clone() });
        self.findings.extend(problem.map(|(kind, reason)| self.located.finding(kind, backend_field, reason)));
        HttpRoute {
            name: self.located.qualified_name(),
            origin: format!("{} {field}", self.located.describe()),
            destinations: Vec::from_iter(destination.map(|to| WeightedDestination { error, ..to })),
            ..HttpRoute::default()
        }
    }

    fn destination(&self, backend: &Backend) -> (Option<WeightedDestination>, Option<(Kind, String)>) {
        let named = backend
            .service()
            .and_then(|(name, port)| Some((ServiceName::new(self.located.namespace(), name).ok()?, port)));
        let Some((name, port)) = named else {
            return (None, Some((Kind::Invalid, "only a Service can be a backend; write its name and a port".into())));
        };
        let ports = self.sources.service(&name).map_or(&[][..], |compiled| &compiled.service.ports);
        let (port, missing) = match port {
            TargetPort::Number(number) => (Some(number), None),
            TargetPort::Name(wanted) => match ports.iter().find(|port| port.name == wanted) {
                Some(port) => (Some(port.port), None),
                None => (None, Some((Kind::NoPort, format!("Service {name} has no port with the name {wanted:?}")))),
            },
        };
        let to = WeightedDestination { port, ..WeightedDestination::new(name) };
        let hidden = self.sources.why_hidden(&to.service, self.sources.own_gateways().ingress.namespace);
        let problem = self.sources.check_destination(&to).err().or(missing);
        let problem = problem.or(hidden.map(|reason| (Kind::NoService, reason)));
        (Some(to), problem)
    }
}
