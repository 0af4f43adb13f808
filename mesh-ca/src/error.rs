//! The errors of the CA, and those of a plugin CA that cannot be used.

use std::path::PathBuf;

use isthmus_base::{disk::DiskError, identity::LeafError};
use isthmus_types::name::{InvalidName, TrustDomain};

use crate::token::TokenError;

/// An error of the CA.
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    /// A file in the CA's directory cannot be read or written.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// A file in the CA's directory has invalid content.
    #[error("{path} does not hold a usable CA: {reason}; restore it from a backup, or remove it and \
             enrol every workload again",
            path = .path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
    /// The directory belongs to the CA of another cluster.
    #[error("{path} is the CA of trust domain {found}, not of {expected}: is it the directory of another cluster?",
            path = .path.display())]
    TrustDomainMismatch {
        /// The file.
        path: PathBuf,
        /// The trust domain in the file.
        found: TrustDomain,
        /// The trust domain of this cluster.
        expected: TrustDomain,
    },
    /// The plugin CA cannot be used.
    #[error(transparent)]
    Plugin(#[from] PluginCaError),
    /// The certificate of the signer has expired.
    #[error("the certificate of the certificate authority has expired, so no certificate is issued; provide a new one")]
    SignerExpired,
    /// There are already as many trust anchors as other clusters accept for one trust domain.
    #[error(
        "{max} certificate authorities signed within the lifetime of a certificate, and no more are accepted; keep the \
         current one until the certificates of the first have expired"
    )]
    TooManyAnchors {
        /// The largest number of trust anchors.
        max: usize,
    },
    /// The certificate request cannot be used.
    #[error("the certificate request is refused: {0}")]
    InvalidRequest(String),
    /// The enrolment token cannot be used.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// A part of the requested identity is not a valid name.
    #[error(transparent)]
    Name(#[from] InvalidName),
    /// The caller has neither an enrolment token nor an identity of this trust domain.
    #[error("{0}")]
    PermissionDenied(String),
    /// A key or a signature could not be made.
    #[error("no certificate can be issued: {0}")]
    Crypto(String),
    /// The certificate that was just issued cannot be parsed.
    #[error("the issued certificate cannot be used")]
    Leaf(#[from] LeafError),
}

impl From<rcgen::Error> for CaError {
    fn from(error: rcgen::Error) -> Self {
        Self::Crypto(error.to_string())
    }
}

/// The files of a plugin CA cannot be used. The message names the first file at fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{location}, entry {entry}: {reason}; {remedy}")]
pub struct PluginCaError {
    /// The Secret or the directory.
    pub location: String,
    /// The name of the file.
    pub entry: &'static str,
    /// The reason.
    pub reason: String,
    /// How to correct it.
    pub remedy: &'static str,
}
