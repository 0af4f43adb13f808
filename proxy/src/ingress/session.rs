//! What a TLS handshake at an ingress has established, and what policies may conclude from it.

use std::{rc::Rc, sync::Arc};

use isthmus_mesh::{model::ingress::ServerTls, name::SpiffeId, request::ingress::Address};
use isthmus_runtime::tls::{self, VerifiedPeer};
use rustls_pki_types::CertificateDer;

use crate::{
    security::Proof,
    tls::servers::{Acceptor, Handshake},
    worker::Worker,
};

/// A terminated TLS connection.
pub(super) struct Session {
    pub(super) handshake: Handshake,
    pub(super) is_of_mesh: bool,
    /// False if the server takes any certificate.
    is_verified: bool,
}

impl Session {
    pub(super) fn new(tls: &ServerTls, acceptor: &Arc<Acceptor>, chain: &[CertificateDer<'static>]) -> Rc<Self> {
        let is_of_mesh = matches!(tls, ServerTls::Mesh { .. });
        let is_verified = match tls {
            ServerTls::Terminate(settings) => settings.clients.as_ref().is_some_and(|clients| !clients.accepts_any),
            _ => is_of_mesh,
        };
        Rc::new(Self { handshake: Handshake::new(acceptor, chain), is_of_mesh, is_verified })
    }

    /// Returns the client's SPIFFE ID. An authority outside the mesh cannot vouch for a workload of the mesh.
    pub(super) fn identity(&self, worker: &Worker) -> Option<SpiffeId> {
        let id = tls::peer_spiffe_id(Some(&self.handshake.chain)).filter(|_| self.is_verified)?;
        let domain = id.trust_domain().as_str();
        let names_mesh = domain == "cluster.local"
            || domain.split_once('.').is_some_and(|(_, mesh)| mesh == worker.shared.config.common.mesh.as_str());
        (self.is_of_mesh || !names_mesh).then_some(id)
    }

    /// Returns how the client's certificate is checked while its calls are open. They outlast the removal of their server.
    pub(super) fn proof(self: &Rc<Self>, worker: &Worker, address: Address, server_name: &str) -> Proof {
        if self.is_of_mesh {
            return Proof::Mesh(VerifiedPeer::new(worker.shared.connector.identity(), &self.handshake.chain));
        }
        if self.handshake.chain.is_empty() {
            return Proof::None;
        }
        let (session, shared, server_name) = (Rc::clone(self), Arc::clone(&worker.shared), server_name.to_owned());
        Proof::External(Box::new(move || {
            let table = shared.servers.table.load();
            let acceptor =
                table.ports.get(&address).and_then(|port| port.acceptor(port.listener.server(&server_name)?.0));
            acceptor.is_none_or(|acceptor| session.handshake.is_admitted_by(acceptor))
        }))
    }
}
