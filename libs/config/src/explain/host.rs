//! From the name that an application calls to the service that its sidecar knows by that name.

use isthmus_mesh::{
    mcs::PodName,
    model::{
        HostPolicies, port_protocol,
        security::{Security, Target, Targeted},
    },
    name::{HostScope, ServiceName},
};

use super::view::{KnownService, ProxyView};
use crate::resource::kubernetes::EXPORT_TO_ANNOTATION;

/// The service of a name.
pub(crate) struct Host {
    pub(crate) known: KnownService,
    pub(crate) scope: HostScope,
    /// True if DNS answers with the pods of a headless import.
    pub(crate) resolves_to_pods: bool,
    /// The pod, if the name is that of one pod.
    pub(crate) pod: Option<PodName>,
}

/// Why a name and a port lead to no service.
pub(crate) struct Miss {
    pub(crate) cause: Cause,
    /// The object that hides the service.
    pub(crate) origin: String,
    pub(crate) reason: String,
    /// True if the proxy treats the call as one to a host outside the mesh.
    pub(crate) leaves_mesh: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    Unknown,
    ExportTo,
    Sidecar,
    Port,
}

pub(crate) fn look_up(view: &ProxyView, name: &str, port: u16, is_http: bool) -> Result<Host, Miss> {
    let outside = |cause, origin, reason| Miss { cause, origin, reason, leaves_mesh: true };
    let (pod, of_pod) = resolve_pod(view, name).unzip();
    let of_pod = of_pod.map(|known| (known, Some(HostScope::ClusterSet)));
    let Some((known, scope)) = of_pod.or_else(|| resolve(view, name, port, is_http)) else {
        return Err(outside(Cause::Unknown, String::new(), format!("no Service or ServiceEntry has {name}:{port}")));
    };
    let scope = scope.unwrap_or_else(|| known.nearest_scope(&view.proxy));
    let host = format!("{}:{port}", known.host(scope));
    if let Some(hidden) = view.first_hidden(&known) {
        let reason =
            format!("its annotation {EXPORT_TO_ANNOTATION} or its default hides {host} from {}", view.proxy.namespace);
        return Err(outside(Cause::ExportTo, format!("Service {hidden}"), reason));
    }
    if !view.imports(&known, Some(port)) {
        let reason = format!("{host} is not among its egress hosts");
        return Err(outside(Cause::Sidecar, view.scope.origin.clone(), reason));
    }
    // The ClusterSet IP that clients may have learned earlier still leads to the service as a whole.
    // So does the name of a service with routes, which calls to the addresses of its pods would pass by.
    let has_routes = !known.service.routes.is_empty() || !known.service.stream_routes.is_empty();
    let resolves_to_pods = known.import.as_ref().is_some_and(|import| import.headless)
        && (pod.is_some() || ServiceName::from_clusterset_host(name).is_some() && !has_routes);
    if let Some(reason) = known.service.missing_port(port).filter(|_| !resolves_to_pods) {
        return Err(Miss { leaves_mesh: known.definition.is_some(), ..outside(Cause::Port, String::new(), reason) });
    }
    Ok(Host { known, scope, resolves_to_pods, pod })
}

/// Returns the policies that a ServiceEntry has at its waypoint, as if they selected the caller's workload.
pub(crate) fn security(view: &ProxyView, policies: &HostPolicies) -> Security {
    let targets = || vec![Target::default()];
    let authorization = policies.authorization.iter().map(|one| Targeted { targets: targets(), policy: one.clone() });
    Security {
        settings: Some(view.own_policies().settings().clone()),
        authorization: authorization.collect(),
        jwt: vec![Targeted { targets: targets(), policy: policies.jwt.clone() }],
        ..Security::default()
    }
}

/// Returns the service of a call. A host that only routes make known does not exist for calls that they do not apply to.
fn resolve(view: &ProxyView, name: &str, port: u16, is_http: bool) -> Option<(KnownService, Option<HostScope>)> {
    let (known, scope) = view.resolve(name, port)?;
    let has_port = port_protocol(&known.service, port).is_some();
    if known.has_only_routes() && !(is_http && has_port && view.has_routes(&known, port)) {
        return Some((view.entry_by_name(name, port)?, None));
    }
    Some((known, scope))
}

/// Returns the pod and the headless import of a call to the name of a pod.
fn resolve_pod(view: &ProxyView, name: &str) -> Option<(PodName, KnownService)> {
    let (pod, name) = PodName::from_host(name)?;
    let known = view.service(&name).filter(|known| known.import.as_ref().is_some_and(|import| import.headless))?;
    Some((pod, known))
}
