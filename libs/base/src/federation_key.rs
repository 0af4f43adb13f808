//! Stores the federation key of a cluster: PKCS#8 DER, mode 0600. The first process that needs it creates it.

use std::path::{Path, PathBuf};

use isthmus_wire::signing::FederationKey;
use serde::{Deserialize, Serialize};

use crate::{
    disk::{self, DiskError},
    membership::Blob,
};

/// The other clusters of the mesh in which a federation key was used. The file lies beside the key, and so outlives the
/// state of the member and of control.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownMembers {
    /// The public key. The file says nothing about a later key.
    pub key: Blob,
    /// The names of the clusters.
    pub clusters: Vec<String>,
    /// The federation keys that were ejected, the latest last. A restore of an older backup ejects them again.
    pub ejected_keys: Vec<Blob>,
}

impl KnownMembers {
    /// The name of the file, and of its entry in the key's Secret.
    pub const FILE: &str = "members.json";
    /// The format of the file.
    pub const VERSION: u32 = 1;
}

/// The key to which a rotation leads. Its file lies beside the key until the rotation has ended.
#[derive(Clone, Serialize, Deserialize)]
pub struct NextKey {
    /// The private key, as PKCS#8 DER.
    key: Blob,
    /// The clusters for which the rotation does not wait.
    pub ignore: Vec<String>,
}

impl NextKey {
    /// The name of the file, and of its entry in the key's Secret.
    pub const FILE: &str = "next-key.json";
    /// The format of the file.
    pub const VERSION: u32 = 1;

    /// Generates a key.
    ///
    /// # Errors
    /// [`KeyError::Random`].
    pub fn generate() -> Result<Self, KeyError> {
        Ok(Self { key: Blob(FederationKey::generate_pkcs8().map_err(KeyError::Random)?), ignore: vec![] })
    }

    /// Reads the content of the file at `path`. It is empty in a Secret whose rotation has ended.
    ///
    /// # Errors
    /// Fails if the content is damaged or of another version.
    pub fn parse(path: &Path, bytes: &[u8]) -> Result<Option<Self>, DiskError> {
        (!bytes.is_empty()).then(|| disk::parse_versioned(path, Self::VERSION, bytes)).transpose()
    }

    /// Returns the private key as PKCS#8 DER.
    #[must_use]
    pub fn pkcs8(&self) -> &[u8] {
        &self.key.0
    }
}

/// The private keys of a cluster. Control and the member both sign with the key that the membership names.
#[derive(Clone)]
#[non_exhaustive]
pub struct KeyRing {
    /// The key in the key's file.
    pub current: FederationKey,
    /// The key in [`NextKey::FILE`].
    pub next: Option<FederationKey>,
}

impl KeyRing {
    /// Creates a ring with one key.
    #[must_use]
    pub fn new(current: FederationKey) -> Self {
        Self { current, next: None }
    }

    /// Reads the content of the key's file at `path`, and the next key.
    ///
    /// # Errors
    /// [`KeyError::Malformed`].
    pub fn parse(path: &Path, der: &[u8], next: Option<&NextKey>) -> Result<Self, KeyError> {
        let next = next.map(|next| parse(&path.with_file_name(NextKey::FILE), next.pkcs8())).transpose()?;
        Ok(Self { current: parse(path, der)?, next })
    }

    /// Reads the key's file and the next key beside it. Returns `None` if there is no key.
    ///
    /// # Errors
    /// Fails if a file is unreadable or damaged.
    pub fn load(path: &Path) -> Result<Option<Self>, KeyError> {
        // A rotation moves the next key into the key's file, so the other order could miss it in both files.
        let next_path = path.with_file_name(NextKey::FILE);
        let next = NextKey::parse(&next_path, &disk::read(&next_path)?.unwrap_or_default())?;
        disk::read(path)?.map(|der| Self::parse(path, &der, next.as_ref())).transpose()
    }

    /// Returns the private key of a public key.
    #[must_use]
    pub fn find(&self, public: &[u8]) -> Option<&FederationKey> {
        std::iter::once(&self.current).chain(&self.next).find(|key| key.public() == public)
    }

    /// Returns the key that signs. `named` is the key in the cluster's join entry, if that is known.
    #[must_use]
    pub fn signer(&self, named: Option<&[u8]>) -> &FederationKey {
        named.and_then(|public| self.find(public)).unwrap_or(&self.current)
    }
}

/// The reason for which there is no federation key.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The file cannot be read or created.
    #[error("federation key")]
    Disk(#[from] DiskError),
    /// The system has no randomness.
    #[error("cannot make a federation key: {0}")]
    Random(String),
    /// The file holds something else.
    #[error("{path} holds no Ed25519 key in PKCS#8 ({reason}); restore it from a backup: other clusters know \
             this cluster by it", path = .path.display())]
    Malformed {
        /// The path of the file.
        path: PathBuf,
        /// The message of the parser.
        reason: String,
    },
}

/// Reads the key, or creates it if the file does not exist. Two processes that race get the same key.
///
/// # Errors
/// [`KeyError`]. A damaged file is never replaced, because other clusters know this cluster by its key.
pub fn load_or_create(path: impl AsRef<Path>) -> Result<FederationKey, KeyError> {
    let path = path.as_ref();
    let der = match disk::read(path)? {
        Some(der) => der,
        None => {
            if let Some(dir) = path.parent() {
                disk::make_dir(dir)?;
            }
            disk::create_atomic(path, &FederationKey::generate_pkcs8().map_err(KeyError::Random)?)?;
            disk::read(path)?.unwrap_or_default()
        }
    };
    parse(path, &der)
}

fn parse(path: &Path, der: &[u8]) -> Result<FederationKey, KeyError> {
    FederationKey::from_pkcs8(der).map_err(|reason| KeyError::Malformed { path: path.to_owned(), reason })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_is_created_once_and_a_damaged_file_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("deep/federation.key");
        let first = load_or_create(&path).unwrap().public();
        assert_eq!(load_or_create(&path).unwrap().public(), first);
        std::fs::write(&path, b"cut").unwrap();
        assert!(matches!(load_or_create(&path), Err(KeyError::Malformed { .. })));
        assert_eq!(std::fs::read(&path).unwrap(), b"cut");
    }
}
