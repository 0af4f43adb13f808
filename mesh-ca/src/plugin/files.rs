//! Reads and checks the files of a plugin CA, one by one.

use std::time::SystemTime;

use isthmus_base::{certificate, tls::PeerRefused};
use rcgen::KeyPair;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use crate::{error::PluginCaError, signer::key_matches};

use super::{
    FileContents,
    layout::{self, Layout},
};

/// The most certificates that may lead from the signer to its root. webpki follows no longer chain, and every handshake
/// carries them.
const MAX_CHAIN_LENGTH: usize = 4;

pub(super) const REISSUE_REMEDY: &str =
    "have your certificate authority issue a certificate that may sign others (CA:TRUE, keyCertSign)";
const CONSTRAINT_REMEDY: &str = "have it issued without that constraint (constraints on DNS names work); the mesh itself \
                                 accepts a cluster's certificate authority only for that cluster's trust domain";
const CLOCK_REMEDY: &str = "wait until then, or correct the clock";

type Validity = (SystemTime, SystemTime);

/// The contents of the files, and their location for messages.
pub(super) struct PluginFiles<'a> {
    location: &'a str,
    contents: &'a FileContents,
    pub(super) layout: &'static Layout,
}

impl<'a> PluginFiles<'a> {
    pub(super) fn new(location: &'a str, contents: &'a FileContents) -> Self {
        Self { location, contents, layout: Layout::of(contents) }
    }

    pub(super) fn error(&self, entry: &'static str, reason: impl Into<String>, remedy: &'static str) -> PluginCaError {
        PluginCaError { location: self.location.to_owned(), entry, reason: reason.into(), remedy }
    }

    /// Returns the files as they are stored.
    pub(super) fn stored_files(&self) -> FileContents {
        layout::as_pem_files(self.contents)
    }

    fn bytes(&self, entry: &'static str) -> Result<&[u8], PluginCaError> {
        self.contents
            .get(entry)
            .map(Vec::as_slice)
            .ok_or_else(|| self.error(entry, "it is missing", self.layout.format_remedy))
    }

    fn certificates(&self, entry: &'static str) -> Result<Vec<CertificateDer<'static>>, PluginCaError> {
        let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(self.bytes(entry)?).collect();
        certificates
            .map_err(|error| self.error(entry, format!("it is not valid PEM: {error}"), self.layout.format_remedy))
    }

    /// Returns the certificate that signs, and its validity.
    pub(super) fn certificate(&self, now: SystemTime) -> Result<(CertificateDer<'static>, Validity), PluginCaError> {
        let first = self.certificates(self.layout.certificate)?.into_iter().next();
        let first = first.ok_or_else(|| {
            self.error(self.layout.certificate, "it contains no certificate", self.layout.format_remedy)
        })?;
        let validity = self.check_can_sign(self.layout.certificate, &first, now)?;
        self.check_subject(&first)?;
        Ok((first, validity))
    }

    /// Returns the validity of a certificate that may sign now, or else an error.
    fn check_can_sign(
        &self,
        entry: &'static str,
        der: &CertificateDer<'_>,
        now: SystemTime,
    ) -> Result<Validity, PluginCaError> {
        let invalid = |reason: String| self.error(entry, reason, self.layout.format_remedy);
        let (_, parsed) =
            X509Certificate::from_der(der).map_err(|error| invalid(format!("it is not a certificate: {error}")))?;
        let (not_before, not_after) = certificate::validity(der).map_err(|error| invalid(error.to_string()))?;
        let name = parsed.subject().to_string();
        if now > not_after {
            return Err(self.error(
                entry,
                format!("{name} expired at {}", parsed.validity().not_after),
                self.layout.renew_remedy,
            ));
        }
        if now < not_before {
            let reason = format!("{name} is not valid before {}", parsed.validity().not_before);
            return Err(self.error(entry, reason, CLOCK_REMEDY));
        }
        if !parsed.is_ca() {
            return Err(self.error(entry, format!("{name} is not a certificate authority (CA:FALSE)"), REISSUE_REMEDY));
        }
        let usage = parsed.key_usage().map_err(|error| invalid(error.to_string()))?;
        if usage.is_some_and(|usage| !usage.value.key_cert_sign()) {
            return Err(self.error(
                entry,
                format!("{name} may not sign certificates (no keyCertSign)"),
                REISSUE_REMEDY,
            ));
        }
        Ok((not_before, not_after))
    }

    /// Refuses a subject that rcgen could not copy into leaves: it supports one attribute for each part of the name.
    fn check_subject(&self, der: &CertificateDer<'_>) -> Result<(), PluginCaError> {
        let Ok((_, parsed)) = X509Certificate::from_der(der) else { return Ok(()) };
        if parsed.subject().iter().all(|part| part.iter().count() == 1) {
            return Ok(());
        }
        let reason = format!("{} has several attributes in one part of its subject", parsed.subject());
        let remedy = "have a certificate issued with one attribute for each part, such as O=…, CN=…";
        Err(self.error(self.layout.certificate, reason, remedy))
    }

    /// Returns the private key of `certificate`.
    pub(super) fn key(&self, certificate: &CertificateDer<'_>) -> Result<KeyPair, PluginCaError> {
        let unreadable = || {
            let reason = "it contains no private key that can be read (RSA, ECDSA or Ed25519, as PKCS#1, SEC1 or PKCS#8, not encrypted)";
            self.error(self.layout.key, reason, self.layout.format_remedy)
        };
        let der = PrivateKeyDer::from_pem_slice(self.bytes(self.layout.key)?).map_err(|_| unreadable())?;
        let algorithms = [
            &rcgen::PKCS_RSA_SHA256,
            &rcgen::PKCS_ECDSA_P256_SHA256,
            &rcgen::PKCS_ECDSA_P384_SHA384,
            &rcgen::PKCS_ECDSA_P521_SHA512,
            &rcgen::PKCS_ED25519,
        ];
        let key = algorithms.into_iter().find_map(|algorithm| KeyPair::from_der_and_sign_algo(&der, algorithm).ok());
        let key = key.ok_or_else(unreadable)?;
        if !key_matches(&key, certificate) {
            let reason = format!("it is not the key of {}", self.layout.certificate);
            return Err(self.error(self.layout.key, reason, self.layout.key_remedy));
        }
        Ok(key)
    }

    /// Returns the roots that may sign now, and fails if there is none.
    pub(super) fn roots(&self, now: SystemTime) -> Result<Vec<CertificateDer<'static>>, PluginCaError> {
        let mut first_error = None;
        let mut valid = Vec::new();
        for root in self.certificates(self.layout.root)? {
            match self.check_can_sign(self.layout.root, &root, now) {
                Ok(_) => valid.push(root),
                Err(error) => drop(first_error.get_or_insert(error)),
            }
        }
        if valid.is_empty() {
            return Err(first_error.unwrap_or_else(|| {
                self.error(self.layout.root, "it contains no certificate", self.layout.format_remedy)
            }));
        }
        Ok(valid)
    }

    /// Returns the certificates to send after each leaf. Roots are left out: a client without the root would not trust
    /// it anyway.
    pub(super) fn intermediates(
        &self,
        certificate: &CertificateDer<'static>,
        roots: &[CertificateDer<'static>],
    ) -> Result<Vec<CertificateDer<'static>>, PluginCaError> {
        // Without cert-chain.pem the root must have signed the certificate itself.
        let above = if self.contents.contains_key(self.layout.chain) {
            self.certificates(self.layout.chain)?
        } else {
            Vec::new()
        };
        let mut intermediates = Vec::new();
        for candidate in std::iter::once(certificate).chain(&above) {
            if !roots.contains(candidate) && !intermediates.contains(candidate) {
                intermediates.push(candidate.clone());
            }
        }
        if intermediates.len() > MAX_CHAIN_LENGTH {
            let reason = format!(
                "it contains {} certificates, and at most {MAX_CHAIN_LENGTH} may lead to the root",
                intermediates.len()
            );
            return Err(self.error(self.layout.chain, reason, self.layout.chain_remedy));
        }
        Ok(intermediates)
    }

    /// Names the first certificate with a name constraint on URIs. webpki verifies no workload under such a certificate.
    pub(super) fn uri_constraint_error(&self) -> Option<PluginCaError> {
        [self.layout.certificate, self.layout.root, self.layout.chain].into_iter().find_map(|entry| {
            let certificates = self.certificates(entry).ok()?;
            let constrained = certificates.iter().flat_map(certificate::parse).find(has_uri_constraint)?;
            let reason = format!(
                "{} has a name constraint on URIs, and URI constraints are not supported",
                constrained.subject()
            );
            Some(self.error(entry, reason, CONSTRAINT_REMEDY))
        })
    }

    /// Explains why the test leaf could not be verified under the root.
    pub(super) fn chain_error(&self, error: &PeerRefused) -> PluginCaError {
        match error {
            PeerRefused::ForeignRoot { .. } => self.error(
                self.layout.chain,
                format!("it does not lead to {}", self.layout.root),
                self.layout.chain_remedy,
            ),
            PeerRefused::AuthorityExpired { seconds, .. } => self.error(
                self.layout.chain,
                format!("one of its certificates expired {seconds} s ago"),
                self.layout.renew_remedy,
            ),
            other => self.error(
                self.layout.chain,
                format!("no certificate can be verified with it: {other}"),
                self.layout.chain_remedy,
            ),
        }
    }
}

fn has_uri_constraint(certificate: &X509Certificate<'_>) -> bool {
    let Ok(Some(constraints)) = certificate.name_constraints() else { return false };
    let lists = constraints.value.permitted_subtrees.iter().chain(&constraints.value.excluded_subtrees);
    lists.flatten().any(|subtree| matches!(subtree.base, GeneralName::URI(_)))
}
