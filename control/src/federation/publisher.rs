//! Signs and versions what this cluster publishes, and repeats it until the local member has acknowledged it.
//!
//! A version is (epoch, number) (docs/architecture/decisions.md, 12). The epoch is one above the highest that exists under this
//! cluster's name. If a higher version appears there, the publisher starts a higher epoch and publishes everything
//! again, beginning with the list of all keys. It also starts one once ended keys outnumber those in force, because every
//! cluster keeps the ends of an epoch until the next one. There is no I/O here.
//!
//! Only the active replica of control publishes. A standby follows the epochs under the cluster's name, so that it
//! starts above them when it becomes active.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_mesh::{
    changed_keys::is_same,
    name::{ClusterName, MeshDomain, ServiceName},
    statement::{
        Content, EXPORT_PREFIX, Heartbeat, Version,
        annex::Annex,
        content_index::service_of_key,
        extension::{Encoded, MAX_EXTENSION_SIZE},
        operation::Operation,
        operation_ends::Cancellation,
    },
};
use isthmus_wire::{
    federation::{PublishResponse, SignedStatement, Snapshot, publish_response::Outcome},
    signing::FederationKey,
};

use super::own_statements::OwnStatements;
use crate::{reconciler::compiler::Contents, remote_clusters::version_of};

/// The key of the statement that begins an epoch and lists all keys.
const EPOCH_KEY: &str = "epoch";
/// The key of the trust bundle.
pub(super) const BUNDLE_KEY: &str = "bundle";
/// The beginning of the keys of operations.
const OPERATION_KEYS: &str = "verb/";
/// The key of the cluster info, which carries the drains of zones.
const CLUSTER_INFO_KEY: &str = "card";
/// The number of ended keys up to which no new epoch begins for their sake.
const MIN_ENDED: usize = 128;

/// Versions of this cluster's statements that the watch stream received.
#[derive(Debug)]
pub enum PublishedVersions {
    /// The version of one statement.
    One(Version),
    /// The versions of all statements that the member has, by key.
    All(BTreeMap<String, Version>),
}

/// The publisher of one replica.
pub struct Publisher {
    mesh: MeshDomain,
    cluster: ClusterName,
    key: FederationKey,
    /// True if this replica is the active one.
    active: bool,
    version: Version,
    /// The content to publish by key. `None` until the first full set is known.
    contents: Option<Arc<Contents>>,
    /// The annex of the card.
    annex: Option<Arc<Annex>>,
    /// The last signed statement of each key, the epoch's own statement included.
    signed: BTreeMap<String, SignedStatement>,
    /// Keys that the member has not acknowledged, by statement number.
    pending: BTreeMap<u64, String>,
    rejected: BTreeMap<String, String>,
    /// True if statements may have gone into the log through a member that drops their extensions.
    may_have_lost_extensions: bool,
}

impl Publisher {
    /// Creates the publisher of a standby. `saved_epoch` is the last epoch on disk, or 0. [`Publisher::activate`]
    /// starts the epoch above it.
    #[must_use]
    pub fn new(mesh: MeshDomain, cluster: ClusterName, key: FederationKey, saved_epoch: u64) -> Self {
        Self {
            mesh,
            cluster,
            key,
            active: false,
            version: Version { epoch: saved_epoch, number: 0 },
            contents: None,
            annex: None,
            signed: BTreeMap::new(),
            pending: BTreeMap::new(),
            rejected: BTreeMap::new(),
            may_have_lost_extensions: false,
        }
    }

    /// Returns the reader of what this publisher and its predecessors have signed.
    #[must_use]
    pub fn own_statements(&self) -> OwnStatements {
        OwnStatements { mesh: self.mesh.clone(), cluster: self.cluster.clone(), key: self.key.public() }
    }

    /// Signs with this key from now on, and signs everything again if it is another key. It also repeats rejected
    /// statements, because the member may have learned of the key later than control.
    pub(super) fn set_key(&mut self, key: FederationKey) {
        let is_outdated = key.public() != self.key.public() || !self.rejected.is_empty();
        self.key = key;
        if self.active && is_outdated {
            self.start_epoch_above(self.version.epoch);
        }
    }

    /// Returns the current epoch.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.version.epoch
    }

    /// Makes this replica a standby and drops its statements. Another replica publishes from now on.
    pub fn step_down(&mut self) {
        self.active = false;
        self.signed.clear();
        self.pending.clear();
        self.rejected.clear();
    }

    /// Makes this replica the active one. It starts an epoch above all that it has seen under the cluster's name.
    pub fn activate(&mut self) {
        if !std::mem::replace(&mut self.active, true) {
            self.start_epoch_above(self.version.epoch);
        }
    }

    /// Returns true if this replica is the active one.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.active
    }

    /// Replaces the content to publish, and signs what differs. Returns true if there is something new to send.
    pub fn publish(&mut self, contents: Arc<Contents>) -> bool {
        let previous = self.contents.replace(Arc::clone(&contents));
        if !self.active {
            return false;
        }
        let Some(previous) = previous else {
            self.republish_all();
            return true;
        };
        let changed: Vec<_> = contents.changes_since(&previous, is_same).map(|(key, _)| key).collect();
        self.enqueue_keys(&contents, changed.iter().copied());
        // All that is signed is in force, or the end of something, or the list of keys.
        let ended = self.signed.len().saturating_sub(contents.len() + 1);
        if ended > contents.len().max(MIN_ENDED) {
            self.forget_ended_keys(&contents);
        }
        !changed.is_empty()
    }

    /// As [`Self::publish`], with the annex of the card.
    pub(super) fn publish_with_annex(&mut self, contents: &Arc<Contents>, annex: Option<Arc<Annex>>) {
        let has_changed = self.annex != annex;
        self.annex = annex;
        let card_before = self.signed.get(CLUSTER_INFO_KEY).map(version_of);
        self.publish(Arc::clone(contents));
        let is_signed_again = self.signed.get(CLUSTER_INFO_KEY).map(version_of) != card_before;
        if self.active
            && has_changed
            && !is_signed_again
            && let Some(card) = contents.get(CLUSTER_INFO_KEY)
        {
            self.enqueue(card);
        }
    }

    /// Begins an epoch that has the keys in force alone, so that all clusters forget the ended ones. Statements in force
    /// stay valid, because the new epoch lists their keys. Only what the member has not acknowledged is signed again: it
    /// accepts no new statement of an older epoch.
    fn forget_ended_keys(&mut self, contents: &Contents) {
        self.version.epoch = self.version.epoch.saturating_add(1);
        let pending = std::mem::take(&mut self.pending);
        self.signed.retain(|key, _| contents.contains_key(key));
        self.rejected.retain(|key, _| contents.contains_key(key));
        self.enqueue(&Content::Epoch { keys: contents.keys().cloned().collect() });
        self.enqueue_keys(contents, pending.values().filter(|key| contents.contains_key(*key)));
    }

    /// Returns the statements above `number` that the member has not acknowledged, in order: what a stream that has sent
    /// the others still has to send.
    pub fn outbox_after(&self, number: u64) -> impl Iterator<Item = &SignedStatement> {
        let after = self.pending.range(number.saturating_add(1)..);
        after.filter_map(|(_, key)| self.signed.get(key))
    }

    /// Signs a heartbeat. Heartbeats are sent once and not repeated.
    pub fn heartbeat(&mut self, heartbeat: Heartbeat) -> SignedStatement {
        self.sign_next(&Content::Heartbeat(heartbeat))
    }

    /// Handles a response of the member. Returns true if a new epoch began: then the caller saves it and sends the
    /// whole outbox.
    pub fn on_response(&mut self, response: &PublishResponse) -> bool {
        let version = Version { epoch: response.epoch, number: response.number };
        let is_current = self.signed.get(&response.key).is_some_and(|statement| version_of(statement) == version);
        match &response.outcome {
            Some(Outcome::Accepted(_)) if is_current => self.remove_pending(&response.key),
            Some(Outcome::Refused(reason)) if is_current => {
                self.remove_pending(&response.key);
                self.rejected.insert(response.key.clone(), reason.clone());
            }
            Some(Outcome::HigherEpoch(epoch))
                if *epoch >= self.version.epoch && version.epoch == self.version.epoch =>
            {
                self.start_epoch_above(*epoch);
                return true;
            }
            _ => {}
        }
        false
    }

    /// Records that statements went to a member that does not keep extensions, or that never said whether it does.
    pub fn suspect_lost_extensions(&mut self) {
        self.may_have_lost_extensions = true;
    }

    /// Handles a member that keeps extensions. If an earlier member may have dropped some, it signs everything again in a
    /// new epoch and returns true. Sending the same versions again would not do, because the log keeps the first form of
    /// a version.
    pub fn restore_extensions(&mut self) -> bool {
        let is_needed = std::mem::take(&mut self.may_have_lost_extensions)
            && self.signed.values().any(|statement| !statement.extension.is_empty());
        if is_needed {
            self.start_epoch_above(self.version.epoch);
        }
        is_needed
    }

    /// Returns true if `version` is above all that this replica has published.
    #[must_use]
    pub fn is_older_than(&self, version: Version) -> bool {
        version > self.version
    }

    /// Records a version that another writer published for this cluster. If it is newer than all versions here, the
    /// active replica starts a higher epoch and returns true. A standby only remembers the epoch.
    pub fn observe(&mut self, version: Version) -> bool {
        if !self.active {
            self.version.epoch = self.version.epoch.max(version.epoch);
            return false;
        }
        let is_newer = self.is_older_than(version);
        if is_newer {
            self.start_epoch_above(version.epoch);
        }
        is_newer
    }

    /// Compares with all statements that the member has of this cluster, and sends again what it lacks. Returns true if
    /// it lacks any.
    pub fn resync(&mut self, member_versions: &BTreeMap<String, Version>) -> bool {
        if !self.active {
            for version in member_versions.values() {
                self.observe(*version);
            }
            return false;
        }
        let if_missing = |(key, statement): (&String, &SignedStatement)| {
            let is_deleted =
                self.contents.as_ref().is_some_and(|contents| !contents.contains_key(key)) && key != EPOCH_KEY;
            let member_has_it = member_versions.get(key).is_some_and(|version| *version >= version_of(statement));
            (!member_has_it && (!is_deleted || member_versions.contains_key(key)))
                .then(|| (version_of(statement), key.clone()))
        };
        let missing: BTreeMap<_, _> = self.signed.iter().filter_map(if_missing).collect();
        let current = missing.iter().filter(|(version, _)| version.epoch == self.version.epoch);
        self.pending.extend(current.map(|(version, key)| (version.number, key.clone())));
        if missing.keys().any(|version| version.epoch < self.version.epoch) {
            // The member accepts no statement of an older epoch. The others are signed again too, to keep their order.
            let contents = self.contents.clone().unwrap_or_default();
            self.enqueue_keys(&contents, missing.values().filter(|key| *key != EPOCH_KEY));
        }
        !missing.is_empty()
    }

    /// Sends the trust bundle again. A member that has lost its files needs it to be trusted by the other members, and
    /// cannot say what else it lacks before that.
    pub fn resend_bundle(&mut self) {
        let Some(bundle) = self.signed.get(BUNDLE_KEY) else { return };
        if bundle.epoch == self.version.epoch {
            self.pending.insert(bundle.number, bundle.key.clone());
        } else {
            // The member accepts no statement of an older epoch.
            self.start_epoch_above(self.version.epoch);
        }
    }

    /// Starts a higher epoch if the member has statements of another writer that those of this epoch would not replace.
    /// That happens if control has lost its files, and has chosen the epoch of its predecessor again.
    pub fn supersede(&mut self, held: &[SignedStatement]) {
        let is_replaced = |held: &SignedStatement| {
            held.epoch < self.version.epoch
                || self
                    .signed
                    .get(&held.key)
                    .is_some_and(|own| own.signature == held.signature || version_of(own) > version_of(held))
        };
        let highest = held.iter().filter(|held| !is_replaced(held)).map(|held| held.epoch).max();
        if let Some(epoch) = highest.filter(|_| self.active) {
            self.start_epoch_above(epoch);
        }
    }

    /// Takes over the exports and summaries of earlier epochs that the federation has settled, in place of equal ones that
    /// wait to be sent. They stay valid, because this epoch lists their keys. So a restart costs the mesh a few statements.
    pub fn keep_settled(&mut self, held: &Snapshot) {
        let settled: BTreeSet<_> = held.settled_keys.iter().filter(|key| service_of_key(key).is_some()).collect();
        for old in held.statements.iter().filter(|old| old.epoch < self.version.epoch && settled.contains(&old.key)) {
            let Some(new) = self.signed.get_mut(&old.key) else { continue };
            // A statement that was taken over on an earlier stream may have the number of another one that waits.
            if new.epoch == self.version.epoch
                && new.content == old.content
                && new.extension == old.extension
                && self.pending.remove(&new.number).is_some()
            {
                new.clone_from(old);
            }
        }
    }

    /// Returns the reasons for the statements that the member rejected, by key.
    #[must_use]
    pub fn rejected(&self) -> &BTreeMap<String, String> {
        &self.rejected
    }

    /// Returns the operations of this cluster that the member has acknowledged, each with its version.
    #[must_use]
    pub fn published_operations(&self) -> Vec<(Operation, Version)> {
        let carriers = self.acknowledged(OPERATION_KEYS).chain(self.acknowledged(CLUSTER_INFO_KEY));
        carriers
            .flat_map(|(content, version)| content.operations().iter().map(move |one| (one.clone(), version)))
            .collect()
    }

    /// Returns the cancellations of this cluster that the member has acknowledged, each with its version.
    #[must_use]
    pub fn published_cancellations(&self) -> Vec<(Cancellation, Version)> {
        let Some((card, version)) = self.acknowledged(CLUSTER_INFO_KEY).next() else { return vec![] };
        let cancellations = card.operation_ends().into_iter().flat_map(|ends| &ends.cancellations);
        cancellations.map(|cancellation| (cancellation.clone(), version)).collect()
    }

    /// Returns the contents whose keys begin with `prefix`, and that the member has accepted with their extensions.
    fn acknowledged(&self, prefix: &'static str) -> impl Iterator<Item = (&Content, Version)> {
        let contents = self.contents.iter().flat_map(move |contents| contents.with_prefix(prefix));
        contents.filter_map(move |(key, content)| {
            let statement = self.signed.get(key)?;
            let is_accepted = !self.pending.contains_key(&statement.number) && !self.rejected.contains_key(key);
            let is_whole = statement.extension.is_empty() || !self.may_have_lost_extensions;
            (is_accepted && is_whole).then(|| (content.as_ref(), version_of(statement)))
        })
    }

    /// Returns the number of statements that the member has not acknowledged.
    #[must_use]
    pub fn pending_count(&self) -> usize {
        self.pending.len()
    }

    fn start_epoch_above(&mut self, epoch: u64) {
        self.version = Version { epoch: epoch.max(self.version.epoch).saturating_add(1), number: self.version.number };
        if self.contents.is_some() {
            self.republish_all();
        }
    }

    fn republish_all(&mut self) {
        let contents = self.contents.clone().unwrap_or_default();
        self.signed.clear();
        self.pending.clear();
        self.rejected.clear();
        self.enqueue(&Content::Epoch { keys: contents.keys().cloned().collect() });
        self.enqueue_keys(&contents, contents.keys());
    }

    /// Signs the content of each key, or its end if it has none, in the order in which they are to be sent.
    fn enqueue_keys<'a>(&mut self, contents: &Contents, keys: impl Iterator<Item = &'a String>) {
        let mut all: Vec<_> = keys.map(|key| (key, contents.get(key))).collect();
        all.sort_by_cached_key(|(key, content)| send_order(key, content.is_some()));
        for (key, content) in all {
            match content {
                Some(content) => self.enqueue(content),
                None => self.enqueue(&Content::Deleted { key: key.clone() }),
            }
        }
    }

    fn enqueue(&mut self, content: &Content) {
        let statement = self.sign_next(content);
        self.remove_pending(&statement.key);
        self.pending.insert(statement.number, statement.key.clone());
        self.signed.insert(statement.key.clone(), statement);
    }

    fn remove_pending(&mut self, key: &str) {
        // A statement of an earlier run is never pending, but may have the number of one that is.
        if let Some(statement) = self.signed.get(key).filter(|statement| statement.epoch == self.version.epoch) {
            self.pending.remove(&statement.number);
        }
        self.rejected.remove(key);
    }

    fn sign_next(&mut self, content: &Content) -> SignedStatement {
        self.version.number += 1;
        let Encoded { content: base, extension } = encode(content, self.annex.as_deref());
        let mut statement = SignedStatement {
            mesh: self.mesh.to_string(),
            cluster: self.cluster.to_string(),
            key: content.key(),
            epoch: self.version.epoch,
            number: self.version.number,
            content: base,
            extension,
            ..SignedStatement::default()
        };
        self.key.sign(&mut statement);
        statement
    }
}

/// Encodes a content, without an extension that every member would drop.
fn encode(content: &Content, annex: Option<&Annex>) -> Encoded {
    let with_annex = |mut encoded| {
        if let Some(annex) = annex.filter(|_| content.cluster_info().is_some()) {
            annex.add_to(&mut encoded)?;
        }
        Ok(encoded)
    };
    let mut encoded = content.encode().and_then(with_annex).unwrap_or_else(|error| {
        // The member refuses the empty content, and the status then shows the key as rejected.
        tracing::error!(key = content.key(), %error, "a statement cannot be written as JSON");
        Encoded::default()
    });
    if encoded.extension.len() > MAX_EXTENSION_SIZE {
        tracing::error!(
            key = content.key(),
            size = encoded.extension.len(),
            "a statement is published without its pods or import details, because they exceed {MAX_EXTENSION_SIZE} bytes. \
             Give the Service fewer ports or pods"
        );
        encoded.extension = vec![];
    }
    encoded
}

/// Returns the rank of a statement among those that are sent together. The statements of a service follow each other, so
/// that importers compile it once. Its endpoints come before its export and end after it, and new groups of endpoints come
/// before old ones end. Otherwise an importer would see a service without endpoints, and then wait and ramp up as after a
/// failure.
fn send_order(key: &str, is_in_force: bool) -> (Option<ServiceName>, u8) {
    let rank = match (key.starts_with(EXPORT_PREFIX), is_in_force) {
        (false, true) => 0,
        (true, _) => 1,
        (false, false) => 2,
    };
    (service_of_key(key), rank)
}

#[cfg(test)]
mod tests;
