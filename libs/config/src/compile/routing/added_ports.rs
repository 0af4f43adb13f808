//! The ports that a ServiceEntry or a route adds to the name of a Service, as Istio's tasks for TLS origination do. They
//! exist only for the callers whom the object may route, and never lead to other endpoints than those of the Service.

use std::collections::BTreeMap;

use isthmus_mesh::{
    model::AddedPort,
    statement::{Port, Protocol},
};

use super::route_list::Routes;
use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::{
            located::Located,
            protocol::{is_grpc_web_entry, protocol_of_entry},
        },
    },
    resource::{Body, istio::service_entry::ServiceEntrySpec},
};

/// The only port at which Istio's sidecars have routes for a host that lacks it.
const HTTP_PORT: u16 = 80;

/// Returns the port at which sidecars route HTTP for a host that lacks it.
pub(crate) fn http_port() -> Port {
    Port { name: "http".into(), port: HTTP_PORT, protocol: Protocol::Http }
}

fn has(ports: &[Port], number: u16) -> bool {
    ports.iter().any(|port| port.port == number)
}

/// Returns what an entry adds to a Service with the ports `own`, each with its index in the entry.
pub(crate) fn of_entry(spec: &ServiceEntrySpec, own: &[Port]) -> impl Iterator<Item = (usize, AddedPort)> {
    let may_add = !own.is_empty() && spec.endpoints.is_empty() && spec.workload_selector.is_none();
    let new = spec.ports.iter().enumerate().filter(move |(_, port)| may_add && !has(own, port.number));
    new.filter_map(|(index, written)| {
        let port = Port { name: written.name.clone(), port: written.number, protocol: protocol_of_entry(written)? };
        let target = if written.target_port == 0 { written.number } else { written.target_port };
        Some((index, AddedPort { port, target, grpc_web: is_grpc_web_entry(written) }))
    })
}

/// Returns the ports for some callers. `objects` are those that apply to them, in the order of precedence.
pub(crate) fn resolve<'a>(
    own: &[Port],
    objects: impl Iterator<Item = &'a Located>,
    routes: &Routes,
    findings: &mut Vec<Finding>,
) -> Vec<AddedPort> {
    let mut ports = BTreeMap::new();
    for located in objects {
        let Body::ServiceEntry(spec) = &located.object.body else { continue };
        for (index, added) in of_entry(spec, own) {
            if !has(own, added.target) && routes.locations().next().is_none() {
                let reason = format!(
                    "the Service of this name has no port {}, so these requests fail; write one of its ports here",
                    added.target
                );
                findings.push(located.finding(Kind::NoPort, format!("spec.ports[{index}].targetPort"), reason));
            }
            ports.entry(added.port.port).or_insert(added);
        }
    }
    if let Some(added) = of_routes(own, routes) {
        ports.entry(HTTP_PORT).or_insert(added);
    }
    ports.into_values().collect()
}

/// Returns the HTTP port if a rule of a VirtualService matches it and the Service lacks it.
fn of_routes(own: &[Port], routes: &Routes) -> Option<AddedPort> {
    let mut matches = routes.http.iter().flat_map(|(route, _)| &route.matches);
    let is_wanted = !routes.is_gateway_api && !has(own, HTTP_PORT) && matches.any(|rule| rule.port == Some(HTTP_PORT));
    let target = match own {
        [] => return None,
        [only] => only.port,
        _ => HTTP_PORT,
    };
    is_wanted.then(|| AddedPort { port: http_port(), target, grpc_web: false })
}
