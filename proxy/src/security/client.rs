//! What a proxy has verified or seen itself of a connection. Nothing in it is taken from a request or a preface.

use std::{
    cell::{OnceCell, RefCell},
    collections::BTreeMap,
    fmt,
    net::SocketAddr,
};

use isthmus_mesh::{
    model::{
        ingress::{SHARED_NAMESPACES, is_own_ingress},
        security::MtlsMode,
    },
    name::{ClusterName, ServiceName, SpiffeId},
};
use isthmus_runtime::tls::VerifiedPeer;

use crate::{
    snapshot::Snapshot,
    tls::servers::Handshake,
    worker::{Worker, gates::Pass},
};

/// The client of a connection.
#[derive(Default)]
pub(crate) struct Client {
    /// `None`: it has not proven a SPIFFE ID.
    pub(crate) identity: Option<SpiffeId>,
    pub(crate) proof: Proof,
    /// `None`: it is behind the gateways of another cluster.
    pub(crate) address: Option<SocketAddr>,
    /// The address that a header of the PROXY protocol gives in its place.
    pub(crate) proxied_address: Option<SocketAddr>,
    /// The server name of its TLS handshake, or empty.
    pub(crate) server_name: String,
    /// The service and port that its handshake names. `None`: its application has called an address of this workload.
    pub(crate) service: Option<(ServiceName, u16)>,
    /// If it is this proxy's own workload: the host of the ServiceEntry whose policies judge it.
    pub(crate) guarded_host: Option<ServiceName>,
    /// If it is in another cluster: that cluster, and the service that it calls.
    pub(crate) import: Option<(ClusterName, ServiceName)>,
    /// The TLS that a sidecar has terminated for its port. It gives the client no identity.
    pub(crate) port_tls: OnceCell<Handshake>,
    /// The single-active services that it calls. A switchover waits until the connection and all its requests have ended.
    pub(crate) passes: RefCell<BTreeMap<ServiceName, Pass>>,
}

/// The certificate of a client.
#[derive(Default)]
pub(crate) enum Proof {
    #[default]
    None,
    Mesh(VerifiedPeer),
    /// One from the CA of an Istio that runs beside the mesh.
    Istio(VerifiedPeer),
    /// One that a server of an ingress has accepted. The function tells whether it still does.
    External(Box<dyn Fn() -> bool>),
}

impl Client {
    pub(crate) fn is_from_istio(&self) -> bool {
        matches!(self.proof, Proof::Istio(_))
    }

    /// Returns true if its certificate does not count at a port with this mode. Istio's sidecars send plaintext to a port
    /// with DISABLE. Between clusters the mode is always STRICT.
    pub(crate) fn counts_as_plaintext(&self, mode: MtlsMode) -> bool {
        mode == MtlsMode::Disable && self.import.is_none()
    }

    /// Returns true if it is the built-in ingress of any cluster. Istio's name counts only if this cluster uses it too.
    pub(crate) fn is_ingress(&self, worker: &Worker) -> bool {
        let Some(identity) = &self.identity else { return false };
        // The settings are read only for a caller that could be the ingress.
        SHARED_NAMESPACES.contains(&identity.namespace())
            && is_own_ingress(&worker.shared.servers.table.load().settings, identity)
    }

    /// Returns true if it is in another cluster, to which its service is not exported.
    pub(crate) fn lacks_export(&self, snapshot: &Snapshot) -> bool {
        self.import.as_ref().is_some_and(|(cluster, service)| !snapshot.is_exported_to(service, cluster))
    }
}

impl fmt::Display for Client {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.identity, self.address) {
            (Some(identity), _) => identity.fmt(formatter),
            (None, Some(address)) => address.ip().fmt(formatter),
            (None, None) => formatter.write_str("unknown"),
        }
    }
}

/// Who sends a request or opens a connection, and where to.
#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    pub(crate) client: &'a Client,
    /// The application's address and port, or those of the ingress.
    pub(crate) destination: SocketAddr,
    /// `http` or `https`.
    pub(crate) scheme: &'static str,
}
