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
    FederationKey::from_pkcs8(&der).map_err(|reason| KeyError::Malformed { path: path.to_owned(), reason })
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
