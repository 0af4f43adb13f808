//! Tells whether a connection to a gateway carries the requests of several clients. A [login](crate::upstream::pool::Login)
//! on such a connection must not outlast its request.

use isthmus_http::Headers;
use isthmus_mesh::model::istio::Proxy;

use crate::{
    ingress::headers::Peer,
    protocol::{headers::is_from_envoy, mesh_headers::DEDICATED},
    snapshot::Snapshot,
};

/// Who has opened a connection.
#[derive(Clone, Copy, Default)]
pub(super) enum Opener {
    /// A client, or a proxy that cannot be told from one.
    #[default]
    Client,
    /// A proxy of this mesh. Since release 0.6.0 it marks the requests of a connection that it has dedicated to a login.
    MeshProxy,
    /// A proxy that pools its connections whatever they carry, and would pass the mark of a sidecar on.
    Envoy,
}

impl Opener {
    /// Judges by the peer, and by the headers of its first request.
    pub(super) fn of(snapshot: &Snapshot, peer: &Peer, headers: &Headers) -> Self {
        // Any other TLS is taken for that of the application, whose bytes its sidecar passes on unread.
        let address = (!peer.has_tls).then(|| peer.address.to_canonical());
        let of_istio = address.and_then(|address| snapshot.istio.pod(address));
        if is_from_envoy(headers) || of_istio.is_some_and(|pod| pod.proxy != Proxy::Ztunnel) {
            Self::Envoy
        } else if peer.is_of_mesh || address.is_some_and(|address| snapshot.workload_at(address).is_some()) {
            Self::MeshProxy
        } else {
            Self::Client
        }
    }

    /// Returns true if other clients may use the connection of a request with these headers.
    pub(super) fn shares_connection(self, headers: &Headers) -> bool {
        match self {
            Self::Client => false,
            Self::MeshProxy => !headers.contains(DEDICATED),
            Self::Envoy => true,
        }
    }
}
