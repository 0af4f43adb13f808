//! Converts a VirtualService to the routes that one gateway, or the sidecars, apply.

mod actions;
pub(crate) mod delegate;
pub(crate) mod matching;

use isthmus_mesh::{
    model::{HttpRoute, Mirror, StreamRoute, WeightedDestination, is_default},
    name::{HostScope, ServiceName},
    request::headers,
};

use super::route_list::Routes;
use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::{
            delegations::MAX_DELEGATED_BYTES,
            hosts::{self, resolve_host},
            local_objects::LocalObjects,
            located::Located,
            location::Location,
        },
    },
    resource::{
        Body,
        istio::{self, MESH, VirtualServiceSpec},
    },
};

/// Converts one rule.
struct Converter<'a> {
    /// The object that has the rule: the VirtualService or its delegate.
    located: &'a Located,
    /// The path of the rule.
    field: String,
    /// The VirtualService that has the hosts.
    root: &'a VirtualServiceSpec,
    gateway: &'a str,
    findings: &'a mut Vec<Finding>,
}

/// Returns the routes of a VirtualService for a gateway (`namespace/name` or [`MESH`]) that it is bound to.
pub(crate) fn routes(located: &Located, objects: &LocalObjects, gateway: &str, findings: &mut Vec<Finding>) -> Routes {
    let mut routes = Routes::default();
    let Body::VirtualService(root) = &located.object.body else { return routes };
    for (index, rule) in root.http.iter().enumerate() {
        let mut converter = Converter { located, field: format!("spec.http[{index}]"), root, gateway, findings };
        routes.delegates |= rule.delegate.is_some();
        match &rule.delegate {
            Some(_) if objects.oversized_delegations().contains(&(located.qualified_name(), index)) => {
                let reason = format!(
                    "with it, delegates would add more than {} MiB to the routes of this namespace, so the rule is left \
                     out; use fewer hosts or matches here, or a smaller delegate",
                    MAX_DELEGATED_BYTES >> 20
                );
                converter.report(Kind::Invalid, "delegate", reason);
            }
            Some(delegate) => routes.http.extend(converter.delegated_routes(rule, delegate, objects)),
            None => routes.http.extend(converter.http_route(index, rule)),
        }
    }
    for (name, rules) in [("tls", &root.tls), ("tcp", &root.tcp)] {
        for (index, rule) in rules.iter().enumerate() {
            let mut converter = Converter { located, field: format!("spec.{name}[{index}]"), root, gateway, findings };
            routes.streams.extend(converter.stream_route(rule));
        }
    }
    routes
}

impl Converter<'_> {
    fn report(&mut self, kind: Kind, field: &str, reason: impl Into<String>) {
        self.findings.push(self.located.finding(kind, format!("{}.{field}", self.field), reason.into()));
    }

    fn origin(&self) -> String {
        format!("{} {}", self.located.describe(), self.field)
    }

    fn location(&self) -> Location {
        Location::new(self.located, &self.field)
    }

    /// Returns true if a condition with these `gateways` can match here.
    fn applies(&self, gateways: &[String]) -> bool {
        let is_this = |name: &String| istio::gateway_name(name, self.located.namespace()) == self.gateway;
        gateways.is_empty() || gateways.iter().any(is_this)
    }

    fn delegated_routes(
        &mut self,
        rule: &istio::HttpRoute,
        to: &istio::Delegate,
        objects: &LocalObjects,
    ) -> Vec<(HttpRoute, Location)> {
        let namespace = self.located.namespace();
        let name = to.full_name(namespace);
        let found = objects.delegates().get(&name).filter(|one| hosts::is_exported(&one.object, Some(namespace)));
        let Some((located, Body::VirtualService(spec))) = found.map(|located| (located, &located.object.body)) else {
            let reason =
                format!("no VirtualService {name} without hosts is exported to {namespace}; the rule is left out");
            self.report(Kind::NoDelegate, "delegate", reason);
            return vec![];
        };
        let (mut routes, origin, root, gateway) = (vec![], self.origin(), self.root, self.gateway);
        let rule = delegate::with_full_names(rule, namespace);
        for (index, leaf) in spec.http.iter().enumerate() {
            let field = format!("spec.http[{index}]");
            let mut converter = Converter { located, field, root, gateway, findings: self.findings };
            match delegate::merge(&rule, delegate::with_full_names(leaf, located.namespace())) {
                Some(merged) => routes.extend(converter.http_route(index, &merged)),
                None => {
                    let reason = format!("it matches requests that {origin} does not delegate; the rule is left out");
                    converter.advise("match", reason);
                }
            }
        }
        routes
    }

    fn http_route(&mut self, index: usize, rule: &istio::HttpRoute) -> Option<(HttpRoute, Location)> {
        if rule.route.is_empty() && rule.redirect.is_none() && rule.direct_response.is_none() {
            self.report(Kind::Invalid, "route", "a route needs a destination; the rule is left out");
            return None;
        }
        self.report_ineffective_fields(rule);
        let applying = rule.matches.iter().filter(|one| self.applies(&one.gateways) && self.claim_fault(one).is_none());
        let matches: Vec<_> = applying.map(matching::http).collect();
        if matches.is_empty() && !rule.matches.is_empty() {
            return None;
        }
        let actions = actions::convert(rule, self.mirrors(rule));
        let route = HttpRoute {
            name: if rule.name.is_empty() { index.to_string() } else { rule.name.clone() },
            matches,
            destinations: self.destinations(&rule.route),
            timeout: rule.timeout,
            retries: rule.retries.as_ref().map(actions::retries).unwrap_or_default(),
            actions: (!is_default(&actions)).then(|| Box::new(actions)),
            origin: self.origin(),
        };
        self.report_impossible_headers(&route);
        Some((route, self.location()))
    }

    fn report_impossible_headers(&mut self, route: &HttpRoute) {
        let of_route = route.actions.iter().map(|actions| ("headers", &actions.headers));
        let of_destinations = route.destinations.iter().filter_map(|to| Some(("route", to.headers.as_deref()?)));
        for (field, changes) in of_route.chain(of_destinations) {
            for operations in [&changes.request, &changes.response] {
                let values = operations.set.iter().chain(&operations.add).map(|(name, value)| (name, value.as_str()));
                let all = values.chain(operations.remove.iter().map(|name| (name, "")));
                let reasons = all.filter_map(|(name, value)| headers::check(name, value).err());
                reasons.for_each(|reason| self.report(Kind::Invalid, field, reason));
            }
        }
    }

    /// Says why a condition on a token cannot be checked here.
    fn claim_fault(&self, condition: &istio::HttpMatch) -> Option<&'static str> {
        let mut names = condition.headers.keys().chain(condition.without_headers.keys());
        if names.any(|name| name.starts_with('@') && istio::claim_path(name).is_none()) {
            return Some(
                "this condition never matches; write a claim as @request.auth.claims[a][b] or @request.auth.claims.a.b",
            );
        }
        let reason =
            "only gateways route by claims, so this condition never matches at sidecars; name a gateway under gateways";
        (self.gateway == MESH && matching::claims(condition).next().is_some()).then_some(reason)
    }

    /// Reports a field that has no effect in Istio either.
    fn advise(&mut self, field: &str, reason: impl Into<String>) {
        let field = format!("{}.{field}", self.field);
        self.findings.push(self.located.finding(Kind::Invalid, field, reason.into()).advice());
    }

    fn report_ineffective_fields(&mut self, rule: &istio::HttpRoute) {
        for (index, condition) in rule.matches.iter().enumerate() {
            if condition.stat_prefix.is_some() {
                let reason = "Envoy's statistics by route are not supported, and routing is the same without them; give the \
                              rule a name for the access log";
                self.report(Kind::Unsupported, &format!("match[{index}].statPrefix"), reason);
            }
            if let Some(reason) = self.claim_fault(condition).filter(|_| self.applies(&condition.gateways)) {
                self.report(Kind::Unsupported, &format!("match[{index}]"), reason);
            }
        }
        let Some(istio::Fault { delay, abort }) = &rule.fault else { return };
        if delay.as_ref().is_some_and(|delay| delay.fixed_delay.is_none()) {
            self.advise("fault.delay", "without fixedDelay it delays no request; add one");
        }
        if abort.as_ref().is_some_and(|abort| abort.http_status.is_none() && abort.grpc_status.is_none()) {
            self.advise("fault.abort", "without httpStatus or grpcStatus it aborts no request; add one");
        }
        let reason = "without a percentage it applies to no request; add percentage: {value: 100} for all";
        if delay.as_ref().is_some_and(|delay| delay.percentage.is_none() && delay.percent.is_none()) {
            self.advise("fault.delay", reason);
        }
        if abort.as_ref().is_some_and(|abort| abort.percentage.is_none()) {
            self.advise("fault.abort", reason);
        }
    }

    fn stream_route(&mut self, rule: &istio::StreamRoute) -> Option<(StreamRoute, Location)> {
        for (index, _) in rule.matches.iter().enumerate().filter(|(_, one)| one.source_subnet.is_some()) {
            let reason = "as in Istio, the rule matches clients at all addresses; use sourceLabels or sourceNamespace";
            self.report(Kind::Unsupported, &format!("match[{index}].sourceSubnet"), reason);
        }
        let matches: Vec<_> =
            rule.matches.iter().filter(|one| self.applies(&one.gateways)).map(matching::stream).collect();
        if matches.is_empty() && !rule.matches.is_empty() {
            return None;
        }
        Some((
            StreamRoute { matches, destinations: self.destinations(&rule.route), origin: self.origin() },
            self.location(),
        ))
    }

    fn mirrors(&mut self, rule: &istio::HttpRoute) -> Vec<Mirror> {
        let single = rule.mirror.iter().map(|to| (to, actions::percent(rule.mirror_percentage, rule.mirror_percent)));
        let all =
            single.chain(rule.mirrors.iter().map(|one| (&one.destination, actions::percent(one.percentage, None))));
        all.filter_map(|(to, percent)| {
            Some(Mirror { destination: self.destination(to)?, percent: percent.unwrap_or(100.0), shadow_suffix: true })
        })
        .collect()
    }

    fn destinations(&mut self, route: &[istio::RouteDestination]) -> Vec<WeightedDestination> {
        let weighted = |to: &istio::RouteDestination| {
            let weight = to.weight.unwrap_or_default().max(u32::from(route.len() == 1));
            let headers = to.headers.as_ref().map(|headers| Box::new(actions::headers(headers)));
            Some(WeightedDestination { weight, headers, ..self.destination(&to.destination)? })
        };
        route.iter().filter_map(weighted).collect()
    }

    fn destination(&mut self, to: &istio::Destination) -> Option<WeightedDestination> {
        let service = resolve_host(&to.host, self.located.namespace());
        let service = service.map_err(|reason| self.report(Kind::Invalid, "route", reason)).ok()?;
        let (subset, port) = (to.subset.clone().filter(|name| !name.is_empty()), to.port.map(|port| port.number));
        Some(WeightedDestination { subset, port, scope: self.scope(&to.host), ..WeightedDestination::new(service) })
    }

    /// Returns the scope of a destination's name. A VirtualService applies to both names of a service, so one that only
    /// repeats its host as the destination leaves the scope to the name that the client called.
    fn scope(&self, host: &str) -> Option<HostScope> {
        let (service, scope) = ServiceName::from_host(host)?;
        let hosts = self.root.hosts.iter().filter_map(|host| ServiceName::from_host(host));
        let is_repeated = hosts.filter(|(name, _)| *name == service).map(|(_, scope)| scope).eq([scope]);
        (self.gateway != MESH || !is_repeated).then_some(scope)
    }
}
