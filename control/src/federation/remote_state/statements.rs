//! The statements of one cluster.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_core::statement::{
    Content, Version,
    content_index::ContentIndex,
    lww_map::{LwwMap, Outcome, Write},
};
use isthmus_wire::federation::SignedStatement;

use crate::remote_clusters::version_of;

/// The maximum number of statements that are kept of one cluster, including deletions of this epoch. Ten thousand
/// exports with three groups of endpoints each are 40,000.
pub const MAX_STATEMENTS: usize = 100_000;

/// The effect of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Applied {
    /// What is in force changed.
    Changed,
    /// It is newer, and says the same as before.
    Unchanged,
    /// The same or a newer statement is known.
    Stale,
    /// The cluster has [`MAX_STATEMENTS`] already.
    TooMany,
}

/// The verified statements of one cluster.
#[derive(Default)]
pub(super) struct ClusterStatements {
    latest: LwwMap<Arc<Content>>,
    /// The statements as they were signed, by key, for the state file.
    signed: BTreeMap<String, Arc<SignedStatement>>,
    /// What is in force.
    contents: Arc<ContentIndex>,
    /// True if it was reported that there are too many.
    pub(super) is_full: bool,
}

impl ClusterStatements {
    /// Applies a verified statement.
    pub(super) fn apply(&mut self, statement: Arc<SignedStatement>, content: Content) -> Applied {
        let (key, version) = (statement.key.clone(), version_of(&statement));
        let may_be_many = content.service().is_some() || matches!(content, Content::Deleted { .. });
        if may_be_many && self.latest.len() >= MAX_STATEMENTS && self.latest.version(&key).is_none() {
            return Applied::TooMany;
        }
        let (outcome, has_changed) = match content {
            Content::Epoch { keys } => {
                let outcome = self.latest.write(&key, version, Write::Epoch(keys));
                (outcome, outcome == Outcome::Applied && self.forget_ended())
            }
            Content::Deleted { .. } => {
                let outcome = self.latest.write(&key, version, Write::Delete);
                (outcome, outcome == Outcome::Applied && Arc::make_mut(&mut self.contents).remove(&key))
            }
            content => {
                let known = self.contents.get(&key).filter(|known| ***known == content).cloned();
                let is_known = known.is_some();
                let content = known.unwrap_or_else(|| Arc::new(content));
                let outcome = if self.is_completed_by(&statement) {
                    self.latest.complete(&key, version, Arc::clone(&content))
                } else {
                    self.latest.write(&key, version, Write::Value(Arc::clone(&content)))
                };
                let is_new = outcome == Outcome::Applied && !is_known;
                (outcome, is_new && Arc::make_mut(&mut self.contents).insert(content))
            }
        };
        if outcome == Outcome::Stale {
            return Applied::Stale;
        }
        self.signed.insert(key, statement);
        if has_changed { Applied::Changed } else { Applied::Unchanged }
    }

    /// Returns true if `statement` is the known one with the extension that an earlier release had dropped. It compares the
    /// contents too, because a faulty cluster may sign two contents under one version.
    fn is_completed_by(&self, statement: &SignedStatement) -> bool {
        self.signed.get(&statement.key).is_some_and(|known| {
            known.extension.is_empty()
                && !statement.extension.is_empty()
                && version_of(known) == version_of(statement)
                && known.content == statement.content
        })
    }

    /// Forgets the keys that a new epoch ended. Returns true if any of them was in force.
    fn forget_ended(&mut self) -> bool {
        let latest = &self.latest;
        let ended: Vec<_> =
            self.signed.extract_if(.., |key, _| key != "epoch" && latest.version(key).is_none()).collect();
        let mut has_changed = false;
        for (key, _) in ended {
            has_changed |= self.contents.get(&key).is_some() && Arc::make_mut(&mut self.contents).remove(&key);
        }
        has_changed
    }

    /// Removes what is in force under a key, because the local member no longer has it. Returns true if there was any.
    pub(super) fn remove(&mut self, key: &str) -> bool {
        self.signed.remove(key);
        let (Some(version), true) = (self.latest.version(key), self.latest.get(key).is_some()) else { return false };
        // The next statement under this key has at least this number, so it is not blocked.
        let deleted_version = Version { number: version.number.saturating_add(1), ..version };
        self.latest.write(key, deleted_version, Write::Delete) == Outcome::Applied
            && Arc::make_mut(&mut self.contents).remove(key)
    }

    pub(super) fn contents(&self) -> &Arc<ContentIndex> {
        &self.contents
    }

    pub(super) fn has(&self, statement: &SignedStatement) -> bool {
        self.signed.get(&statement.key).is_some_and(|known| **known == *statement)
    }

    pub(super) fn signed(&self) -> impl ExactSizeIterator<Item = &Arc<SignedStatement>> {
        self.signed.values()
    }
}
