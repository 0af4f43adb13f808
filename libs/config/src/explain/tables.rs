//! The rows of `isthmus proxy-config`. Each has `host`, and `port` unless it is for all ports.

use isthmus_mesh::{
    model::{HttpRoute, StreamRoute, WeightedDestination, ingress::ServerRoutes},
    service_address,
};
use serde_json::{Value, json};

use super::{
    describe,
    view::{KnownService, ProxyView},
};

/// Returns the services that the proxy may call, each with its host name.
fn services(view: &ProxyView) -> impl Iterator<Item = (String, KnownService)> {
    view.services()
        .filter(|known| view.imports(known, None))
        .map(|known| (known.host(known.nearest_scope(&view.proxy)), known))
}

/// The same for the application of a sidecar. An ingress has none.
fn of_application(view: &ProxyView) -> impl Iterator<Item = (String, KnownService)> {
    services(view).filter(|_| view.proxy.ingress_ports.is_none())
}

/// Returns the routes of each host, in the order of their objects.
#[must_use]
pub fn routes(view: &ProxyView) -> Vec<Value> {
    let mut rows = vec![];
    for server in view.gateways().flat_map(|gateway| &gateway.servers) {
        let port = Some(server.port);
        match &server.routes {
            ServerRoutes::Stream(all) => {
                rows.extend(all.iter().map(|one| stream_row(&server.hosts.join(","), port, one)))
            }
            ServerRoutes::Http(hosts) => {
                for host in hosts {
                    rows.extend(host.routes.iter().map(|route| http_row(&host.hosts.join(","), port, route)));
                }
            }
        }
    }
    for (host, KnownService { mut service, .. }) in of_application(view) {
        if service.routes.is_empty() && service.stream_routes.is_empty() {
            let destinations = vec![WeightedDestination::new(service.name)];
            service.routes.push(HttpRoute { name: "default".into(), destinations, ..HttpRoute::default() });
        }
        rows.extend(service.routes.iter().map(|route| http_row(&host, None, route)));
        rows.extend(service.stream_routes.iter().map(|route| stream_row(&host, None, route)));
    }
    rows
}

fn http_row(host: &str, port: Option<u16>, route: &HttpRoute) -> Value {
    let action = match route.actions.as_ref().map(|actions| (&actions.redirect, &actions.direct_response)) {
        Some((Some(redirect), _)) => format!("redirect {}", redirect.status),
        Some((_, Some(response))) => format!("response {}", response.status),
        _ => describe::destinations(&route.destinations),
    };
    let condition = describe::any_of(&route.matches, describe::http_match);
    json!({ "host": host, "port": port, "match": condition, "action": action, "origin": route.origin, "route": route })
}

fn stream_row(host: &str, port: Option<u16>, route: &StreamRoute) -> Value {
    let condition = format!("connections: {}", describe::any_of(&route.matches, describe::stream_match));
    let action = describe::destinations(&route.destinations);
    json!({ "host": host, "port": port, "match": condition, "action": action, "origin": route.origin, "route": route })
}

/// Returns what Envoy calls clusters: each port of each service and subset, with its traffic policy.
#[must_use]
pub fn clusters(view: &ProxyView) -> Vec<Value> {
    let mut rows = vec![];
    for (host, known) in services(view) {
        for port in known.service.all_ports().filter(|port| view.imports(&known, Some(port.port))) {
            for subset in std::iter::once(None).chain(known.service.subsets.iter().map(Some)) {
                let name = subset.map(|(name, _)| name.as_str());
                let policy = known.policy(name, port.port);
                rows.push(json!({
                    "host": host, "port": port.port, "protocol": port.protocol, "subset": name,
                    "labels": subset.map(|(_, subset)| &subset.labels), "summary": describe::policy(policy),
                    "origin": subset.map_or(&policy.origin, |(_, subset)| &subset.origin), "policy": policy,
                }));
            }
        }
    }
    rows
}

/// Returns the endpoints of each service: single ones in the proxy's cluster, and groups in others.
#[must_use]
pub fn endpoints(view: &ProxyView) -> Vec<Value> {
    let mut rows = vec![];
    for (host, known) in services(view) {
        let subsets =
            |labels| Vec::from_iter(known.service.subsets.keys().filter(|name| known.is_in(Some(name), labels)));
        for port in known.service.ports.iter().map(|port| port.port) {
            rows.extend(known.local.iter().filter(|one| one.targets.contains_key(&port)).map(|one| {
                json!({
                    "host": host, "port": port, "cluster": view.cluster(), "zone": one.locality.zone, "name": one.id,
                    "address": one.upstream_at(port), "usable": u8::from(one.state.is_usable()), "total": 1,
                    "subsets": subsets(&one.labels), "labels": one.labels,
                })
            }));
            for (cluster, groups) in known.remote().iter().filter(|(cluster, _)| known.port_leads_to(port, cluster)) {
                rows.extend(groups.iter().map(|group| {
                    json!({
                        "host": host, "port": port, "cluster": cluster, "zone": group.zone, "name": null,
                        "address": null, "usable": group.usable, "total": group.total,
                        "subsets": subsets(&group.labels), "labels": group.labels,
                    })
                }));
            }
        }
    }
    rows
}

/// Returns the addresses at which the proxy takes connections, also by traffic capture. `*` is any address.
#[must_use]
pub fn listeners(view: &ProxyView) -> Vec<Value> {
    let mut rows = vec![];
    let mut add = |address: Option<String>, port: u16, host: &str, purpose: &str| {
        rows.push(
            json!({ "address": address.as_deref().unwrap_or("*"), "port": port, "host": host, "purpose": purpose }),
        );
    };
    for fixed in &view.proxy.listeners {
        add(Some(fixed.address.ip().to_string()), fixed.address.port(), "", &fixed.purpose);
    }
    for (gateway, server) in view.gateways().flat_map(|one| one.servers.iter().map(move |server| (one, server))) {
        let purpose =
            format!("{} for port {} of {}", describe::server(server), server.port, describe::gateway(gateway));
        add(
            server.bind.map(|own| own.to_string()),
            view.target_port(gateway, server.port),
            &server.hosts.join(","),
            &purpose,
        );
    }
    for (host, known) in of_application(view) {
        let addresses = Some(addresses(view, &known).join(",")).filter(|all| !all.is_empty());
        let ports = known.service.all_ports().filter(|port| view.imports(&known, Some(port.port)));
        ports.for_each(|port| add(addresses.clone(), port.port, &host, "outbound"));
    }
    rows
}

fn addresses(view: &ProxyView, KnownService { service, definition, .. }: &KnownService) -> Vec<String> {
    if let Some(own) = view.proxy.host_address {
        let address = service.address_index.and_then(|index| service_address::on_workload(own, index));
        return address.iter().map(ToString::to_string).collect();
    }
    let own = service.cluster_ips.iter().copied().chain(service.clusterset_ip.map(Into::into));
    let blocks = definition.iter().flat_map(|definition| &definition.addresses).map(ToString::to_string);
    own.map(|address| address.to_string()).chain(blocks).collect()
}
