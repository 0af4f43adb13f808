//! The statements of one cluster, in the Raft state or in the store: the latest statement or deletion under each key, and
//! the statement that began the epoch. Everything is kept as it was signed, so it can be sent on and verified again.

use std::sync::Arc;

use isthmus_types::statement::{
    Content, SUMMARY_PREFIX, Version,
    lww_map::{self, LwwMap, Outcome},
};
use isthmus_wire::federation::{MemberRecord, SignedStatement};
use prost::Message;

use super::{Blob, shared::Verified, verified};

/// The statements of one cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ClusterStatements {
    by_key: LwwMap<Arc<Verified>>,
    epoch: Option<(Version, Arc<Verified>)>,
    digest: u64,
}

/// A verified statement with what it writes.
pub(crate) struct Update {
    verified: Arc<Verified>,
    /// The keys of the epoch that it begins, if it begins one.
    epoch_keys: Option<Vec<String>>,
}

impl Update {
    /// Verifies a statement as [`verified_write`] does. `encoded` are the bytes to keep of it.
    pub(crate) fn verify(statement: &SignedStatement, encoded: &[u8], key: &[u8]) -> Option<Self> {
        let known = match Verified::find(encoded, key) {
            Some(verified) if statement.key != "epoch" => return Some(Self { verified, epoch_keys: None }),
            known => known,
        };
        let write = verified_write(statement, key)?;
        let is_deletion = write == lww_map::Write::Delete;
        let verified = known.unwrap_or_else(|| Verified::intern(&statement.key, encoded, key, is_deletion));
        let epoch_keys = if let lww_map::Write::Epoch(keys) = write { Some(keys) } else { None };
        Some(Self { verified, epoch_keys })
    }
}

impl ClusterStatements {
    /// Applies a verified statement.
    pub(crate) fn apply(&mut self, statement: &SignedStatement, update: Update) -> Outcome {
        let Update { verified, epoch_keys } = update;
        let key = &statement.key;
        let version = version_of(statement);
        let Some(keys) = epoch_keys else {
            return self.replace(key, verified, |map, value| map.insert(Arc::clone(&value.key), version, value));
        };
        let outcome = self.by_key.write(key, version, lww_map::Write::Epoch(keys));
        if outcome == Outcome::Applied {
            self.epoch = Some((version, verified));
            self.digest = self.all().fold(0, |digest, (_, statement)| digest ^ statement.fingerprint());
        }
        outcome
    }

    /// Replaces the statement of the same key and version, which has arrived without its extension.
    pub(crate) fn complete(&mut self, statement: &SignedStatement, update: Update) -> Outcome {
        let key = &statement.key;
        self.replace(key, update.verified, |map, value| map.complete(key, version_of(statement), value))
    }

    fn replace(
        &mut self,
        key: &str,
        value: Arc<Verified>,
        write: impl FnOnce(&mut LwwMap<Arc<Verified>>, Arc<Verified>) -> Outcome,
    ) -> Outcome {
        let difference = value.fingerprint() ^ self.get(key).map_or(0, Verified::fingerprint);
        let outcome = write(&mut self.by_key, value);
        if outcome == Outcome::Applied {
            self.digest ^= difference;
        }
        outcome
    }

    /// Drops the statements whose key the member no longer has. Their versions go too, because a thief may have chosen them.
    pub(crate) fn retain_accepted(&mut self, member: &MemberRecord) {
        if self.all().all(|(_, verified)| verified.with_signer(member.accepted_keys()).is_some()) {
            return;
        }
        let earlier = std::mem::take(self);
        for (_, verified) in earlier.all() {
            if let Some((bytes, key)) = verified.with_signer(member.accepted_keys())
                && let Ok(statement) = SignedStatement::decode(bytes.as_slice())
                && let Some(update) = Update::verify(&statement, &bytes, key)
            {
                self.apply(&statement, update);
            }
        }
    }

    /// Returns the XOR of the fingerprints of all statements.
    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    /// Returns the latest statement or deletion under a key.
    pub(crate) fn get(&self, key: &str) -> Option<&Verified> {
        self.by_key.get(key).map(Arc::as_ref)
    }

    /// Returns the latest version under a key.
    pub(crate) fn version(&self, key: &str) -> Option<Version> {
        self.by_key.version(key)
    }

    /// Returns true if this statement or a newer one is known under its key.
    pub(super) fn contains(&self, statement: &SignedStatement) -> bool {
        self.version(&statement.key) >= Some(version_of(statement))
    }

    /// Returns true if this very statement is the latest under its key. It was verified when it was applied.
    pub(crate) fn has_exactly(&self, statement: &SignedStatement) -> bool {
        self.version(&statement.key) == Some(version_of(statement))
            && self.get(&statement.key).and_then(Verified::bytes) == Some(statement.encode_to_vec())
    }

    /// Returns the highest version of any statement.
    pub(crate) fn highest_version(&self) -> Version {
        self.by_key.highest_version()
    }

    /// Returns all statements and deletions, after the statement that began the epoch.
    pub(crate) fn all(&self) -> impl Iterator<Item = (Version, &Arc<Verified>)> {
        let epoch = self.epoch.iter().map(|(version, statement)| (*version, statement));
        epoch.chain(self.by_key.iter().map(|(_, version, latest)| (version, latest)))
    }

    /// Returns the statements in force.
    pub(super) fn active(&self) -> impl Iterator<Item = &Verified> {
        self.by_key.iter().map(|(_, _, latest)| latest.as_ref()).filter(|latest| !latest.is_deletion)
    }

    /// Returns true if each key has at least the version that it has in `older`, or was removed by a newer epoch.
    pub(super) fn is_as_new_as(&self, older: &Self) -> bool {
        let epoch = |statements: &Self| statements.by_key.version("epoch").unwrap_or_default();
        let newer_epoch = epoch(self).epoch > epoch(older).epoch;
        epoch(self) >= epoch(older)
            && older
                .by_key
                .iter()
                .all(|(key, version, _)| self.by_key.version(key).map_or(newer_epoch, |known| known >= version))
    }
}

/// Decodes a statement.
pub(super) fn decode(blob: &Blob) -> Option<SignedStatement> {
    SignedStatement::decode(blob.0.as_slice()).ok()
}

/// Returns true if a statement under this key is a summary of endpoints, or the deletion of a summary.
pub(crate) fn is_summary_key(key: &str) -> bool {
    key.starts_with(SUMMARY_PREFIX)
}

/// Returns the version of a statement.
#[must_use]
pub fn version_of(statement: &SignedStatement) -> Version {
    Version { epoch: statement.epoch, number: statement.number }
}

/// Verifies a statement with the federation key `key` and returns what it writes. Returns `None` if the signature is
/// wrong, or if the content belongs under another key. The extension has no part in this: members of earlier releases
/// do not see it, and all members must accept the same statements.
#[must_use]
pub fn verified_write(statement: &SignedStatement, key: &[u8]) -> Option<lww_map::Write<()>> {
    if !verified::is_signed_with(statement, key) {
        return None;
    }
    let content = Content::decode(&statement.content).ok()?;
    if content.key() != statement.key {
        return None;
    }
    Some(match content {
        Content::Epoch { keys } => lww_map::Write::Epoch(keys),
        Content::Deleted { .. } => lww_map::Write::Delete,
        _ => lww_map::Write::Value(()),
    })
}
