//! The statements of one cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_mesh::statement::{
    Content, Version,
    annex::Annex,
    content_index::{ContentIndex, service_of_key},
    lww_map::{LwwMap, Outcome, Write},
};
use isthmus_wire::federation::SignedStatement;

use super::verified::{Stored, Verified};
use crate::remote_clusters::version_of;

/// The maximum number of statements that are kept of one cluster, including deletions of this epoch. Ten thousand
/// exports with three groups of endpoints each are 40,000.
pub const MAX_STATEMENTS: usize = 100_000;
/// Room beyond that limit, so that the namespace which has reached it does not stop the exports of the others.
const RESERVE: usize = 25_000;
/// A namespace with fewer statements than this may use the reserve.
const SMALL_NAMESPACE: usize = 5000;

/// The effect of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Applied {
    /// What is in force changed.
    Changed,
    /// It is newer, and says the same as before.
    Unchanged,
    /// The same or a newer statement is known.
    Stale,
    /// The cluster has [`MAX_STATEMENTS`] already, and its namespace has no claim to the reserve.
    TooMany,
}

/// The verified statements of one cluster.
#[derive(Default)]
pub(super) struct ClusterStatements {
    /// Deletions are values too, because the state file needs them.
    latest: LwwMap<Arc<Verified>>,
    /// The statement that began the current epoch.
    epoch: Option<Arc<Verified>>,
    /// The keys that the local member has lost. The same statement may return, once another member has repaired the loss.
    lost: BTreeSet<String>,
    /// The keys whose content a retired federation key has signed. It has no version, so any statement replaces it.
    outdated: BTreeSet<String>,
    /// The number of statements of each namespace. It is counted only once the limit is reached.
    counts: Option<BTreeMap<String, usize>>,
    /// What is in force.
    contents: Arc<ContentIndex>,
    /// True if it was reported that there are too many.
    pub(super) is_full: bool,
}

impl ClusterStatements {
    /// Applies a verified statement.
    pub(super) fn apply(&mut self, statement: SignedStatement, content: &Content) -> Applied {
        let key = statement.key.clone();
        let version = version_of(&statement);
        let may_be_many = content.service().is_some() || matches!(content, Content::Deleted { .. });
        if may_be_many && self.latest.version(&key).is_none() && !self.take_room(&key) {
            return Applied::TooMany;
        }
        let known = self.get(&key);
        let returns = self.lost.contains(&key) && self.latest.version(&key) == Some(version);
        let completes = returns || known.is_some_and(|known| known.is_completed_by(&statement));
        let stored = Stored::new(content);
        let same = known.map(|known| &known.content).filter(|known| **known == stored).cloned();
        let is_new = same.is_none();
        let annex = content.cluster_info().and_then(|_| Annex::from_extension(&statement.extension));
        let verified = Arc::new(Verified::new(statement, same.unwrap_or(stored)));
        if let Content::Epoch { keys } = content {
            return self.begin_epoch(verified, keys.clone());
        }
        let shared = verified.content.clone();
        let outcome = if completes {
            self.latest.complete(&key, version, verified)
        } else {
            self.latest.insert(shared.share_key(&key), version, verified)
        };
        let has_changed = match content {
            _ if outcome == Outcome::Stale => return Applied::Stale,
            Content::Deleted { .. } => self.remove_content(&key),
            Content::ClusterInfo(_) if self.contents.annex().map(AsRef::as_ref) != annex.as_ref() || is_new => {
                self.insert_content(shared);
                Arc::make_mut(&mut self.contents).set_annex(annex);
                true
            }
            _ => is_new && self.insert_content(shared),
        };
        self.lost.remove(&key);
        self.outdated.remove(&key);
        if has_changed { Applied::Changed } else { Applied::Unchanged }
    }

    /// Returns true if there is room for a statement under a new key.
    fn take_room(&mut self, key: &str) -> bool {
        if self.latest.len() < MAX_STATEMENTS {
            self.counts = None;
            return true;
        }
        let Some(service) = service_of_key(key).filter(|_| self.latest.len() < MAX_STATEMENTS + RESERVE) else {
            return false;
        };
        let counts = self.counts.get_or_insert_with(|| {
            let mut counts = BTreeMap::<_, usize>::new();
            for service in self.latest.iter().filter_map(|(key, ..)| service_of_key(key)) {
                *counts.entry(service.namespace().to_owned()).or_default() += 1;
            }
            counts
        });
        let count = counts.get(service.namespace()).copied().unwrap_or_default();
        // The cluster chooses the namespaces, and a statement that turns out to be stale must not add them without end.
        let has_room = count < SMALL_NAMESPACE && counts.len() < MAX_STATEMENTS + RESERVE;
        if has_room {
            counts.insert(service.namespace().to_owned(), count + 1);
        }
        has_room
    }

    /// Forgets the keys that a new epoch ends.
    fn begin_epoch(&mut self, epoch: Arc<Verified>, keys: Vec<String>) -> Applied {
        let before: Vec<_> = self.latest.iter().map(|(key, ..)| key.to_owned()).collect();
        let listed: BTreeSet<_> = keys.iter().filter(|key| self.outdated.contains(*key)).cloned().collect();
        if self.latest.write("epoch", epoch.version, Write::Epoch(keys)) == Outcome::Stale {
            return Applied::Stale;
        }
        self.epoch = Some(epoch);
        self.counts = None;
        self.lost.retain(|key| self.latest.get(key).is_some());
        let mut has_changed = false;
        for key in before.into_iter().chain(std::mem::replace(&mut self.outdated, listed)) {
            has_changed |=
                self.latest.get(&key).is_none() && !self.outdated.contains(&key) && self.remove_content(&key);
        }
        if has_changed { Applied::Changed } else { Applied::Unchanged }
    }

    /// Forgets the statements under these keys, but keeps their content until the cluster replaces or ends it. A member that
    /// has missed a rotation learns of the new key a moment before it has the new statements, and traffic must go on.
    pub(super) fn await_replacement(&mut self, keys: Vec<String>) {
        self.outdated.extend(keys);
        let earlier = std::mem::take(&mut self.latest);
        let lost = std::mem::take(&mut self.lost);
        for (key, version, verified) in earlier.iter() {
            if !self.outdated.contains(key) && !lost.contains(key) {
                self.latest.write(key, version, Write::Value(Arc::clone(verified)));
            }
        }
        if let Some(epoch) = self.epoch.take()
            && !self.outdated.remove("epoch")
            && let Some(Content::Epoch { keys }) = epoch.content.unpack().as_deref()
        {
            self.begin_epoch(Arc::clone(&epoch), keys.clone());
        }
    }

    fn insert_content(&mut self, content: Stored) -> bool {
        let contents = Arc::make_mut(&mut self.contents);
        match content {
            Stored::Packed(packed) => contents.insert_packed(packed),
            Stored::Other(content) => contents.insert(content),
            // An epoch only ends other contents.
            Stored::Epoch(_) => false,
        }
    }

    fn remove_content(&mut self, key: &str) -> bool {
        self.contents.contains_key(key) && Arc::make_mut(&mut self.contents).remove(key)
    }

    /// Removes what is in force under a key, because the local member no longer has it. Returns true if there was any.
    pub(super) fn remove(&mut self, key: &str) -> bool {
        self.remove_content(key) && self.lost.insert(key.to_owned())
    }

    pub(super) fn contents(&self) -> &Arc<ContentIndex> {
        &self.contents
    }

    pub(super) fn get(&self, key: &str) -> Option<&Arc<Verified>> {
        if key == "epoch" { self.epoch.as_ref() } else { self.latest.get(key).filter(|_| !self.lost.contains(key)) }
    }

    /// Returns the keys whose statements are not newer than a version.
    pub(super) fn keys_up_to(&self, newest: Version) -> impl Iterator<Item = &str> {
        let signed = self.latest.iter().filter(move |(_, version, _)| *version <= newest).map(|(key, ..)| key);
        // Without an epoch of the new federation key, the member has not fetched the replacements yet.
        signed.chain(self.outdated.iter().filter(|_| self.epoch.is_some()).map(String::as_str))
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Arc<Verified>> {
        let kept = self.latest.iter().filter(|(key, ..)| !self.lost.contains(*key));
        self.epoch.iter().chain(kept.map(|(.., verified)| verified))
    }

    pub(super) fn count(&self) -> usize {
        self.latest.len()
    }
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::statement::EXPORT_PREFIX;

    use super::*;

    #[test]
    fn a_namespace_that_reaches_the_limit_leaves_room_for_the_others() {
        let mut statements = ClusterStatements::default();
        let mut apply = |service: &str| {
            let key = format!("{EXPORT_PREFIX}{service}");
            let statement = SignedStatement { key: key.clone(), epoch: 1, number: 1, ..SignedStatement::default() };
            statements.apply(statement, &Content::Deleted { key })
        };
        for number in 0..MAX_STATEMENTS {
            assert_ne!(apply(&format!("blogs/s{number}")), Applied::TooMany);
        }
        assert_eq!(apply("blogs/further"), Applied::TooMany);
        assert_ne!(apply("shop/orders"), Applied::TooMany);
    }
}
