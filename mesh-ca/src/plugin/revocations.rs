//! Decides which revocation lists are in force, from `ca-crl.pem` and those that were in force before.
//!
//! A revocation is withdrawn only on purpose: by a later list of the same authority, or by an empty file. A file that is
//! missing, invalid or older changes nothing.

use std::{path::Path, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_base::{
    certificate, disk,
    trust::{InvalidList, MAX_REVOCATION_BYTES, RevocationList},
};
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, pem::PemObject};

use crate::{CaError, signer::Signer};

/// The operator's file, beside those of the plugin CA.
pub const ENTRY: &str = "ca-crl.pem";
/// The file with the lists in force, in the CA's directory and in the Secret that replicas share.
pub const FILE: &str = "revocations.json";
const FORMAT_VERSION: u32 = 1;
/// A list outlives its CA for this long, because it also revokes the renewals that the next CA has signed.
const RETENTION: Duration = Duration::from_secs(30 * 24 * 3600);

/// The reason for which `ca-crl.pem`, or one of its lists, is not in force.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RevocationError {
    /// The file has no list in PEM.
    #[error("it is not a sequence of X509 CRL blocks in PEM; convert DER with `openssl crl -inform DER`")]
    NotPem,
    /// A list cannot be used.
    #[error("{0}; provide one complete list for each authority, without certificates that have expired")]
    Invalid(#[from] InvalidList),
    /// No known authority signed a list.
    #[error("the list of {0} is not signed by this cluster's CA or one above it; remove it, or sign it with their key")]
    UnknownSigner(String),
    /// A later list of the same authority is in force.
    #[error("the list of {0} is older than the one in force; provide the latest")]
    Older(String),
    /// With the list in force, no process could reach control again.
    #[error(
        "the list of {0} revokes the CA that signs; replace the CA, and the list applies a minute after the new one signs"
    )]
    RevokesSigner(String),
}

/// The certificates by which lists are judged.
#[derive(Clone, Copy, Debug)]
pub struct Authorities<'a> {
    /// The trust anchors of the cluster, and the certificates above them.
    pub known: &'a [CertificateDer<'a>],
    /// The certificates that must not be revoked yet.
    pub signing: &'a [CertificateDer<'a>],
}

impl Authorities<'_> {
    /// Returns the key that signed a list. It needs no `cRLSign`, which Istio's tools and cert-manager leave out.
    fn key_of(&self, list: &RevocationList) -> Option<Vec<u8>> {
        let signer = self.known.iter().flat_map(certificate::parse).find(|authority| list.is_signed_by(authority))?;
        Some(signer.public_key().raw.to_vec())
    }
}

/// The revocation lists of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Revocations(pub Vec<RevocationList>);

impl Revocations {
    /// Applies the content of [`ENTRY`]. Returns what was refused; the other lists are applied.
    pub fn update(&mut self, pem: &[u8], authorities: Authorities<'_>) -> Vec<RevocationError> {
        if pem.trim_ascii().is_empty() {
            self.0.clear();
            return vec![];
        }
        let lists = match parse(pem) {
            Ok(lists) => lists,
            Err(error) => return vec![error],
        };
        let is_recent = |old: &RevocationList| lists.iter().all(|list| list.this_update < old.this_update + RETENTION);
        // The list of an earlier CA is needed until that is no longer trusted.
        self.0.retain(|old| lists.contains(old) || concerns_any(old, authorities.known) || is_recent(old));
        lists.into_iter().filter_map(|list| self.insert(list, authorities).err()).collect()
    }

    fn insert(&mut self, list: RevocationList, authorities: Authorities<'_>) -> Result<(), RevocationError> {
        if self.0.contains(&list) {
            return Ok(());
        }
        let Some(key) = authorities.key_of(&list) else { return Err(RevocationError::UnknownSigner(list.issuer)) };
        let is_replaced =
            |old: &RevocationList| old.issuer == list.issuer && authorities.key_of(old).as_ref() == Some(&key);
        let (replaced, mut lists): (Vec<_>, Vec<_>) = self.0.iter().cloned().partition(is_replaced);
        if replaced.iter().any(|old| old.this_update > list.this_update) {
            return Err(RevocationError::Older(list.issuer));
        }
        if revokes_any(&list, authorities.signing) {
            return Err(RevocationError::RevokesSigner(list.issuer));
        }
        lists.push(list);
        check_size(lists.iter().map(RevocationList::der))?;
        self.0 = lists;
        Ok(())
    }

    /// Returns true if a list names one of these certificates.
    #[must_use]
    pub fn revoke_any(&self, certificates: &[CertificateDer<'_>]) -> bool {
        self.0.iter().any(|list| revokes_any(list, certificates))
    }

    /// Returns true if one of these authorities has signed a list, or is named by one.
    #[must_use]
    pub fn concern_any(&self, authorities: &[CertificateDer<'_>]) -> bool {
        self.0.iter().any(|list| concerns_any(list, authorities))
    }

    /// Returns the lists as DER in base64.
    #[must_use]
    pub fn to_base64(&self) -> Vec<String> {
        self.0.iter().map(|list| STANDARD.encode(list.der())).collect()
    }

    /// Returns the content of [`FILE`].
    ///
    /// # Errors
    /// Fails if it cannot be encoded.
    pub fn encode(&self) -> Result<Vec<u8>, CaError> {
        Ok(disk::encode_versioned(FILE, FORMAT_VERSION, &self.to_base64())?)
    }

    /// Parses the content of [`FILE`].
    ///
    /// # Errors
    /// Fails if it is damaged, or from a later release.
    pub fn decode(bytes: &[u8]) -> Result<Self, CaError> {
        Self::decode_file(Path::new(FILE), bytes)
    }

    fn decode_file(path: &Path, bytes: &[u8]) -> Result<Self, CaError> {
        let texts: Vec<String> = disk::parse_versioned(path, FORMAT_VERSION, bytes)?;
        let lists = texts.iter().map(|text| RevocationList::from_der(&STANDARD.decode(text).unwrap_or_default()));
        let lists: Result<_, _> = lists.collect();
        lists.map(Self).map_err(|error| CaError::Damaged { path: path.to_owned(), reason: error.to_string() })
    }

    /// Reads the lists in force from the CA's directory.
    ///
    /// # Errors
    /// As [`Revocations::decode`], or if the disk fails.
    pub fn load(dir: &Path) -> Result<Self, CaError> {
        let path = dir.join(FILE);
        disk::read(&path)?.map_or_else(|| Ok(Self::default()), |bytes| Self::decode_file(&path, &bytes))
    }
}

/// Refuses a signer whose certificates nobody would accept.
pub(crate) fn check_signer(dir: &Path, signer: &Signer) -> Result<(), CaError> {
    if Revocations::load(dir)?.revoke_any(&signer.intermediates) {
        return Err(CaError::PermissionDenied(format!(
            "{ENTRY} has revoked this certificate authority; provide another one"
        )));
    }
    Ok(())
}

fn parse(pem: &[u8]) -> Result<Vec<RevocationList>, RevocationError> {
    let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(pem).collect();
    let lists = lists.ok().filter(|lists| !lists.is_empty()).ok_or(RevocationError::NotPem)?;
    check_size(lists.iter().map(AsRef::as_ref))?;
    Ok(lists.iter().map(|der| RevocationList::from_der(der)).collect::<Result<_, _>>()?)
}

fn check_size<'a>(lists: impl Iterator<Item = &'a [u8]>) -> Result<(), InvalidList> {
    if lists.map(<[u8]>::len).sum::<usize>() > MAX_REVOCATION_BYTES { Err(InvalidList::TooLarge) } else { Ok(()) }
}

fn revokes_any(list: &RevocationList, certificates: &[CertificateDer<'_>]) -> bool {
    certificates.iter().flat_map(certificate::parse).any(|one| list.revokes(&one) || list.revokes_lineage_of(&one))
}

fn concerns_any(list: &RevocationList, authorities: &[CertificateDer<'_>]) -> bool {
    authorities.iter().flat_map(certificate::parse).any(|one| list.is_signed_by(&one) || list.revokes(&one))
}
