//! Stores the plugin CA that signs in the CA's directory, as `signing.json`.
//!
//! The operator may replace, break or remove the original files at any time, also while control is not running. The
//! stored copy keeps signing until another CA has been announced. Each copy has a higher generation than the one
//! before, which tells replicas apart from older copies. A self-signed root that a rotation has created is stored in the
//! same way.

use std::{collections::BTreeMap, path::Path, time::SystemTime};

use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_base::disk;
use isthmus_types::name::TrustDomain;
use serde::{Deserialize, Serialize};

use super::{FileContents, PluginCa};
use crate::{CaError, signer::Signer};

/// The name of the file.
pub(crate) const FILE: &str = "signing.json";
/// The format of the file.
const FORMAT_VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredSigner {
    trust_domain: TrustDomain,
    #[serde(rename = "number")]
    generation: u64,
    /// The four files, in base64.
    #[serde(rename = "entries")]
    files: BTreeMap<String, String>,
}

impl PluginCa {
    /// Loads the plugin CA that signs from a CA's directory. Returns `None` if a self-signed root signs, or nothing
    /// yet.
    ///
    /// # Errors
    /// Fails if the stored CA can no longer sign, or belongs to another cluster.
    pub fn load(dir: &Path, domain: &TrustDomain, now: SystemTime) -> Result<Option<Self>, CaError> {
        let path = dir.join(FILE);
        disk::read(&path)?.map(|bytes| Self::parse(&path, &bytes, domain, now)).transpose()
    }

    /// Parses what [`serialize`] wrote. `path` is used in messages only.
    pub(crate) fn parse(path: &Path, bytes: &[u8], domain: &TrustDomain, now: SystemTime) -> Result<Self, CaError> {
        let stored: StoredSigner = disk::parse_versioned(path, FORMAT_VERSION, bytes)?;
        if stored.trust_domain != *domain {
            let found = stored.trust_domain;
            let expected = domain.clone();
            return Err(CaError::TrustDomainMismatch { path: path.to_owned(), found, expected });
        }
        let mut plugin = Self::decode(path, stored.files, domain, now)?;
        plugin.signer.generation = stored.generation;
        Ok(plugin)
    }

    /// Reads what [`encode_files`] returned.
    pub(crate) fn decode(
        path: &Path,
        files: BTreeMap<String, String>,
        domain: &TrustDomain,
        now: SystemTime,
    ) -> Result<Self, CaError> {
        let damaged = |reason: String| CaError::Damaged { path: path.to_owned(), reason };
        let decode = |(name, text): (String, String)| {
            let bytes = STANDARD.decode(text).map_err(|error| damaged(error.to_string()))?;
            Ok::<_, CaError>((name, bytes))
        };
        let files: FileContents = files.into_iter().map(decode).collect::<Result<_, _>>()?;
        Ok(Self::read(&path.display().to_string(), &files, domain, now)?)
    }
}

/// Returns the content of the file, or `None` if a self-signed root signs.
pub(crate) fn serialize(signer: &Signer, generation: u64, domain: &TrustDomain) -> Result<Option<Vec<u8>>, CaError> {
    if signer.plugin_files.is_none() {
        return Ok(None);
    }
    let stored = StoredSigner { trust_domain: domain.clone(), generation, files: encode_files(signer) };
    Ok(Some(disk::encode_versioned(FILE, FORMAT_VERSION, &stored)?))
}

/// Returns the generation of `signer`: that of the stored copy if it is the same signer, or else one more.
pub(crate) fn next_generation(dir: &Path, signer: &Signer) -> u64 {
    let stored = disk::load_versioned::<StoredSigner>(dir.join(FILE), FORMAT_VERSION).ok().flatten();
    let is_same = |stored: &StoredSigner| stored.files == encode_files(signer);
    stored.map_or(signer.generation, |stored| stored.generation + u64::from(!is_same(&stored)))
}

pub(crate) fn encode_files(signer: &Signer) -> BTreeMap<String, String> {
    let files = signer.plugin_files.iter().flatten();
    files.map(|(name, bytes)| (name.clone(), STANDARD.encode(bytes))).collect()
}

/// Returns the local file if its generation is higher, or `None` if the shared one wins.
pub(crate) fn merge_files(local: &[u8], shared: &[u8]) -> Option<Vec<u8>> {
    let generation = |bytes: &[u8]| {
        disk::parse_versioned::<StoredSigner>(FILE, FORMAT_VERSION, bytes).ok().map(|stored| stored.generation)
    };
    (generation(local)? > generation(shared)?).then(|| local.to_vec())
}
