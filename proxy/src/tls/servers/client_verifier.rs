//! Verifies the certificates of clients outside the mesh: by roots and revocation lists, then by names and hashes.

use std::sync::Arc;

use isthmus_mesh::model::{credential::Pem, ingress::ClientValidation};
use isthmus_runtime::tls::external::{self, Version1Verifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::{WebPkiSupportedAlgorithms, aws_lc_rs},
    server::{
        WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime, pem::PemObject};

use super::client_certificate::ClientCertificate;

#[derive(Debug)]
pub(super) struct ClientVerifier {
    settings: ClientValidation,
    /// `None`: any certificate is accepted.
    by_roots: Option<Arc<dyn ClientCertVerifier>>,
    version1: Version1Verifier,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientVerifier {
    pub(super) fn new(settings: &ClientValidation, roots: &[Arc<Pem>]) -> Result<Self, String> {
        let by_roots = (!settings.accepts_any).then(|| by_roots(roots)).transpose()?;
        let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
        Ok(Self {
            settings: settings.clone(),
            by_roots,
            version1: Version1Verifier::new(roots.iter().map(Arc::as_ref)),
            algorithms,
        })
    }

    pub(super) fn admits(&self, chain: &[CertificateDer<'_>]) -> bool {
        match chain.split_first() {
            Some((leaf, issuers)) => self.verify_client_cert(leaf, issuers, UnixTime::now()).is_ok(),
            None => !self.client_auth_mandatory(),
        }
    }

    fn is_listed(&self, certificate: &ClientCertificate) -> bool {
        let ClientValidation { subject_alt_names: names, key_hashes, hashes, .. } = &self.settings;
        let is_pinned = hashes.contains(&certificate.hash) || key_hashes.contains(&certificate.key_hash);
        (names.is_empty() || certificate.names.iter().any(|(_, name)| names.contains(name)))
            && (is_pinned || hashes.is_empty() && key_hashes.is_empty())
    }
}

fn by_roots(credentials: &[Arc<Pem>]) -> Result<Arc<dyn ClientCertVerifier>, String> {
    let (mut roots, mut lists) = (RootCertStore::empty(), vec![]);
    for pem in credentials {
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem.roots.as_bytes()).map_while(Result::ok));
        let read: Result<Vec<_>, _> =
            CertificateRevocationListDer::pem_slice_iter(pem.revocations.as_bytes()).collect();
        let read = read.ok().filter(|read| !read.is_empty() || pem.revocations.trim().is_empty());
        lists.extend(read.ok_or("the revocation list is not valid PEM")?);
    }
    let builder = WebPkiClientVerifier::builder_with_provider(roots.into(), aws_lc_rs::default_provider().into());
    builder.with_crls(lists).build().map_err(|error| format!("clients cannot be verified: {error}"))
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        !self.settings.optional && !self.settings.accepts_any
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.by_roots.as_ref().map_or(&[], |verifier| verifier.root_hint_subjects())
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let Some(by_roots) = &self.by_roots else { return Ok(ClientCertVerified::assertion()) };
        let verified = match self.version1.verify(leaf, now) {
            Some(verified) => verified.map(|()| ClientCertVerified::assertion())?,
            None => by_roots.verify_client_cert(leaf, issuers, now)?,
        };
        let is_listed = ClientCertificate::parse(leaf).is_some_and(|certificate| self.is_listed(&certificate));
        if is_listed { Ok(verified) } else { Err(CertificateError::ApplicationVerificationFailure.into()) }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        external::verify_tls12_signature(message, leaf, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        external::verify_tls13_signature(message, leaf, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
