//! Finds destinations of an ingress that need a port and name none. Their requests would go to the port of the Gateway.

use isthmus_mesh::{
    model::{WeightedDestination, ingress::ServerRoutes},
    request::route::destination_port,
};

use crate::compile::{Compiled, whole_gateways};

/// Returns the origin of each such route, and the reason.
pub(super) fn find(compiled: &Compiled) -> Vec<(String, String)> {
    let servers = whole_gateways(&compiled.resources).into_iter().flat_map(|gateway| gateway.servers);
    let mut found = vec![];
    for server in servers.filter(|server| !server.https_redirect) {
        let ServerRoutes::Http(hosts) = &server.routes else { continue };
        let reason = |to: &WeightedDestination| {
            let service = compiled.service_for("", &to.service).filter(|_| to.port.is_none() && to.error.is_none())?;
            Some(format!("{}; set destination.port.number", destination_port(to, &service, server.port).err()?))
        };
        for route in hosts.iter().flat_map(|host| &host.routes) {
            if route.matches.is_empty() || route.matches.iter().any(|one| one.port.is_none_or(|own| own == server.port))
            {
                found.extend(route.destinations.iter().filter_map(reason).map(|reason| (route.origin.clone(), reason)));
            }
        }
    }
    found
}
