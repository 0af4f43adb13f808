//! Connects to a server in Istio's mesh as Istio's own proxies do, with the certificate from Istio's CA.

mod hbone;

use std::{io, net::SocketAddr, time::Duration};

use isthmus_http::{ReadAhead, Transport};
use isthmus_mesh::{model::istio::Account, name::SpiffeId};
use isthmus_runtime::tls;
use rustls::pki_types::ServerName;
use tokio_rustls::TlsConnector;

use crate::{
    telemetry::istio::{Direction, IstioMetrics, Protocol},
    upstream::{
        dial::Dial,
        failure::describe,
        inner_protocol::InnerProtocol,
        istio::IstioHop,
        pool::{Connected, Peer},
        tls_transport::TlsTransport,
    },
    worker::{
        Shared, Worker,
        istio::{ALPN, metadata},
    },
};

/// Opens a stream that is to carry `content`.
pub(super) async fn connect(
    worker: &Worker,
    to: SocketAddr,
    hop: &IstioHop,
    content: InnerProtocol,
) -> io::Result<Connected> {
    let shared = &worker.shared;
    let metrics = worker.istio_metrics();
    let (stream, identity): (Box<dyn Transport>, _) = match hop {
        IstioHop::Plaintext => (Box::new(Dial::external(to).connect(shared.network()).await?), None),
        IstioHop::Mtls { server, server_name } => {
            let handshake = Handshake { to, server, server_name, alpn: alpn(content) };
            let (stream, identity) = handshake.connect(shared, &metrics).await?;
            metrics.count_connection(Direction::Outbound, Protocol::Mtls);
            (stream, Some(identity))
        }
        IstioHop::Hbone { server, addresses } => {
            let (stream, identity) = hbone::open(worker, to, server, addresses).await?;
            metrics.count_connection(Direction::Outbound, Protocol::Hbone);
            (Box::new(stream), Some(identity))
        }
    };
    let cluster = shared.config.common.cluster.to_string();
    let assumed = shared.snapshot.load().istio.pod(to.ip()).map(|pod| metadata::of_pod(pod, cluster));
    let peer = Peer::new(None, identity, assumed.unwrap_or_default()).reached_by(&stream, String::new());
    Ok((stream, peer))
}

/// Returns the list by which Istio's sidecar chooses between HTTP and TCP at a port without a declared protocol. It lacks
/// `istio-peer-exchange`, after which both sides would put a record before their bytes.
fn alpn(content: InnerProtocol) -> &'static [&'static [u8]] {
    match content {
        InnerProtocol::Http1 => &[b"istio-http/1.1", ALPN, b"http/1.1"],
        InnerProtocol::Http2 => &[b"istio-h2", ALPN, b"h2"],
        InnerProtocol::Tcp | InnerProtocol::TcpToPod => &[ALPN],
    }
}

/// Mutual TLS with a proxy of Istio's.
struct Handshake<'a> {
    to: SocketAddr,
    server: &'a Account,
    /// Empty: the client names no server.
    server_name: &'a str,
    alpn: &'a [&'a [u8]],
}

impl Handshake<'_> {
    /// Returns the connection, and the identity that the server has proven.
    async fn connect(&self, shared: &Shared, metrics: &IstioMetrics) -> io::Result<(Box<dyn Transport>, SpiffeId)> {
        // Plaintext is never the way out.
        let (identity, settings) = shared.istio.identity().zip(shared.istio.settings()).ok_or_else(no_certificate)?;
        let config = identity.client_config(settings.identities(self.server).collect(), self.alpn);
        // A wildcard host is no server name, and Istio's sidecars need none.
        let name = ServerName::try_from(self.server_name.to_owned()).unwrap_or_else(|_| self.to.ip().into());
        let stream = Dial::external(self.to).connect(shared.network()).await?;
        let stream = TlsConnector::from(config).connect(name, ReadAhead::new(stream)).await.map_err(|error| {
            metrics.count_handshake_failure(Direction::Outbound);
            io::Error::new(error.kind(), format!("no mutual TLS with Istio's proxy: {}", describe(&error)))
        })?;
        let chain = stream.get_ref().1.peer_certificates();
        let server = tls::peer_spiffe_id(chain).ok_or_else(|| io::Error::other("Istio's proxy has no identity"))?;
        let trust = identity.verified_peer(chain.unwrap_or_default()).watch(Duration::ZERO);
        Ok((Box::new(TlsTransport::with_istio(stream.into(), trust)), server))
    }
}

fn no_certificate() -> io::Error {
    io::Error::other("it is in Istio's mesh, and this proxy has no certificate from Istio's CA; its log says why")
}
