//! Checks the parents of a route that is attached to a Service or a ServiceEntry.

use isthmus_mesh::{model::WeightedDestination, name::ServiceName};

use crate::{
    compile::{
        finding::Kind,
        gateway_api::problem::Problem,
        inputs::{attached::parent_service, located::Located},
        routing::attached_routes::selected_port,
        shared_sources::SharedSources,
    },
    resource::{Body, gateway_api::reference::ParentRef, istio::service_entry::service_of_host},
};

/// Checks that a route takes effect on a Service, or on each host of a ServiceEntry.
pub(crate) fn check_parent(
    sources: &SharedSources<'_>,
    route: &Located,
    parent: &ParentRef,
    field: &str,
) -> Result<(), Problem> {
    let missing = |(kind, message): (Kind, String)| Problem::new(kind, "NoMatchingParent", field, message);
    let ParentRef { kind, name, .. } = parent;
    let services =
        parent_services(sources, parent, route.namespace()).map_err(|text| missing((Kind::NoService, text)))?;
    for service in services {
        let objects = sources.objects_of(&service);
        let port = selected_port(parent, objects);
        let port =
            port.ok_or_else(|| missing((Kind::NoPort, format!("no port of {kind} {name} has this sectionName"))))?;
        let destination = WeightedDestination { port, ..WeightedDestination::new(service) };
        sources.check_destination(&destination).map_err(missing)?;
        let precedes =
            |one: &&Located| matches!(one.object.body, Body::VirtualService(_)) && one.namespace() == route.namespace();
        if let Some(first) = objects.iter().find(precedes) {
            let message = format!("{} routes {name} and comes first; delete it to use this route", first.describe());
            return Err(Problem::new(Kind::TakesPrecedence, "Conflicted", field, message));
        }
    }
    Ok(())
}

fn parent_services(
    sources: &SharedSources<'_>,
    parent: &ParentRef,
    namespace: &str,
) -> Result<Vec<ServiceName>, String> {
    let Some(name) = parent.service_entry(namespace) else {
        let service = parent_service(parent, namespace).map(|service| vec![service]);
        return service.ok_or_else(|| format!("{:?} is not the name of a Service", parent.name));
    };
    let mut services = vec![];
    for entry in sources.objects.service_entries_named(&name) {
        let Body::ServiceEntry(spec) = &entry.object.body else { continue };
        services.extend(spec.hosts.iter().flat_map(|host| service_of_host(host, entry.namespace())));
    }
    if services.is_empty() {
        return Err(format!("there is no ServiceEntry {name}; create it, or correct the name"));
    }
    Ok(services)
}
