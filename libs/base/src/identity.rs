//! The identity of this process: its certificate, and the roots of all trust domains. Both can be replaced while
//! connections are open. An open connection keeps those with which it was made; new ones use the current ones.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::SystemTime,
};

use arc_swap::ArcSwap;
use isthmus_types::name::SpiffeId;
use isthmus_wire::identity::GatewayCredential;
use rustls::sign::CertifiedKey;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use tokio::sync::{Notify, watch};

use crate::{
    certificate,
    spiffe::{PeerRefused, claimed_spiffe_id},
    trust::TrustRoots,
};

/// A certificate with its key and the gateway credentials issued with it.
#[derive(Clone)]
pub struct Leaf {
    /// The identity that it proves.
    pub spiffe: SpiffeId,
    /// The certificate chain, leaf first, and the key, in the form that rustls needs.
    pub certified: Arc<CertifiedKey>,
    /// The start of its validity.
    pub not_before: SystemTime,
    /// The end of its validity.
    pub not_after: SystemTime,
    /// The credential for streams at the local gateways.
    pub credential: Option<GatewayCredential>,
    /// For gateways only: the keys that verify credentials, newest first.
    pub credential_keys: Vec<Vec<u8>>,
    pkcs8: Vec<u8>,
}

/// The reason for which a certificate cannot be used.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum LeafError {
    /// The chain is empty.
    #[error("the chain is empty")]
    Empty,
    /// The certificate cannot be parsed.
    #[error("the certificate cannot be read: {0}")]
    Certificate(String),
    /// The certificate does not name exactly one identity.
    #[error(transparent)]
    Name(#[from] PeerRefused),
    /// The key cannot be used.
    #[error("the certificate's key cannot be used: {0}")]
    Key(String),
}

impl Leaf {
    /// Creates a leaf from a chain, leaf first, and its key as PKCS#8 DER.
    ///
    /// # Errors
    /// [`LeafError`].
    pub fn new(chain: Vec<CertificateDer<'static>>, pkcs8: &[u8]) -> Result<Self, LeafError> {
        let first = chain.first().ok_or(LeafError::Empty)?;
        let spiffe = claimed_spiffe_id(first)?;
        let (not_before, not_after) =
            certificate::validity(first).map_err(|error| LeafError::Certificate(error.to_string()))?;
        let der = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(pkcs8.to_vec()));
        let key = rustls::crypto::aws_lc_rs::sign::any_ecdsa_type(&der).map_err(|e| LeafError::Key(e.to_string()))?;
        let certified = Arc::new(CertifiedKey::new(chain, key));
        certified.keys_match().map_err(|error| LeafError::Key(error.to_string()))?;
        Ok(Self {
            spiffe,
            certified,
            not_before,
            not_after,
            credential: None,
            credential_keys: Vec::new(),
            pkcs8: pkcs8.to_vec(),
        })
    }

    /// Adds the gateway credential and the keys that verify credentials.
    #[must_use]
    pub fn with_credential(mut self, credential: Option<GatewayCredential>, credential_keys: Vec<Vec<u8>>) -> Self {
        self.credential = credential;
        self.credential_keys = credential_keys;
        self
    }

    /// Returns the certificate chain, leaf first.
    #[must_use]
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.certified.cert
    }

    /// Returns the private key as PKCS#8 DER, for the Workload API.
    #[must_use]
    pub fn private_key(&self) -> &[u8] {
        &self.pkcs8
    }

    /// Returns true if peers accept the validity of the certificate at `now`.
    #[must_use]
    pub fn is_valid(&self, now: SystemTime) -> bool {
        now + crate::certificate::CLOCK_TOLERANCE >= self.not_before && now < self.not_after
    }
}

impl fmt::Debug for Leaf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Leaf").field("spiffe", &self.spiffe).field("not_after", &self.not_after).finish_non_exhaustive()
    }
}

/// The certificate of this process and the roots that it trusts. Clones share both.
#[derive(Clone)]
pub struct Identity(Arc<Shared>);

struct Shared {
    leaf: ArcSwap<Leaf>,
    trust: ArcSwap<TrustRoots>,
    /// Held while the roots are changed, so that new local roots cannot undo a new revocation list.
    trust_writer: parking_lot::ReentrantMutex<()>,
    trust_version: AtomicU64,
    leaf_changes: watch::Sender<u64>,
    trust_changes: watch::Sender<u64>,
    control_failures: Notify,
}

impl Identity {
    /// Creates an identity from a certificate and the known roots.
    #[must_use]
    pub fn new(leaf: Leaf, trust: TrustRoots) -> Self {
        Self(Arc::new(Shared {
            leaf: ArcSwap::from_pointee(leaf),
            trust: ArcSwap::from_pointee(trust),
            trust_writer: Default::default(),
            trust_version: AtomicU64::new(1),
            leaf_changes: watch::Sender::new(0),
            trust_changes: watch::Sender::new(1),
            control_failures: Notify::new(),
        }))
    }

    /// Returns the current certificate.
    #[must_use]
    pub fn leaf(&self) -> Arc<Leaf> {
        self.0.leaf.load_full()
    }

    /// Replaces the certificate, for new connections.
    pub fn set_leaf(&self, leaf: Leaf) {
        self.0.leaf.store(Arc::new(leaf));
        self.0.leaf_changes.send_modify(|count| *count += 1);
    }

    /// Returns the roots of all trust domains.
    #[must_use]
    pub fn trust(&self) -> Arc<TrustRoots> {
        self.0.trust.load_full()
    }

    /// Replaces the roots. If the new set has none of the local trust domain, the current ones are kept, because
    /// without them control could not be reached to correct the mistake.
    pub fn set_trust(&self, mut trust: TrustRoots) {
        let _writer = self.0.trust_writer.lock();
        trust.retain_domain(self.spiffe().trust_domain(), &self.trust());
        self.replace_trust(trust);
    }

    /// Replaces the roots, also by none at all.
    pub fn replace_trust(&self, trust: TrustRoots) {
        let _writer = self.0.trust_writer.lock();
        if trust.same_roots(&self.trust()) {
            return;
        }
        self.0.trust.store(Arc::new(trust));
        let version = self.0.trust_version.fetch_add(1, Ordering::AcqRel) + 1;
        self.0.trust_changes.send_replace(version);
    }

    /// Returns the number of changes of the roots.
    #[must_use]
    pub fn trust_version(&self) -> u64 {
        self.0.trust_version.load(Ordering::Acquire)
    }

    /// Returns a receiver that wakes at each change of the roots or revocation lists. Open connections must be checked
    /// again then.
    #[must_use]
    pub fn trust_changes(&self) -> watch::Receiver<u64> {
        self.0.trust_changes.subscribe()
    }

    /// Returns the roots of the local trust domain. The first one signs new certificates.
    #[must_use]
    pub fn local_roots(&self) -> Vec<CertificateDer<'static>> {
        self.trust().roots(self.spiffe().trust_domain()).to_vec()
    }

    /// Replaces the roots of the local trust domain.
    pub fn set_local_roots(&self, roots: impl IntoIterator<Item = CertificateDer<'static>>) {
        let _writer = self.0.trust_writer.lock();
        let mut trust = TrustRoots::clone(&self.trust());
        trust.replace(self.spiffe().trust_domain(), roots);
        self.set_trust(trust);
    }

    /// Returns the SPIFFE identity of this process.
    #[must_use]
    pub fn spiffe(&self) -> SpiffeId {
        self.0.leaf.load().spiffe.clone()
    }

    /// Reports that no stream to control could be opened. The task that renews the certificate then checks whether
    /// control refuses it.
    pub fn report_control_failure(&self) {
        self.0.control_failures.notify_waiters();
    }

    /// Ends at the next [`Identity::report_control_failure`].
    pub(crate) async fn control_failure(&self) {
        self.0.control_failures.notified().await;
    }

    /// Ends at the next [`Identity::set_leaf`].
    pub async fn renewed(&self) {
        // The sender lives as long as `self`.
        let _ = self.0.leaf_changes.subscribe().changed().await;
    }

    /// Returns a receiver that wakes at each new certificate. Unlike [`Identity::renewed`], it misses none between two
    /// waits.
    #[must_use]
    pub fn leaf_changes(&self) -> watch::Receiver<u64> {
        self.0.leaf_changes.subscribe()
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Identity({})", self.spiffe())
    }
}
