//! Resolves the backends of routes.

use isthmus_mesh::{
    model::WeightedDestination,
    name::{HostScope, ServiceName},
};

use super::problem::Problem;
use crate::{compile::inputs::located::Located, resource::gateway_api::reference::Reference};

/// Turns the references of a route into destinations.
pub(crate) trait Backends {
    fn resolve(&self, route: &Located, to: &Reference, field: &str) -> Result<WeightedDestination, Problem>;

    /// Adapts the destinations of a rule if a rollout manages them. The routes of a Service are adapted later, together
    /// with those of VirtualServices.
    fn adapt_managed(&self, _destinations: &mut [WeightedDestination]) {}
}

/// Checks only the form of a reference. The routes of a service are checked after all services are compiled.
pub(crate) struct Unchecked;

impl Backends for Unchecked {
    fn resolve(&self, route: &Located, to: &Reference, field: &str) -> Result<WeightedDestination, Problem> {
        destination(route.namespace(), to, field)
    }
}

pub(crate) fn kind_of(to: &Reference) -> &str {
    to.kind.as_deref().unwrap_or("Service")
}

/// `namespace` is that of the route.
pub(crate) fn destination(namespace: &str, to: &Reference, field: &str) -> Result<WeightedDestination, Problem> {
    let kind = kind_of(to);
    let in_namespace = ServiceName::new(to.namespace.as_deref().unwrap_or(namespace), &to.name);
    let (service, scope) = match (to.group.as_str(), kind) {
        ("", "Service") => (in_namespace, None),
        ("multicluster.x-k8s.io", "ServiceImport") => (in_namespace, Some(HostScope::ClusterSet)),
        ("networking.istio.io", "Hostname") => (ServiceName::of_host(&to.name), None),
        (group, _) => {
            let message = format!("{kind} of the group {group:?} is not a backend; name a Service or ServiceImport");
            return Err(Problem::invalid("InvalidKind", field, message));
        }
    };
    let not_found = |message: String| Problem::invalid("BackendNotFound", field, message);
    let service = service.map_err(|error| not_found(error.to_string()))?;
    let port = to.port.ok_or_else(|| not_found(format!("it has no port; add one of {service}")))?;
    Ok(WeightedDestination { port: Some(port), scope, ..WeightedDestination::new(service) })
}
