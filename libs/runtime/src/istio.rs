//! The second identity of a proxy: a certificate from Istio's CA, and Istio's roots.
//!
//! Whoever has Istio's root can claim any workload. So these roots never join those of the mesh: the [`Identity`] that
//! holds them is private to this module, and only the TLS configurations that are made here consult it.

mod ca_client;

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, SystemTime},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_mesh::{
    model::istio::Roots,
    name::{SpiffeId, TrustDomain},
    statement::REVOCATION_LIST_PREFIX,
};
use rustls::{ClientConfig, ServerConfig};
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, pem::PemObject};

pub use self::ca_client::{CaClient, CertificateError};
use crate::{
    enrolment::renewal_time,
    identity::{Identity, Leaf},
    tls::{self, AllowedPeers, ClientAuth, VerifiedPeer},
    trust::TrustRoots,
};

/// The shortest time between two renewals. It protects a CA whose certificates look expired here.
const MIN_RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

/// Istio's roots, each valid for its trust domain and the aliases of that.
#[derive(Clone, Debug, Default)]
pub struct IstioRoots(TrustRoots);

impl IstioRoots {
    /// Reads the roots. An entry that cannot be used is logged and left out.
    #[must_use]
    pub fn new(roots: &Roots, domains: &[TrustDomain]) -> Self {
        let certificates: Vec<_> = CertificateDer::pem_slice_iter(roots.certificates.as_bytes()).flatten().collect();
        let lists = CertificateRevocationListDer::pem_slice_iter(roots.revocation_lists.as_bytes()).flatten();
        let lists: Vec<_> = lists.map(|list| format!("{REVOCATION_LIST_PREFIX}{}", STANDARD.encode(list))).collect();
        let mut trust = TrustRoots::new();
        for domain in domains {
            trust.replace(domain, certificates.iter().cloned());
            trust.add_revocation_lists(domain, &lists);
        }
        for refused in trust.refused() {
            tracing::warn!(%refused, "a root or revocation list of Istio's cannot be used");
        }
        Self(trust)
    }
}

/// The certificate of a workload from Istio's CA, with the roots by which it verifies Istio's proxies. Clones share both.
#[derive(Clone, Debug)]
pub struct IstioIdentity(Identity);

impl IstioIdentity {
    /// Creates the identity.
    #[must_use]
    pub fn new(leaf: Leaf, roots: IstioRoots) -> Self {
        Self(Identity::new(leaf, roots.0))
    }

    /// Replaces the certificate, for new connections.
    pub fn set_leaf(&self, leaf: Leaf) {
        self.0.set_leaf(leaf);
    }

    /// Replaces the roots. With none, all connections that were made with this identity end.
    pub fn set_roots(&self, roots: IstioRoots) {
        self.0.replace_trust(roots.0);
    }

    /// Returns the name in the certificate.
    #[must_use]
    pub fn spiffe(&self) -> SpiffeId {
        self.0.spiffe()
    }

    /// Returns the start and the end of the certificate's validity.
    #[must_use]
    pub fn validity(&self) -> (SystemTime, SystemTime) {
        let leaf = self.0.leaf();
        (leaf.not_before, leaf.not_after)
    }

    /// Returns when a certificate that has just been issued is to be renewed.
    #[must_use]
    pub fn renewal_time(&self) -> SystemTime {
        let now = SystemTime::now();
        renewal_time(&self.0.leaf(), now, fastrand::f64()).max(now + MIN_RENEWAL_INTERVAL)
    }

    /// Returns the configuration of a client whose server must have one of these identities.
    #[must_use]
    pub fn client_config(&self, servers: BTreeSet<SpiffeId>, alpn: &[&[u8]]) -> Arc<ClientConfig> {
        tls::client_config(&self.0, AllowedPeers::Ids(servers), alpn)
    }

    /// Returns the configuration of a server for any workload of Istio's.
    #[must_use]
    pub fn server_config(&self, alpn: &[&[u8]]) -> Arc<ServerConfig> {
        tls::server_config(&self.0, AllowedPeers::Any, alpn, ClientAuth::Required)
    }

    /// Follows the trust in the chain that a handshake of this identity has just accepted.
    #[must_use]
    pub fn verified_peer(&self, chain: &[CertificateDer<'_>]) -> VerifiedPeer {
        VerifiedPeer::new(&self.0, chain)
    }
}
