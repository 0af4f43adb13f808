//! Routes that are attached to a Service (GEP-1294) or, as in Istio, to the hosts of a ServiceEntry. They apply at the
//! sidecars of its clients, to the ports that they name. Requests to such a port that no rule matches get 404; other ports
//! are not affected.

use std::collections::BTreeSet;

use isthmus_mesh::{
    model::{Actions, DirectResponse, HttpMatch, HttpRoute, StreamMatch, StreamRoute, WeightedDestination},
    name::ServiceName,
};

use super::route_list::Routes;
use crate::{
    compile::{
        gateway_api::{
            backend::Unchecked,
            catalog::{precedence, service_ports},
            route::{RankedRule, Source, by_rank},
        },
        inputs::{attached::parent_service, located::Located},
    },
    resource::{Body, gateway_api::reference::ParentRef, istio::service_entry::ServiceEntrySpec},
};

/// Ports of a service; `None` stands for all.
type Ports = BTreeSet<Option<u16>>;

/// Merges the routes among `objects`. `of_service` are all objects for the service.
pub(crate) fn mesh_routes(service: &ServiceName, objects: &[&Located], of_service: &[Located]) -> Option<Routes> {
    let mut sources: Vec<_> = objects.iter().copied().filter_map(Source::new).collect();
    sources.sort_by_cached_key(|source| (source.kind, precedence(source.located)));
    let (mut rules, mut streams) = (vec![], vec![]);
    for source in sources {
        let namespace = source.located.namespace();
        let has_entry = |name: String| entries(of_service).any(|(entry, _)| entry.qualified_name() == name);
        let parents = source.spec.parent_refs.iter().filter(|parent| {
            parent_service(parent, namespace).as_ref() == Some(service)
                || parent.service_entry(namespace).is_some_and(has_entry)
        });
        let route = source.translate(&Unchecked);
        for port in parents.filter_map(|parent| selected_port(parent, of_service)).collect::<Ports>() {
            rules.extend(route.http.iter().cloned().map(|rule| on_port(rule, port)));
            let sni_hosts = source.spec.hostnames.iter().map(|host| host.as_str().into()).collect();
            let matches = vec![StreamMatch { sni_hosts, port, ..StreamMatch::default() }];
            streams.extend(route.stream.clone().map(|(stream, at)| (StreamRoute { matches, ..stream }, at)));
        }
    }
    let mut http: Vec<_> = by_rank(rules).map(|rule| (rule.route, rule.location)).collect();
    let ports: Ports = http.iter().flat_map(|(route, _)| &route.matches).map(|condition| condition.port).collect();
    if let Some((_, at)) = http.first().filter(|_| !ports.contains(&None)).cloned() {
        http.extend(remaining_requests(service, ports).map(|route| (route, at.clone())));
    }
    (!http.is_empty() || !streams.is_empty()).then(|| Routes {
        http,
        streams,
        is_gateway_api: true,
        ..Routes::default()
    })
}

fn on_port(mut rule: RankedRule, port: Option<u16>) -> RankedRule {
    rule.route.matches.iter_mut().for_each(|condition| condition.port = port);
    rule
}

/// Returns the routes for requests that no rule matches: on the `routed` ports, and on all others.
fn remaining_requests(service: &ServiceName, routed: Ports) -> [HttpRoute; 2] {
    let matches = routed.into_iter().map(|port| HttpMatch { port, ..HttpMatch::default() }).collect();
    let not_found =
        Actions { direct_response: Some(DirectResponse { status: 404, body: vec![] }), ..Actions::default() };
    let destinations = vec![WeightedDestination::new(service.clone())];
    [
        HttpRoute { name: "unmatched".into(), matches, actions: Some(not_found.into()), ..HttpRoute::default() },
        HttpRoute { name: "default".into(), destinations, ..HttpRoute::default() },
    ]
}

fn entries(objects: &[Located]) -> impl Iterator<Item = (&Located, &ServiceEntrySpec)> {
    objects.iter().filter_map(|located| match &located.object.body {
        Body::ServiceEntry(spec) => Some((located, &**spec)),
        _ => None,
    })
}

/// Returns the item of [`Ports`] that a parent selects; `None` if the service has no port of its `sectionName`.
pub(crate) fn selected_port(parent: &ParentRef, of_service: &[Located]) -> Option<Option<u16>> {
    if parent.section_name.is_none() {
        return Some(parent.port);
    }
    let of_entries = entries(of_service).flat_map(|(_, spec)| &spec.ports).map(|port| (&port.name, port.number));
    let mut ports = service_ports(of_service).map(|port| (&port.name, port.port)).chain(of_entries);
    ports.find(|(name, port)| parent.selects(name, *port)).map(|(_, port)| Some(port))
}
