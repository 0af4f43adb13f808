//! From the port and host that a client calls to the routes of an ingress.

use isthmus_mesh::request::{
    authorization,
    ingress::{Listener, Protocol, internal::gateway_of, listeners},
    path,
    route::{HostTable, split_authority},
};

use super::{
    access::{Arrival, Check, has_policies},
    describe,
    explanation::Explainer,
};

pub(super) fn explain(explainer: &mut Explainer<'_>) {
    let (view, call) = (explainer.view, explainer.call);
    let servers = view.gateways().flat_map(|gateway| gateway.servers.iter().map(move |server| (gateway, server)));
    let servers: Vec<_> =
        servers.map(|(gateway, server)| (view.target_port(gateway, server.port), gateway, server)).collect();
    // The URL may have the port of the Gateway, or the one that the proxy listens on.
    let port = servers.iter().find(|(.., server)| server.port == call.port).map_or(call.port, |(target, ..)| *target);
    let all = listeners(view.gateways().collect(), |gateway, port| view.target_port(gateway, port));
    let Some(listener) = all.iter().find(|(address, _)| address.1 == port).map(|(_, listener)| listener) else {
        return explainer.fail("", format!("no Gateway of this proxy has a usable server on port {}", call.port));
    };
    let name = if call.has_tls() { &call.host } else { split_authority(&call.authority).0 };
    let on_port = servers.iter().filter(|(target, ..)| *target == port);
    let by_host: HostTable<_> =
        on_port.flat_map(|one| one.2.hosts.iter().map(move |host| (host.clone(), one))).collect();
    if let Some((_, gateway, server)) = by_host.get(name) {
        let detail = format!("port {}, {}, for {}", server.port, describe::server(server), server.hosts.join(", "));
        explainer.step("server", &describe::gateway(gateway), detail);
    }
    explainer.gateway = gateway_of(listener, name, name).map(|gateway| gateway.to_string());
    match (listener.protocol, call.has_tls(), listener.server(name)) {
        (Protocol::Http, true, _) => explainer.fail("", format!("port {} has no TLS", call.port)),
        (Protocol::Tls, false, _) => explainer.fail("", format!("port {} expects TLS; use https://", call.port)),
        (Protocol::Http, ..) => request(explainer, listener, port, None),
        (.., None) => explainer.fail("", format!("the connection is closed: no server is for {name}")),
        (.., Some((index, server))) => match &server.streams_for(name) {
            None => request(explainer, listener, port, Some(index)),
            Some(_) if !is_admitted(explainer, port, false) => {}
            Some(routes) if explainer.try_streams(routes, server.port) => {}
            Some(_) => explainer.fail("", "the connection is closed: no rule matches".into()),
        },
    }
}

fn request(explainer: &mut Explainer<'_>, listener: &Listener, port: u16, handshake: Option<usize>) {
    let call = explainer.call;
    let host = split_authority(&call.authority).0;
    let Some(target) = path::normalize(call.target.as_bytes(), explainer.view.ingress_settings().normalization) else {
        return explainer.fail("", "400: the path is invalid".into());
    };
    let target = String::from_utf8_lossy(&target);
    if target != call.target {
        explainer.step("path", "", format!("normalised to {target}"));
    }
    explainer.routed.target = target.into();
    if !is_admitted(explainer, port, true) {
        return;
    }
    match listener.routes(handshake, host).as_deref() {
        Err(_) => explainer.fail("", format!("421: {host} belongs to another server than {}", call.host)),
        Ok([]) => explainer.fail("", format!("404: no route for {host} is bound to this port")),
        Ok([first, ..]) if first.https_redirect && !call.has_tls() => {
            explainer.step("redirect", "", "301 to HTTPS".into())
        }
        Ok(hosts) if hosts.iter().any(|host| explainer.try_routes(&host.table, host.port)) => {}
        Ok(_) => explainer.fail("", "404: no rule matches".into()),
    }
}

/// Applies the security policies of the ingress itself, and those of the Gateway of the call.
fn is_admitted(explainer: &mut Explainer<'_>, port: u16, is_http: bool) -> bool {
    let (view, call) = (explainer.view, explainer.call);
    let applied = view.own_ingress_policies().map(|own| own.at(explainer.gateway.as_deref())).unwrap_or_default();
    if !has_policies(&applied, Some(port)) {
        return true;
    }
    let connection = authorization::Call {
        source_ip: call.client,
        remote_ip: call.client,
        destination_ip: view.proxy.address,
        port,
        sni: call.has_tls().then_some(&call.host),
        ..Default::default()
    };
    explainer.routed.claims.clone_from(&call.claims);
    let arrival = Arrival { view, applied: &applied, connection, is_http };
    let mut check = Check::default();
    check.access.workloads.push("the ingress".into());
    let verified_by = arrival.check(&mut explainer.routed, &mut check);
    explainer.forwarded.headers.clone_from(&explainer.routed.headers);
    explainer.forwarded.claims.take_if(|_| verified_by.is_some_and(|rule| !rule.forwards_token));
    let is_allowed = check.access.allowed;
    explainer.explanation.add_check(check);
    is_allowed
}
