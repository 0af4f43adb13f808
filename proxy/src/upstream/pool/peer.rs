//! The other end of a connection, and what the handshake and its metadata say about it.

use std::{cell::OnceCell, rc::Rc, sync::Arc};

use isthmus_http::Transport;
use isthmus_mesh::name::SpiffeId;
use isthmus_wire::tunnel::Metadata;
use prost::Message;
use rustls::CommonState;

use super::accept_queue::Slot;
use crate::{
    telemetry::{PeerLabels, details::Upstream},
    upstream::{
        inner_protocol::{is_http1_v3, knows_offers},
        lifetime::Usage,
        preface::{Confirmation, ReceivedPreface},
    },
};

/// A new connection, with its other end.
pub(crate) type Connected = (Box<dyn Transport>, Peer);

/// The other end of a connection, with the metadata that it sent.
pub(crate) struct Peer {
    preface: Option<ReceivedPreface>,
    identity: Option<SpiffeId>,
    /// Metadata to use until the peer has sent its own.
    assumed: Metadata,
    labels: OnceCell<Arc<PeerLabels>>,
    assumed_labels: OnceCell<Arc<PeerLabels>>,
    /// The connection, if the peer is a server.
    pub(crate) upstream: Option<Rc<Upstream>>,
    pub(crate) usage: Usage,
    /// Counts the connection, if the peer is a server without a sidecar.
    pub(super) slot: Option<Slot>,
    /// True if it is a proxy that makes and declines offers.
    pub(crate) knows_offers: bool,
    /// True if it is a proxy that dedicates a connection to a login, and closes an idle connection in order.
    pub(crate) speaks_http1_v3: bool,
    /// True if it is a proxy that passes the connection of its client on unread.
    pub(crate) passes_bytes: bool,
    /// What the peer waits for, if it is the client of a TCP connection.
    pub(crate) confirmation: Confirmation,
    /// True if the peer is a server whose policies have denied the TCP connection.
    pub(crate) has_denied: bool,
}

impl Peer {
    pub(crate) fn new(preface: Option<ReceivedPreface>, identity: Option<SpiffeId>, assumed: Metadata) -> Self {
        let (labels, assumed_labels, upstream, usage) = Default::default();
        Self {
            preface,
            identity,
            assumed,
            labels,
            assumed_labels,
            upstream,
            usage,
            slot: None,
            knows_offers: false,
            speaks_http1_v3: false,
            passes_bytes: false,
            confirmation: Confirmation::default(),
            has_denied: false,
        }
    }

    /// Adds what the handshake of an inner connection says.
    pub(crate) fn with_session(self, session: &CommonState) -> Self {
        Self { knows_offers: knows_offers(session), speaks_http1_v3: is_http1_v3(session), ..self }
    }

    /// Adds the connection to a server.
    pub(crate) fn reached_by(self, stream: &impl Transport, gateway_path: String) -> Self {
        Self { upstream: Some(Upstream::new(stream, gateway_path)), ..self }
    }

    pub(crate) fn identity(&self) -> Option<&SpiffeId> {
        self.identity.as_ref()
    }

    /// Returns true once the peer has sent its metadata. A proxy of Istio's has an identity, and sends none on a stream.
    pub(crate) fn is_known(&self) -> bool {
        self.preface.as_ref().map_or(self.identity.is_some(), |preface| preface.get().is_some())
    }

    /// Takes the metadata that a proxy of Istio's has sent in headers. It is read only once for a connection.
    pub(crate) fn learn(&self, read: impl FnOnce() -> Option<Metadata>) {
        self.labels.get_or_init(|| {
            let metadata = read().unwrap_or_else(|| self.assumed.clone());
            Arc::new(PeerLabels::new(metadata, self.identity.as_ref()))
        });
    }

    /// Returns true if the peer is a sidecar whose metadata has not arrived yet.
    pub(crate) fn owes_metadata(&self) -> bool {
        self.preface.is_some() && !self.is_known()
    }

    /// Returns the peer's metadata, once it has arrived.
    pub(crate) fn metadata(&self) -> Option<Metadata> {
        Metadata::decode(self.preface.as_ref()?.get()?.clone()).ok()
    }

    /// Returns the peer's labels for metrics: from its metadata, or assumed until that has arrived.
    pub(crate) fn labels(&self) -> Arc<PeerLabels> {
        let from_metadata = || {
            let metadata = self.metadata()?;
            // If the metadata names no cluster, the one that the connection leads to is right.
            let cluster =
                if metadata.cluster.is_empty() { self.assumed.cluster.clone() } else { metadata.cluster.clone() };
            Some(Arc::new(PeerLabels::new(Metadata { cluster, ..metadata }, self.identity.as_ref())))
        };
        if let Some(labels) = self.labels.get() {
            return Arc::clone(labels);
        }
        match from_metadata() {
            Some(labels) => Arc::clone(self.labels.get_or_init(|| labels)),
            None => Arc::clone(
                self.assumed_labels
                    .get_or_init(|| Arc::new(PeerLabels::new(self.assumed.clone(), self.identity.as_ref()))),
            ),
        }
    }
}
