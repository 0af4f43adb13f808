//! The federation keys of a member. It has two while a rotation is in progress.

use super::verify_statement;
use crate::federation::{MemberRecord, SignedStatement};

impl MemberRecord {
    /// Returns the key that identifies this installation of the cluster. A rotation keeps it, and a replacement does not.
    #[must_use]
    pub fn installation_key(&self) -> &[u8] {
        if self.original_key.is_empty() { &self.federation_key } else { &self.original_key }
    }

    /// Returns true if an ejection that names `key` means this installation.
    #[must_use]
    pub fn is_known_by(&self, key: &[u8]) -> bool {
        key == self.federation_key || key == self.installation_key()
    }

    /// Returns the announced or the retiring key, if a rotation is in progress.
    #[must_use]
    pub fn second_key(&self) -> Option<&[u8]> {
        [self.announced_key.as_slice(), self.retiring_key.as_slice()].into_iter().find(|key| !key.is_empty())
    }

    /// Returns the keys that may sign statements. Only the first may change the membership.
    pub fn accepted_keys(&self) -> impl Iterator<Item = &[u8]> {
        std::iter::once(self.federation_key.as_slice()).chain(self.second_key())
    }

    /// Returns the key with which the caller has to verify a statement of this member and its extension.
    #[must_use]
    pub fn key_for(&self, statement: &SignedStatement) -> &[u8] {
        self.second_key().filter(|key| verify_statement(statement, key).is_ok()).unwrap_or(&self.federation_key)
    }

    /// Returns true if a later join or a later change of the key has led to `other`.
    #[must_use]
    pub fn is_older_than(&self, other: &Self) -> bool {
        (self.raft_id, self.key_version) < (other.raft_id, other.key_version)
    }
}
