//! Finds the address of a server that a filter calls: a rate limit service, an authorizer, a key server, or
//! one that a script names.

use isthmus_mesh::{jwt::Url, model::filter::AddedCluster};

use super::node::{Node, Translated};

/// The file with the public roots in the image of Istio's proxy.
const SYSTEM_ROOTS: &str = "/etc/ssl/certs/ca-certificates.crt";

/// The patches of an object that add a cluster.
pub(super) struct Clusters<'a>(pub(super) Vec<Node<'a>>);

impl Clusters<'_> {
    /// Returns the host and port of a cluster.
    pub(super) fn address(&self, written: &Node<'_>) -> Translated<(String, u16)> {
        let name = written.text()?;
        if let ["outbound", port, "", host] = name.split('|').collect::<Vec<_>>().as_slice()
            && let Ok(port) = port.parse()
        {
            return Ok(((*host).to_owned(), port));
        }
        let Some(patch) = self.0.iter().find(|patch| patch.at("patch.value.name").is(&name)) else {
            return written.refuse("this object adds no such cluster; write outbound|PORT||HOST for a service");
        };
        address_of(patch)
    }

    /// Returns the server of a cluster from which `uri` is fetched. Unlike other added clusters, it may have TLS.
    pub(super) fn key_server(&self, written: &Node<'_>, uri: &Url) -> Translated<Url> {
        let name = written.text()?;
        let added = self.0.iter().find(|patch| patch.at("patch.value.name").is(&name));
        let (host, port) = added.map_or_else(|| self.address(written), endpoint_of)?;
        let has_tls = match added {
            Some(patch) => patch.at("patch.value.transport_socket").optional(|tls| check_tls(tls, &host))?.is_some(),
            // A public URI often stands beside the plaintext port of the same server in the cluster.
            None => uri.has_tls && (port == uri.port || host == uri.host),
        };
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let server = match (has_tls, port) {
            (true, 443) => format!("https://{host}"),
            (true, _) => format!("https://{host}:{port}"),
            (false, 80) => format!("http://{host}"),
            (false, _) => format!("http://{host}:{port}"),
        };
        server.parse::<Url>().or_else(|reason| written.refuse(reason))
    }

    /// Returns the host and port of a `GrpcService`.
    pub(super) fn grpc_address(&self, service: &Node<'_>) -> Translated<(String, u16)> {
        let google = service.get("google_grpc");
        if google.is_absent() {
            service.get("envoy_grpc").ignore(&["authority"]);
            return self.address(&service.at("envoy_grpc.cluster_name"));
        }
        google.ignore(&["stat_prefix"]);
        let target = google.get("target_uri");
        let text = target.text()?;
        match text.trim_start_matches("dns:///").rsplit_once(':').map(|(host, port)| (host, port.parse())) {
            Some((host, Ok(port))) if !host.contains('/') => Ok((host.trim_matches(['[', ']']).to_owned(), port)),
            _ => target.refuse("write HOST:PORT"),
        }
    }
}

/// Translates a cluster for the scripts of any object. `None`: it has the name of one of Istio's, so it is not for scripts.
pub(super) fn for_scripts(patch: &Node<'_>) -> Translated<Option<AddedCluster>> {
    let name = patch.at("patch.value.name").text()?;
    if name.contains('|') {
        return Ok(None);
    }
    let (host, port) = address_of(patch)?;
    Ok(Some(AddedCluster { name, host, port }))
}

fn address_of(patch: &Node<'_>) -> Translated<(String, u16)> {
    let tls = patch.at("patch.value.transport_socket");
    if !tls.is_absent() {
        return tls.refuse(
            "an added cluster has no TLS; write a ServiceEntry and a DestinationRule with tls.mode SIMPLE, and call \
                 outbound|PORT||HOST",
        );
    }
    endpoint_of(patch)
}

/// Accepts the TLS that the proxy has for an `https` URL: it verifies the name of the host by the public roots.
fn check_tls(socket: &Node<'_>, host: &str) -> Translated<()> {
    socket.ignore(&["name"]);
    let (_, context) = socket.get("typed_config").typed()?;
    context.get("sni").choice(&[(host, ())])?;
    context.at("common_tls_context.validation_context.trusted_ca.filename").choice(&[(SYSTEM_ROOTS, ())])
}

fn endpoint_of(patch: &Node<'_>) -> Translated<(String, u16)> {
    let cluster = patch.at("patch.value");
    patch.ignore(&["match"]);
    cluster.ignore(&[
        "type",
        "connect_timeout",
        "lb_policy",
        "dns_lookup_family",
        "dns_refresh_rate",
        "respect_dns_ttl",
        "http2_protocol_options",
        "typed_extension_protocol_options",
    ]);
    cluster.get("load_assignment").ignore(&["cluster_name"]);
    let address = |endpoint: &Node<'_>| {
        let socket = endpoint.at("endpoint.address.socket_address");
        socket.get("protocol").choice(&[("TCP", ())])?;
        Ok((socket.get("address").text()?, socket.get("port_value").number()?))
    };
    let endpoints = cluster.at("load_assignment.endpoints");
    match endpoints.each(|group| group.get("lb_endpoints").each(address))?.concat().as_slice() {
        [only] => Ok(only.clone()),
        _ => endpoints.refuse("write one address, such as the name of a Service"),
    }
}
