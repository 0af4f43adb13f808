//! The keys of gateway credentials: stored on disk, rotated, and shared between the replicas of control.
//!
//! Gateways receive the keys together with their certificate. So a new key is announced first, signs once every gateway
//! has renewed its certificate, and stays valid while credentials made with it are in use. That takes three keys at a
//! time.
//!
//! All replicas use one list. Of two lists the newest keys of both are kept, so the order in which lists are merged
//! does not matter.

use std::{
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_base::disk;
use serde::{Deserialize, Serialize};

use crate::{CaError, crypto};

/// The format of the file.
const FORMAT_VERSION: u32 = 1;
/// The name of the file.
pub(crate) const FILE: &str = "pass-roots.json";
/// One key is announced, one signs, one is retiring.
const MAX_KEYS: usize = 3;
/// The length of a key, in bytes.
const KEY_LENGTH: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredKey {
    key: String,
    /// In Unix seconds.
    #[serde(rename = "made")]
    created_at: u64,
}

/// The credential keys of a cluster, newest first. There is at least one.
pub struct CredentialKeys {
    file: PathBuf,
    keys: Vec<StoredKey>,
    rotation_interval: Duration,
    announce_period: Duration,
}

impl CredentialKeys {
    /// Opens the keys in a CA's directory, or creates the first one. The next key is created when the newest reaches
    /// the age `rotation_interval`. A key signs once it is `announce_period` old, which must be at least the lifetime
    /// of a certificate.
    ///
    /// # Errors
    /// Fails if the disk does, or if the file is damaged. A damaged file is not replaced, because its keys may be in
    /// use.
    pub fn open_or_create(dir: &Path, rotation_interval: Duration, announce_period: Duration) -> Result<Self, CaError> {
        let file = dir.join(FILE);
        let keys = disk::load_versioned::<Vec<StoredKey>>(&file, FORMAT_VERSION)?.unwrap_or_default();
        let mut opened = Self { file, keys, rotation_interval, announce_period };
        if opened.all().is_empty() {
            opened.add_key(SystemTime::now())?;
        }
        Ok(opened)
    }

    /// Creates the next key if it is due.
    ///
    /// # Errors
    /// Fails if the disk does. The keys are then unchanged.
    pub fn rotate(&mut self, now: SystemTime) -> Result<(), CaError> {
        if self.is_due(now) { self.add_key(now) } else { Ok(()) }
    }

    fn is_due(&self, now: SystemTime) -> bool {
        self.keys.first().is_none_or(|newest| age(newest, now) >= self.rotation_interval)
    }

    fn add_key(&mut self, now: SystemTime) -> Result<(), CaError> {
        self.persist(self.with_new_key(now)?)
    }

    fn with_new_key(&self, now: SystemTime) -> Result<Vec<StoredKey>, CaError> {
        let key = STANDARD.encode(crypto::random_bytes(KEY_LENGTH)?);
        let created_at = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        Ok(newest_keys(self.keys.iter().cloned().chain([StoredKey { key, created_at }])))
    }

    fn persist(&mut self, keys: Vec<StoredKey>) -> Result<(), CaError> {
        if keys != self.keys {
            disk::store_versioned(&self.file, FORMAT_VERSION, &keys)?;
        }
        self.keys = keys;
        Ok(())
    }

    /// Returns the content of the file, including the next key if it is due. The next key takes effect only once it
    /// comes back through [`CredentialKeys::merge`].
    pub(crate) fn proposal(&self, now: SystemTime) -> Result<Vec<u8>, CaError> {
        let keys = if self.is_due(now) { self.with_new_key(now)? } else { self.keys.clone() };
        Ok(disk::encode_versioned(&self.file, FORMAT_VERSION, &keys)?)
    }

    /// Adds the keys of another list.
    pub(crate) fn merge(&mut self, bytes: &[u8]) -> Result<(), CaError> {
        let other: Vec<StoredKey> = disk::parse_versioned(&self.file, FORMAT_VERSION, bytes)?;
        self.persist(newest_keys(self.keys.iter().cloned().chain(other)))
    }

    /// Returns the keys that gateways accept, newest first.
    #[must_use]
    pub fn all(&self) -> Vec<Vec<u8>> {
        self.keys
            .iter()
            .filter_map(|stored| STANDARD.decode(&stored.key).ok())
            .filter(|key| key.len() == KEY_LENGTH)
            .collect()
    }

    /// Returns the key that signs: the newest that every gateway has, or else the oldest.
    #[must_use]
    pub fn signing_key(&self, now: SystemTime) -> Option<Vec<u8>> {
        let announced = self.keys.iter().find(|key| age(key, now) >= self.announce_period).or(self.keys.last())?;
        STANDARD.decode(&announced.key).ok()
    }
}

/// Returns the newest keys, without duplicates.
fn newest_keys(keys: impl IntoIterator<Item = StoredKey>) -> Vec<StoredKey> {
    let mut keys: Vec<_> = keys.into_iter().collect();
    keys.sort_by(|a, b| b.created_at.cmp(&a.created_at).then_with(|| a.key.cmp(&b.key)));
    keys.dedup();
    keys.truncate(MAX_KEYS);
    keys
}

/// Merges two files. Returns `None` if one of them cannot be parsed.
pub(crate) fn merge_files(local: &[u8], shared: &[u8]) -> Option<Vec<u8>> {
    let parse = |bytes: &[u8]| disk::parse_versioned::<Vec<StoredKey>>(FILE, FORMAT_VERSION, bytes).ok();
    disk::encode_versioned(FILE, FORMAT_VERSION, &newest_keys(parse(local)?.into_iter().chain(parse(shared)?))).ok()
}

fn age(key: &StoredKey, now: SystemTime) -> Duration {
    now.duration_since(UNIX_EPOCH).unwrap_or_default().saturating_sub(Duration::from_secs(key.created_at))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn lists() -> impl Strategy<Value = Vec<StoredKey>> {
        let key = (0u8..9, 0u64..6).prop_map(|(key, created_at)| StoredKey { key: format!("k{key}"), created_at });
        proptest::collection::vec(key, 0..6).prop_map(newest_keys)
    }

    proptest! {
        #[test]
                fn merged_lists_keep_the_newest_keys_in_any_order_of_merging(a in lists(), b in lists(), c in lists()) {
            let merged = |a: &[StoredKey], b: &[StoredKey]| newest_keys([a, b].concat());
            prop_assert_eq!(merged(&a, &b), merged(&b, &a));
            prop_assert_eq!(merged(&merged(&a, &b), &c), merged(&a, &merged(&b, &c)));
            prop_assert_eq!(merged(&a, &a), a.clone());
            let both = merged(&a, &b);
                        for dropped in a.iter().filter(|key| !both.contains(key)) {
                            prop_assert!(both.len() == MAX_KEYS && both.iter().all(|key| key.created_at >= dropped.created_at));
            }
        }
    }

    #[test]
    fn a_proposed_key_that_is_not_merged_leaves_no_trace() {
        let dir = tempfile::tempdir().unwrap();
        let rotation = Duration::from_secs(1000);
        let mut roots = CredentialKeys::open_or_create(dir.path(), rotation, Duration::from_secs(100)).unwrap();
        let before = roots.all();
        let later = SystemTime::now() + rotation * 2;
        let mine = roots.proposal(later).unwrap();
        let other_proposal = roots.proposal(later).unwrap();
        assert_ne!(mine, other_proposal);
        assert_eq!(roots.all(), before);
        roots.merge(&other_proposal).unwrap();
        assert_eq!(roots.all().len(), 2);
        assert_eq!(roots.proposal(later).unwrap(), other_proposal, "it is not due any more");
    }

    #[test]
    fn a_new_key_is_announced_before_it_signs_and_the_old_one_stays_known() {
        let dir = tempfile::tempdir().unwrap();
        let rotation = Duration::from_secs(1000);
        let announced = Duration::from_secs(100);
        let mut roots = CredentialKeys::open_or_create(dir.path(), rotation, announced).unwrap();
        let now = SystemTime::now();
        let first = roots.signing_key(now).unwrap();
        let later = now + rotation + Duration::from_secs(2);
        roots.rotate(later).unwrap();
        roots.rotate(later).unwrap();
        assert_eq!(roots.all().len(), 2, "it rotates once");
        assert_eq!(roots.signing_key(later).unwrap(), first, "announced, not used");
        let second = roots.signing_key(later + announced).unwrap();
        assert_ne!(second, first);
        let reopened = CredentialKeys::open_or_create(dir.path(), rotation, announced).unwrap();
        assert_eq!(reopened.all(), [second, first]);
    }
}
