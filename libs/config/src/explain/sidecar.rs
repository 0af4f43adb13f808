//! From the name that an application calls to the routes of its sidecar.

use isthmus_mesh::{
    mcs::PodName,
    model::{
        HostPolicies, port_protocol,
        security::{Applied, Security, Target, Targeted},
    },
    name::{HostScope, ServiceName},
    request::{authorization, route::RouteTable},
    statement::Protocol,
};

use super::{
    access::{Arrival, Check},
    call::Call,
    explanation::Explainer,
    headless,
    view::{KnownService, ProxyView},
};
use crate::resource::kubernetes::EXPORT_TO_ANNOTATION;

pub(super) fn explain(explainer: &mut Explainer<'_>) {
    let (view, call) = (explainer.view, explainer.call);
    let (pod, of_pod) = resolve_pod(view, call).unzip();
    let of_pod = of_pod.map(|known| (known, Some(HostScope::ClusterSet)));
    let Some((known, scope)) = of_pod.or_else(|| resolve(view, call)) else {
        return outside(explainer, "", format!("no Service or ServiceEntry has {}:{}", call.host, call.port));
    };
    let mut scope = scope.unwrap_or_else(|| known.nearest_scope(&view.proxy));
    let host = format!("{}:{}", known.host(scope), call.port);
    if let Some(hidden) = view.first_hidden(&known) {
        let reason =
            format!("its annotation {EXPORT_TO_ANNOTATION} or its default hides {host} from {}", view.proxy.namespace);
        return outside(explainer, &format!("Service {hidden}"), reason);
    }
    if !view.imports(&known, Some(call.port)) {
        return outside(explainer, &view.scope.origin, format!("{host} is not among its egress hosts"));
    }
    // The ClusterSet IP that clients may have learned earlier still leads to the service as a whole.
    // So does the name of a service with routes, which calls to the addresses of its pods would pass by.
    let has_routes = !known.service.routes.is_empty() || !known.service.stream_routes.is_empty();
    let resolves_to_pods = pod.is_some() || ServiceName::from_clusterset_host(&call.host).is_some() && !has_routes;
    if let Some(import) = known.import.as_ref().filter(|import| import.headless && resolves_to_pods) {
        return headless::explain(explainer, &known, import, pod.as_ref());
    }
    if let Some(reason) = known.service.missing_port(call.port) {
        return if known.definition.is_some() { outside(explainer, "", reason) } else { explainer.fail("", reason) };
    }
    explainer.step("host", &origin(&known), host);
    let known = view.routing_service(known, call.port);
    if known.service.global {
        scope = HostScope::ClusterSet;
    }
    (explainer.scope, explainer.called) = (scope, Some(known.host(HostScope::Cluster)));
    let is_opaque = matches!(port_protocol(&known.service, call.port), Some(Protocol::Tcp | Protocol::Tls));
    if !passes_waypoint(explainer, &known, !is_opaque && call.scheme == "http") {
        return;
    }
    if is_opaque || call.scheme != "http" {
        if !explainer.try_streams(&known.service.stream_routes, call.port) {
            explainer.default_route(&known, "the connection is not read as HTTP, and no tcp or tls rule matches");
        }
        return;
    }
    let table = RouteTable::new(known.service.routes.clone());
    match explainer.try_routes(&table, call.port) {
        true => {}
        false if table.applies_to(call.port, view.source()) => explainer.fail("", "404: no rule matches".into()),
        false if !explainer.passes_filters(call.head(call.port, view.source()), "default", "") => {}
        false => explainer.default_route(&known, "there is no rule for this caller and port"),
    }
}

/// Applies the policies that a ServiceEntry has at its waypoint. Returns false if they deny the call.
fn passes_waypoint(explainer: &mut Explainer<'_>, known: &KnownService, is_http: bool) -> bool {
    let view = explainer.view;
    let port = explainer.call.port;
    let identity = view.identity();
    let address = view.proxy.address;
    let connection = authorization::Call {
        peer: identity.as_ref(),
        source_ip: address,
        remote_ip: address,
        port,
        ..Default::default()
    };
    for own in known.definition.iter().flat_map(|definition| HostPolicies::at(&definition.policies, port)) {
        let targets = || vec![Target::default()];
        let security = Security {
            settings: Some(view.own_policies().settings().clone()),
            authorization: own
                .authorization
                .iter()
                .map(|one| Targeted { targets: targets(), policy: one.clone() })
                .collect(),
            jwt: vec![Targeted { targets: targets(), policy: own.jwt.clone() }],
            ..Security::default()
        };
        let applied = Applied::new([&security], &view.proxy.namespace, &view.proxy.labels);
        let mut check = Check::default();
        check.access.workloads.push("the caller's proxy".into());
        check.step("stage", String::new(), "the policies for the waypoint of the ServiceEntry".into());
        Arrival { view, applied: &applied, connection, is_http }.check(&mut explainer.call.clone(), &mut check);
        let is_allowed = check.access.allowed;
        explainer.explanation.add_check(check);
        if !is_allowed {
            return false;
        }
    }
    true
}

/// Returns the service of a call. A host that only routes make known does not exist for calls that they do not apply to.
fn resolve(view: &ProxyView, call: &Call) -> Option<(KnownService, Option<HostScope>)> {
    let (known, scope) = view.resolve(&call.host, call.port)?;
    let has_port = port_protocol(&known.service, call.port).is_some();
    if known.has_only_routes() && !(call.scheme == "http" && has_port && view.has_routes(&known, call.port)) {
        return Some((view.entry_by_name(&call.host, call.port)?, None));
    }
    Some((known, scope))
}

/// Returns the pod and the headless import of a call to the name of a pod.
fn resolve_pod(view: &ProxyView, call: &Call) -> Option<(PodName, KnownService)> {
    let (pod, name) = PodName::from_host(&call.host)?;
    let known = view.service(&name).filter(|known| known.import.as_ref().is_some_and(|import| import.headless))?;
    Some((pod, known))
}

fn origin(known: &KnownService) -> String {
    match known.definition.as_ref().filter(|definition| definition.alias_of.is_none()) {
        Some(definition) if definition.routes_only => format!("VirtualService in {}", definition.namespace),
        Some(definition) => format!("ServiceEntry in {}", definition.namespace),
        None => format!("Service {}", known.service.name),
    }
}

fn outside(explainer: &mut Explainer<'_>, origin: &str, reason: String) {
    explainer.step("host", origin, reason);
    let scope = &explainer.view.scope;
    if scope.registry_only {
        explainer.fail(&scope.origin, "it is refused, because outboundTrafficPolicy is REGISTRY_ONLY".into());
    } else {
        explainer.step("passthrough", &scope.origin, "it leaves the mesh as it is, if its name resolves".into());
    }
}
