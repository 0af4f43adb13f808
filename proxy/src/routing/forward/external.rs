//! Decides how a request reaches an endpoint without a sidecar, or one towards which the policy originates TLS.

use std::{
    net::{IpAddr, SocketAddr},
    rc::Rc,
};

use isthmus_http::{RequestHead, Version, http2};
use isthmus_mesh::{
    model::{ClientTls, ClientTlsMode, Endpoint, Reach, port_protocol},
    name::{HostScope, ServiceName},
    request::{external_hosts::is_automatic, route::split_authority},
    statement::Protocol,
};

use super::{Target, istio_mutual};
use crate::{
    telemetry::head::{authority, is_grpc},
    upstream::{
        external::{Server, ServerAddress, ServerTls, proxy_header},
        istio::IstioHop,
    },
    worker::Worker,
};

/// Returns the server of an endpoint for a request, or for a TCP connection if there is no `head`. `None` means that
/// the mesh's mutual TLS is all that is needed. No policy turns that off towards a sidecar.
pub(crate) fn server_of(
    worker: &Worker,
    target: &Target<'_>,
    endpoint: &Endpoint,
    head: Option<&RequestHead>,
) -> Option<Rc<Server>> {
    let policy = target.policy;
    let mut behind = None;
    if let Some(tls) = &policy.tls {
        let snapshot = worker.shared.snapshot.load();
        behind = istio_mutual::pod_behind(&snapshot, tls, endpoint, target.port);
        let server = behind.as_ref().map_or(endpoint, |(pod, _)| pod);
        if let Some(reason) = istio_mutual::unlisted_server(&snapshot, tls, server) {
            return Some(Rc::new(Server::refused(reason)));
        }
    }
    let has_sidecar = behind.as_ref().map_or(endpoint, |(pod, _)| pod).has_sidecar();
    let tls = policy.tls.as_deref().filter(|tls| match tls.mode {
        ClientTlsMode::Disable => false,
        ClientTlsMode::IstioMutual => !has_sidecar,
        ClientTlsMode::Simple | ClientTlsMode::Mutual => true,
    });
    let tunnel = policy.tunnel.as_ref().filter(|_| head.is_none());
    if endpoint.has_sidecar() && tls.is_none() && tunnel.is_none() && policy.proxy_protocol.is_none() {
        return None;
    }
    let client = target.downstream();
    let name = head.map(|head| split_authority(authority(head)).0).or(client.map(|client| &*client.server_name));
    let name = name.unwrap_or_default().trim_end_matches('.');
    // A route that rewrites the authority means that host, whatever the client has connected to.
    let is_rewritten = target.details.is_some_and(|details| details.has_rewritten_authority.get());
    let connect_host = client.and_then(|client| client.connect_host.as_deref()).filter(|_| !is_rewritten);
    let call = Call { worker, target, endpoint, name, connect_host };
    let addresses = || client.and_then(|client| client.remote.parse().ok().zip(client.local.parse().ok()));
    let address = behind.map_or_else(|| call.address(), |(_, address)| Ok(ServerAddress::Ip(address)));
    let address = address.map(|address| call.within_istio(address));
    // The certificate of this mesh means nothing to Istio. The hop has Istio's own mutual TLS in its place.
    let is_of_istio = matches!(address, Ok(ServerAddress::Istio(..)));
    let tls = tls.filter(|tls| !is_of_istio || tls.mode != ClientTlsMode::IstioMutual);
    Some(Rc::new(Server {
        address,
        refuses_local_addresses: target.refuses_local_addresses,
        header: policy.proxy_protocol.map(|version| proxy_header(version, addresses())).unwrap_or_default(),
        tls: tls.map(|settings| call.tls(settings.clone())),
        tunnel: tunnel.cloned(),
    }))
}

/// Returns true if a server gets a request over HTTP/2. The protocol of the port decides. If it declares none, a
/// sidecar keeps the version of its client, and a gateway, whose clients negotiate theirs, uses HTTP/1.1.
pub(super) fn speaks_http2(worker: &Worker, target: &Target<'_>, head: &RequestHead) -> bool {
    let protocol = port_protocol(&target.state.service, target.port);
    let is_http2 = head.version == Version::Http2;
    if target.policy.connection_pool.as_ref().is_some_and(|pool| pool.use_client_protocol) {
        return is_http2;
    }
    if matches!(protocol, Some(Protocol::Http2 | Protocol::Grpc)) || target.http2_upgrade() == Some(true) {
        return is_http2 || http2::can_carry(head);
    }
    let keeps_version = protocol == Some(Protocol::Detect) && worker.shared.config.ingress.is_none();
    is_http2 && (keeps_version || is_grpc(&head.headers))
}

/// Returns true if a server may be a gateway of this mesh. Its pods look like any others without a sidecar.
pub(super) fn may_be_gateway(target: &Target<'_>, endpoint: &Endpoint, server: &Server) -> bool {
    let has_mesh_tls = server.tls.as_ref().is_some_and(|tls| tls.settings.mode == ClientTlsMode::IstioMutual);
    !endpoint.has_sidecar() && !server.is_of_istio() && (has_mesh_tls || target.state.service.name.is_kubernetes())
}

struct Call<'a> {
    worker: &'a Worker,
    target: &'a Target<'a>,
    endpoint: &'a Endpoint,
    /// What the client has in `Host` or SNI. It may be empty or an address.
    name: &'a str,
    /// The host of the CONNECT request whose tunnel carries the call. Nothing inside the tunnel chooses another server.
    connect_host: Option<&'a str>,
}

impl Call<'_> {
    fn address(&self) -> Result<ServerAddress, String> {
        let Self { target, endpoint, .. } = self;
        let no_port = || format!("the endpoint has no port for the service's port {}", target.port);
        let port = *endpoint.targets.get(&target.port).ok_or_else(no_port)?;
        let ip = |address| ServerAddress::Ip(SocketAddr::new(address, port));
        let host = |name: &str, preferred| ServerAddress::Host { name: name.to_ascii_lowercase(), port, preferred };
        Ok(match &endpoint.reach {
            Reach::Sidecar => ServerAddress::Sidecar,
            Reach::Address => ip(endpoint.address.ip()),
            Reach::Dns(name) => {
                let known = self.worker.shared.connector.resolver.known(name).unwrap_or_default();
                // The system puts the family first that it can reach (RFC 6724).
                let first = known.chunk_by(|a, b| a.is_ipv4() == b.is_ipv4()).next().unwrap_or_default();
                host(name, fastrand::choice(first).copied())
            }
            Reach::LogicalDns(name) => host(name, None),
            Reach::OriginalDestination => match self.original_destination() {
                Some(address) => ip(address),
                None => host(self.concrete_host()?, None),
            },
            Reach::RequestedHost => host(self.concrete_host()?, None),
        })
    }

    /// Adds the way to a server that is a pod of Istio's.
    fn within_istio(&self, address: ServerAddress) -> ServerAddress {
        let shared = &self.worker.shared;
        let ServerAddress::Ip(to) = address else { return address };
        let snapshot = shared.snapshot.load();
        let Some(pod) = snapshot.istio.pod(to.ip()).filter(|_| shared.istio.is_on()) else { return address };
        // Only the waypoint has the policies of a bound Service, by whichever name or route the call has come here.
        for cluster_ip in &self.target.state.service.cluster_ips {
            if let Some(waypoint) = snapshot.istio.waypoint(*cluster_ip)
                && (waypoint.serves_ingress || shared.config.ingress.is_none())
            {
                return ServerAddress::Istio(
                    SocketAddr::new(*cluster_ip, self.target.port),
                    IstioHop::through(waypoint),
                );
            }
        }
        // Without a cluster IP, Istio's client would have called the address of the pod.
        if self.target.state.service.cluster_ips.is_empty()
            && shared.config.ingress.is_none()
            && let Some(waypoint) = snapshot.istio.waypoint(to.ip())
        {
            return ServerAddress::Istio(to, IstioHop::through(waypoint));
        }
        let tls = self.target.policy.tls.as_deref();
        let server_name = || {
            let Target { port, subset, .. } = self.target;
            let of_cluster = || format!("outbound_.{port}_.{}_.{}", subset.unwrap_or_default(), self.service_host());
            tls.and_then(|tls| tls.sni.clone()).unwrap_or_else(of_cluster)
        };
        ServerAddress::Istio(to, IstioHop::to_pod(pod, to, tls.map(|tls| tls.mode), server_name))
    }

    /// Returns the address that the client chose. A client of the explicit proxy may name one of the ServiceEntry's.
    fn original_destination(&self) -> Option<IpAddr> {
        let shared = &self.worker.shared;
        let config = &shared.config;
        // The relay of `isthmus run` states the address of a connection that it has captured.
        let is_stated = |port| config.application_socket.is_some() && port != Some(isthmus_mesh::ports::EXPLICIT_PROXY);
        let captured =
            self.target.downstream().filter(|client| config.capture.is_some() || is_stated(client.local_port()));
        let captured = captured.and_then(|client| client.local.parse::<SocketAddr>().ok()).map(|to| to.ip());
        captured.filter(|address| !address.is_loopback() && !is_automatic(*address)).or_else(|| {
            let address = self.connect_host.unwrap_or(self.name).trim_matches(['[', ']']).parse().ok()?;
            let snapshot = shared.snapshot.load();
            let host = snapshot.external_hosts.at(SocketAddr::new(address, self.target.port)).next()?;
            (host.service == self.target.state.service.name).then_some(address)
        })
    }

    fn service_host(&self) -> &str {
        &self.target.state.destination_service(HostScope::Cluster).host
    }

    fn called_name(&self) -> &str {
        called_name(self.service_host(), self.connect_host, self.name)
    }

    /// Returns the host of the service. The client's name may complete a wildcard, but never leave it.
    fn concrete_host(&self) -> Result<&str, String> {
        let host = self.service_host();
        let name = self.called_name();
        match host.strip_prefix('*') {
            None => Ok(host),
            Some(domain) if name.to_ascii_lowercase().ends_with(domain) && ServiceName::of_host(name).is_ok() => {
                Ok(name)
            }
            Some(_) => Err(format!("the client must name a host under {host} in Host or SNI, and not {name:?}")),
        }
    }

    /// Completes the settings with the names that the server must have.
    fn tls(&self, mut settings: ClientTls) -> ServerTls {
        let names = &mut settings.subject_alt_names;
        if names.is_empty()
            && let Some(external) = self.worker.shared.snapshot.load().external(&self.target.state.service.name)
        {
            names.clone_from(&external.subject_alt_names);
        }
        if names.is_empty() && settings.mode == ClientTlsMode::IstioMutual {
            names.push(self.endpoint.identity.to_string());
        }
        let name = self.called_name();
        let is_host = !name.is_empty() && name.trim_matches(['[', ']']).parse::<IpAddr>().is_err();
        let called = if is_host { name } else { self.service_host() };
        ServerTls { server_name: settings.sni.as_deref().unwrap_or(called).to_ascii_lowercase(), settings }
    }
}

/// Returns the name by which a client calls its server. Under a wildcard, the host of a CONNECT request comes before the
/// name in `Host` or SNI.
fn called_name<'a>(service_host: &str, connect_host: Option<&'a str>, name: &'a str) -> &'a str {
    let domain = service_host.strip_prefix('*');
    connect_host.filter(|host| domain.is_some_and(|domain| host.ends_with(domain))).unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_of_a_tunnel_completes_a_wildcard_that_covers_it() {
        assert_eq!(called_name("*.shop.test", Some("a.shop.test"), "b.shop.test"), "a.shop.test");
        assert_eq!(called_name("*.shop.test", None, "b.shop.test"), "b.shop.test");
        // A route has led the request to another service than that of its tunnel.
        assert_eq!(called_name("*.shop.test", Some("www.other.test"), "b.shop.test"), "b.shop.test");
    }
}
