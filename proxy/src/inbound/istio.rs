//! The mutual TLS of Istio's clients. Its sidecars connect to the port of the application, so only their ClientHello tells
//! them from an application's own TLS.

use std::{
    cell::{Cell, RefCell},
    net::SocketAddr,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use isthmus_http::{ReadAhead, Request, RequestHead, Rewind, Transport, Version, http2};
use isthmus_mesh::{
    model::{istio::Proxy, security::MtlsMode},
    name::SpiffeId,
    statement::Protocol,
};
use isthmus_runtime::{istio::IstioIdentity, slots::Slots, tls};
use isthmus_wire::tunnel::Metadata;
use rustls::pki_types::CertificateDer;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use super::{Caller, HANDSHAKE_TIMEOUT, application::application_at};
use crate::{
    protocol::detect::{ClientHello, read_client_hello},
    security::{Client, Proof, refusal_reason::RefusalReason},
    telemetry::{certificate::PeerCertificate, details::Downstream, head::is_grpc, istio::Direction},
    upstream::{pool::Peer, tls_transport::TlsTransport},
    worker::{
        Worker,
        istio::{
            ALPN,
            metadata::{self, OwnMetadata},
        },
    },
};

/// The protocols that may be selected, the preferred one first. `istio-peer-exchange` must not be: the client would put a
/// record before its bytes.
const HTTP_PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// How long an idle connection of Istio's outlasts the start of its shutdown. Istio's proxies do not repeat a request that meets
/// the close of its connection, so a busy connection ends with a response. The others end before the application stops.
pub(super) const IDLE_GRACE: Duration = Duration::from_secs(2);

/// Returns the ClientHello of a client that is a sidecar of Istio's. The bytes of any client stay in the stream.
pub(super) async fn hello(
    worker: &Worker,
    stream: &mut Rewind<TcpStream>,
    to: SocketAddr,
    first_bytes_timeout: Duration,
) -> Option<ClientHello> {
    let source = stream.tcp()?.peer_addr().ok()?.ip();
    let is_opaque = || matches!(application_at(worker, to, source).protocol, Protocol::Tcp | Protocol::Tls);
    let timeout = {
        let snapshot = worker.shared.snapshot.load();
        match worker.shared.policies.of_port(to.port())?.mtls {
            // Istio's sidecars send plaintext to such a port, except through a headless Service. An application that got
            // their ClientHello could wait for a request for ever.
            MtlsMode::Disable if snapshot.istio.pod(source).is_some() && !is_opaque() => first_bytes_timeout,
            MtlsMode::Disable => return None,
            // A client without TLS is refused anyway.
            MtlsMode::Strict => HANDSHAKE_TIMEOUT,
            MtlsMode::Permissive if snapshot.istio.pod(source).is_some() => HANDSHAKE_TIMEOUT,
            MtlsMode::Permissive if snapshot.is_known_outside_istio(source) => return None,
            // It may be a client in plaintext whose server speaks first.
            MtlsMode::Permissive => first_bytes_timeout,
        }
    };
    let hello = tokio::time::timeout(timeout, read_client_hello(stream)).await.ok()??;
    hello.protocols.iter().any(|name| is_of_istio(name)).then_some(hello)
}

fn is_of_istio(protocol: &[u8]) -> bool {
    protocol.strip_prefix(ALPN).is_some_and(|rest| rest.is_empty() || rest.starts_with(b"-"))
}

/// Returns the protocol of the handshake. With `None` it has none, which a client of TCP accepts.
pub(super) fn selected_protocol(hello: &ClientHello) -> Option<&'static [u8]> {
    HTTP_PROTOCOLS.into_iter().find(|own| hello.protocols.iter().any(|offered| offered == own))
}

/// Returns how long a client may be silent after its handshake. Istio's sidecar has waited for the first bytes of a TCP
/// connection already, but it may open a connection for HTTP before it has a request.
pub(super) fn first_bytes_timeout(hello: &ClientHello) -> Duration {
    if selected_protocol(hello).is_some() { HANDSHAKE_TIMEOUT } else { Duration::ZERO }
}

/// A proxy of Istio's that has passed the handshake.
pub(super) struct IstioClient {
    own: Arc<IstioIdentity>,
    identity: SpiffeId,
    chain: Vec<CertificateDer<'static>>,
    address: SocketAddr,
    downstream: Rc<Downstream>,
}

/// Makes the handshake with the certificate from Istio's CA, and verifies the client by Istio's roots.
pub(super) async fn accept(
    worker: &Worker,
    slots: &Slots,
    stream: impl Transport + 'static,
    protocol: Option<&[u8]>,
) -> Result<(IstioClient, Box<dyn Transport>), RefusalReason> {
    let address = stream.tcp().and_then(|tcp| tcp.peer_addr().ok()).ok_or(RefusalReason::HalfOpen)?;
    let refuse = |reason: &str, refusal| {
        worker.istio_metrics().count_handshake_failure(Direction::Inbound);
        worker.shared.refusals.record(address.ip(), &format!("no mutual TLS with Istio's proxy: {reason}"));
        tracing::debug!(client = %address, reason, "the handshake with a proxy of Istio's failed");
        refusal
    };
    let own = worker.shared.istio.identity();
    let own = own.ok_or_else(|| refuse("Istio's CA has issued no certificate", RefusalReason::NoCertificate))?;
    let accepting = TlsAcceptor::from(own.server_config(protocol.as_slice())).accept(ReadAhead::new(stream));
    let slot = slots.acquire(address.ip());
    let accepted = slot.unless_evicted(tokio::time::timeout(HANDSHAKE_TIMEOUT, accepting)).await;
    let stream = match accepted.ok_or(RefusalReason::Displaced)? {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::InvalidData => {
            return Err(refuse(&tls::explain(&error), RefusalReason::Handshake));
        }
        // The client has left, as a health check of the port does.
        Ok(Err(_)) | Err(_) => return Err(RefusalReason::HalfOpen),
    };
    let session = stream.get_ref().1;
    let chain = session.peer_certificates().unwrap_or_default().to_vec();
    let identity = tls::peer_spiffe_id(Some(&chain)).ok_or(RefusalReason::Unnamed)?;
    let server_name = session.server_name().unwrap_or_default().to_owned();
    let trust = own.verified_peer(&chain).watch(Duration::ZERO);
    let stream = TlsTransport::with_istio(stream.into(), trust);
    let mut downstream = Downstream::new(&worker.shared.outputs.workload, &stream, &server_name);
    Rc::make_mut(&mut downstream).certificate = PeerCertificate::of(&chain);
    Ok((IstioClient { own, identity, chain, address, downstream }, Box::new(stream)))
}

impl IstioClient {
    /// Returns it as the caller of an address of the application.
    pub(super) fn caller(&self, worker: &Worker, to: SocketAddr) -> Caller {
        let snapshot = worker.shared.snapshot.load();
        let client = Client {
            identity: Some(self.identity.clone()),
            proof: Proof::Istio(self.own.verified_peer(&self.chain)),
            address: Some(self.address),
            server_name: self.downstream.server_name.clone(),
            ..Client::default()
        };
        // A client in another cluster has the address of Istio's east-west gateway.
        let pod = snapshot.istio.pod(self.address.ip()).filter(|pod| pod.account == (&self.identity).into());
        let assumed = match pod {
            Some(pod) => metadata::of_pod(pod, worker.shared.config.common.cluster.to_string()),
            None => Metadata { namespace: self.identity.namespace().to_owned(), ..Metadata::default() },
        };
        Caller {
            id: Default::default(),
            client: Rc::new(client),
            certificate: Some(format!("By={};URI={}", self.own.spiffe(), self.identity)),
            port_certificate: None,
            peer: Peer::new(None, Some(self.identity.clone()), assumed),
            downstream: Rc::new(Downstream { local: to.to_string(), ..Downstream::clone(&self.downstream) }),
            address: self.address.ip(),
            service: None,
            application: RefCell::new(application_at(worker, to, self.address.ip())),
            generation: Cell::new(snapshot.generation),
        }
    }
}

/// Returns true if the caller is a gateway of Istio's in this cluster. Its requests may name the certificate of its own client.
pub(super) fn is_gateway(worker: &Worker, caller: &Caller) -> bool {
    let Some(identity) = caller.client.identity.as_ref().filter(|_| caller.client.is_from_istio()) else {
        return false;
    };
    let snapshot = worker.shared.snapshot.load();
    // An east-west gateway passes on the TLS of other clients, which have its address and not its identity.
    snapshot.istio.pod(caller.address).is_some_and(|pod| pod.proxy == Proxy::Gateway && pod.account == identity.into())
}

/// Returns the version of HTTP in which the application gets a request from Istio. A DestinationRule may make Istio's client
/// choose another version than the port's, and the client relies on the server's sidecar to convert it back.
pub(super) fn version_for_application(head: &RequestHead, declared: impl Iterator<Item = Protocol>) -> Version {
    let version_of = |protocol| match protocol {
        Protocol::Http if !is_grpc(&head.headers) => Version::Http11,
        Protocol::Http2 | Protocol::Grpc if http2::can_carry(head) => Version::Http2,
        _ => head.version,
    };
    declared.map(version_of).reduce(|one, other| if one == other { one } else { head.version }).unwrap_or(head.version)
}

/// Takes the metadata of Istio's proxy out of its request. Returns that of this workload if the response is to have it.
pub(super) fn exchange_metadata(worker: &Worker, caller: &Caller, request: &mut Request) -> Option<Arc<OwnMetadata>> {
    worker.telemetry.borrow().metrics.istio.note_use();
    let encoded = metadata::take(&mut Rc::make_mut(&mut request.head).headers)?;
    caller.peer.learn(|| metadata::decode(&encoded));
    worker.shared.istio.metadata()
}
