//! Follows the trust in the peer of an open connection.
//!
//! The trust ends when the peer's trust domain is removed or a certificate of its chain is revoked. It outlasts the
//! expiry of the certificate and the retirement of its root, so renewals and rotations interrupt nothing.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use rustls_pki_types::CertificateDer;
use tokio::sync::oneshot;

use crate::{identity::Identity, spiffe::PeerRefused, trust::TrustRoots};

/// A peer that has passed a handshake.
#[derive(Debug)]
pub struct VerifiedPeer {
    identity: Identity,
    chain: Vec<CertificateDer<'static>>,
    /// The roots at the handshake. The peer's may be retired first and revoked later.
    first_roots: Arc<TrustRoots>,
    /// The last [`Identity::trust_version`] under which the peer passed, or 0.
    passed: AtomicU64,
}

impl VerifiedPeer {
    /// Takes the chain that a handshake of `identity` has just accepted.
    #[must_use]
    pub fn new(identity: &Identity, chain: &[CertificateDer<'_>]) -> Self {
        let chain = chain.iter().map(|certificate| certificate.clone().into_owned()).collect();
        Self { identity: identity.clone(), chain, first_roots: identity.trust(), passed: AtomicU64::new(0) }
    }

    /// Checks that the peer is still trusted. It costs two atomic loads unless roots or revocation lists have changed.
    ///
    /// # Errors
    /// [`PeerRefused::UnknownDomain`], [`PeerRefused::Revoked`].
    pub fn check(&self) -> Result<(), PeerRefused> {
        let version = self.identity.trust_version();
        if self.passed.load(Ordering::Relaxed) != version {
            self.identity.trust().check_open_since(&self.chain, Some(&self.first_roots))?;
            self.passed.store(version, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Ends when the peer is no longer trusted.
    pub async fn distrusted(&self) -> PeerRefused {
        let mut changes = self.identity.trust_changes();
        loop {
            if let Err(reason) = self.check() {
                return reason;
            }
            // The sender lives as long as `self.identity`.
            let _ = changes.changed().await;
        }
    }

    /// Returns a watch for a stream, which fails `delay` after the trust has ended. It needs a Tokio runtime.
    #[must_use]
    pub fn watch(self, delay: Duration) -> TrustWatch {
        let (mut sender, receiver) = oneshot::channel();
        tokio::spawn(async move {
            let reason = tokio::select! {
                reason = self.distrusted() => reason,
                () = sender.closed() => return,
            };
            tokio::time::sleep(delay).await;
            let _ = sender.send(Box::new(reason));
        });
        TrustWatch { receiver: Some(receiver), reason: None }
    }
}

/// Fails the reads and writes of a stream whose peer is no longer trusted. The default never fails.
#[derive(Debug, Default)]
pub struct TrustWatch {
    receiver: Option<oneshot::Receiver<Box<PeerRefused>>>,
    reason: Option<Box<PeerRefused>>,
}

impl TrustWatch {
    /// Checks the trust without taking a lock, and wakes the task when it ends.
    ///
    /// # Errors
    /// The peer is no longer trusted.
    pub fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if let Some(Poll::Ready(reason)) = self.receiver.as_mut().map(|receiver| Pin::new(receiver).poll(cx)) {
            self.receiver = None;
            self.reason = reason.ok();
        }
        match &self.reason {
            Some(reason) => Err(io::Error::new(io::ErrorKind::ConnectionAborted, reason.to_string())),
            None => Ok(()),
        }
    }
}
