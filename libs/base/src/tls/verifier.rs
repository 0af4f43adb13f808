//! Verifies the certificate chain of a peer against the roots of its own trust domain only.

use std::{
    cell::Cell,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use isthmus_types::name::SpiffeId;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use webpki::{EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeIdIter, KeyUsage, VerifiedPath};

use super::{AllowedPeers, ClientAuth, PeerRefused, signature_cache};
use crate::{certificate, identity::Identity, spiffe::only_uri_name, trust::TrustRoots};

/// id-kp-serverAuth and id-kp-clientAuth (RFC 5280, 4.2.1.12).
const SERVER_AUTH: &[u8] = &[43, 6, 1, 5, 5, 7, 3, 1];
const CLIENT_AUTH: &[u8] = &[43, 6, 1, 5, 5, 7, 3, 2];

/// The source of the trusted roots.
#[derive(Debug)]
pub(super) enum RootSource {
    /// The roots of this identity at the time of the handshake.
    Current(Identity),
    /// These roots.
    Fixed(Arc<TrustRoots>),
}

/// The side of TLS on which the peer is.
#[derive(Clone, Copy, Debug)]
pub(super) enum Side {
    Server,
    Client,
}

#[derive(Debug)]
pub(super) struct PeerVerifier {
    roots: RootSource,
    allowed: AllowedPeers,
    client_auth: ClientAuth,
    algorithms: WebPkiSupportedAlgorithms,
}

impl PeerVerifier {
    pub(super) fn new(roots: RootSource, allowed: AllowedPeers, client_auth: ClientAuth) -> Self {
        let algorithms = rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms;
        Self { roots, allowed, client_auth, algorithms }
    }

    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: UnixTime,
        side: Side,
    ) -> Result<(), Error> {
        let roots = match &self.roots {
            RootSource::Current(identity) => identity.trust(),
            RootSource::Fixed(roots) => roots.clone(),
        };
        let id = verify(&roots, leaf, rest, now, side).map_err(refusal)?;
        if self.allowed.allows(&id) {
            Ok(())
        } else {
            Err(refusal(PeerRefused::Unexpected { id, expected: self.allowed.to_string() }))
        }
    }
}

fn refusal(reason: PeerRefused) -> Error {
    Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(reason))))
}

/// Verifies everything except whether the identity is allowed.
pub(super) fn verify(
    roots: &TrustRoots,
    leaf: &CertificateDer<'_>,
    rest: &[CertificateDer<'_>],
    now: UnixTime,
    side: Side,
) -> Result<SpiffeId, PeerRefused> {
    let entity =
        EndEntityCert::try_from(leaf).map_err(|error| PeerRefused::NotACertificate { reason: error.to_string() })?;
    let id = only_uri_name(&entity)?;
    let domain = id.trust_domain().clone();
    let anchors = roots.anchors(&domain);
    if anchors.is_empty() {
        return Err(PeerRefused::UnknownDomain { id, domain });
    }
    let in_force = |path: &VerifiedPath<'_>| match roots.expiry(&domain, path.anchor()) {
        Some(not_after) if now > not_after => Err(webpki::Error::CertExpired { time: now, not_after }),
        _ => Ok(()),
    };
    let algorithms = signature_cache::algorithms();
    let latest = now.as_secs().saturating_add(certificate::CLOCK_TOLERANCE.as_secs());
    let verify_at = |time| {
        entity.verify_for_usage(algorithms, anchors, rest, time, ChainUsage::new(side), None, Some(&in_force)).map(drop)
    };
    let verified = match verify_at(now) {
        // Only the start of the validity is tolerant. What has expired by now has also expired then.
        Err(webpki::Error::CertNotValidYet { not_before, .. }) if not_before.as_secs() <= latest => {
            verify_at(not_before)
        }
        verified => verified,
    };
    match verified {
        Ok(()) => roots.check_revocation(&id, [leaf].into_iter().chain(rest), None).map(|()| id),
        Err(webpki::Error::RequiredEkuNotFoundContext(_)) => {
            Err(PeerRefused::Unusable { id, reason: format!("it or its authority is not meant for a {side:?} of TLS") })
        }
        Err(error) => Err(explain(id, leaf, anchors.len(), error)),
    }
}

/// Checks the extended key usage along one chain. The leaf must name the use. An authority seldom names any, but is
/// restricted to those that it names.
struct ChainUsage {
    purpose: &'static [u8],
    /// A chain is built from its leaf, so the first certificate to be checked is the leaf.
    is_at_leaf: Cell<bool>,
}

impl ChainUsage {
    fn new(side: Side) -> Self {
        let purpose = match side {
            Side::Server => SERVER_AUTH,
            Side::Client => CLIENT_AUTH,
        };
        Self { purpose, is_at_leaf: Cell::new(true) }
    }
}

impl ExtendedKeyUsageValidator for ChainUsage {
    fn validate(&self, purposes: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        if self.is_at_leaf.replace(false) {
            KeyUsage::required(self.purpose).validate(purposes)
        } else {
            KeyUsage::required_if_present(self.purpose).validate(purposes)
        }
    }
}

fn explain(id: SpiffeId, leaf: &CertificateDer<'_>, roots: usize, error: webpki::Error) -> PeerRefused {
    let domain = id.trust_domain().clone();
    match error {
        webpki::Error::CertExpired { time, not_after } => {
            let seconds = time.as_secs().saturating_sub(not_after.as_secs());
            let is_over = certificate::validity(leaf)
                .is_ok_and(|(_, end)| end <= UNIX_EPOCH + Duration::from_secs(time.as_secs()));
            if is_over {
                PeerRefused::Expired { id, seconds }
            } else {
                PeerRefused::AuthorityExpired { id, domain, seconds }
            }
        }
        webpki::Error::CertNotValidYet { time, not_before } => {
            PeerRefused::NotYetValid { id, seconds: not_before.as_secs().saturating_sub(time.as_secs()) }
        }
        webpki::Error::UnknownIssuer | webpki::Error::InvalidSignatureForPublicKey => {
            PeerRefused::ForeignRoot { id, domain, roots, reason: error.to_string() }
        }
        other => PeerRefused::Unusable { id, reason: other.to_string() },
    }
}

fn tls12_unsupported() -> Error {
    Error::General("TLS 1.2 is not supported".into())
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(leaf, rest, now, Side::Server).map(|()| ServerCertVerified::assertion())
    }
    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _leaf: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(tls12_unsupported())
    }
    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, leaf, signed, &self.algorithms)
    }
    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for PeerVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }
    fn client_auth_mandatory(&self) -> bool {
        self.client_auth == ClientAuth::Required
    }
    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(leaf, rest, now, Side::Client).map(|()| ClientCertVerified::assertion())
    }
    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _leaf: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(tls12_unsupported())
    }
    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, leaf, signed, &self.algorithms)
    }
    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
