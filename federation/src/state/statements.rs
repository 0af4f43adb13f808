//! The statements of one cluster as the log keeps them: the latest signed statement or deletion under each key, and the
//! statement that began the epoch. Everything is kept as it was signed, so it can be sent on and verified again.

use isthmus_types::statement::{
    Content, Version,
    lww_map::{self, LwwMap, Outcome},
};
use isthmus_wire::federation::SignedStatement;
use prost::Message;

use super::{Blob, verified};

/// The statements of one cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ClusterStatements {
    by_key: LwwMap<LatestStatement>,
    epoch: Option<Blob>,
}

/// The latest statement under a key.
#[derive(Clone, Debug, PartialEq)]
enum LatestStatement {
    /// The statement is in force.
    Active(Blob),
    /// The statement deleted the key.
    Deleted(Blob),
}

impl LatestStatement {
    fn encoded(&self) -> &Blob {
        let (Self::Active(blob) | Self::Deleted(blob)) = self;
        blob
    }
}

impl ClusterStatements {
    /// Applies a verified statement that does `write`. `encoded` is the statement as it was signed.
    pub(super) fn apply(&mut self, statement: &SignedStatement, encoded: &Blob, write: lww_map::Write<()>) -> Outcome {
        let version = version_of(statement);
        match write {
            lww_map::Write::Epoch(keys) => {
                let outcome = self.by_key.write(&statement.key, version, lww_map::Write::Epoch(keys));
                if outcome == Outcome::Applied {
                    self.epoch = Some(encoded.clone());
                }
                outcome
            }
            lww_map::Write::Value(()) => self.set(&statement.key, version, LatestStatement::Active(encoded.clone())),
            lww_map::Write::Delete => self.set(&statement.key, version, LatestStatement::Deleted(encoded.clone())),
        }
    }

    fn set(&mut self, key: &str, version: Version, latest: LatestStatement) -> Outcome {
        self.by_key.write(key, version, lww_map::Write::Value(latest))
    }

    /// Returns true if this statement or a newer one is known under its key.
    pub(super) fn contains(&self, statement: &SignedStatement) -> bool {
        self.by_key.version(&statement.key).is_some_and(|known| known >= version_of(statement))
    }

    /// Returns true if this very statement is the latest under its key. It was verified when it was applied.
    pub(super) fn has_exactly(&self, statement: &SignedStatement) -> bool {
        self.by_key.get(&statement.key).is_some_and(|latest| latest.encoded().0 == statement.encode_to_vec())
    }

    /// Returns the highest version of any statement.
    pub(super) fn highest_version(&self) -> Version {
        self.by_key.highest_version()
    }

    /// Returns all statements and deletions, after the statement that began the epoch.
    pub(super) fn all(&self) -> impl Iterator<Item = &Blob> {
        self.epoch.iter().chain(self.by_key.iter().map(|(_, _, latest)| latest.encoded()))
    }

    /// Returns the statements in force.
    pub(super) fn active(&self) -> impl Iterator<Item = &Blob> {
        self.by_key.iter().filter_map(|(_, _, latest)| match latest {
            LatestStatement::Active(encoded) => Some(encoded),
            LatestStatement::Deleted(_) => None,
        })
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
