//! Resolves the backends of routes.

use isthmus_core::{
    model::WeightedDestination,
    name::{HostScope, ServiceName},
};

use super::{backend_tls, catalog::Catalog, problem::Problem};
use crate::{
    compile::{finding::Kind, inputs::located::Located, shared_sources::SharedSources},
    resource::gateway_api::reference::Reference,
};

/// What is checked besides the form of a reference.
#[derive(Clone, Copy)]
pub(crate) enum Backends<'a> {
    /// Nothing. The routes of a service are checked after all services are compiled.
    Unchecked,
    /// That it exists. A client in the mesh may call any namespace itself, so it needs no grant.
    OfMesh(&'a SharedSources<'a>),
    /// That it is granted and exists.
    OfGateway(&'a SharedSources<'a>, &'a Catalog<'a>),
}

impl Backends<'_> {
    pub(crate) fn resolve(self, route: &Located, to: &Reference, field: &str) -> Result<WeightedDestination, Problem> {
        let kind = to.kind.as_deref().unwrap_or("Service");
        let mut destination = destination(route, to, kind, field)?;
        match self {
            Self::Unchecked => {}
            Self::OfMesh(sources) => check_exists(sources, &destination, field)?,
            Self::OfGateway(sources, catalog) => {
                catalog.permit(route, to, kind, field)?;
                check_exists(sources, &destination, field)?;
                let objects = sources.objects_of(&destination.service);
                // A host must not be a way to a Service without a grant.
                if kind == "Hostname"
                    && sources
                        .service(&destination.service)
                        .is_some_and(|to| to.draft.as_ref().is_none_or(|draft| draft.host.definitions.is_empty()))
                {
                    let message =
                        format!("no ServiceEntry has the host {}; create one, or use the kind Service", to.name);
                    return Err(Problem::new(Kind::NoService, "BackendNotFound", field, message));
                }
                destination.subset = backend_tls::subset(objects);
            }
        }
        Ok(destination)
    }
}

fn destination(route: &Located, to: &Reference, kind: &str, field: &str) -> Result<WeightedDestination, Problem> {
    let in_namespace = ServiceName::new(to.namespace.as_deref().unwrap_or(route.namespace()), &to.name);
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

fn check_exists(sources: &SharedSources<'_>, to: &WeightedDestination, field: &str) -> Result<(), Problem> {
    let problem = |(kind, message): (Kind, String)| Problem::new(kind, "BackendNotFound", field, message);
    sources.check_destination(to).map_err(problem)
}
