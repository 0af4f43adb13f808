//! The statements of other clusters, verified with the keys of these clusters.
//!
//! No relay is trusted, not even the local member: each statement is verified with the key in its cluster's join entry,
//! and the highest version wins whatever path it took. Statements of ejected clusters do not count. A local member
//! outside any mesh, such as a reinstalled one that has not joined yet, cannot clear this state.

mod files;
mod rotation;
mod saved;
mod snapshot;
mod statements;
mod verified;

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::{
    name::{ClusterName, MeshDomain},
    statement::{Content, content_index::service_of_key, extension::MAX_EXTENSION_SIZE},
};
use isthmus_wire::{
    federation::{MemberRecord, SignedStatement, WatchEvent, watch_event::Event},
    signing::{MAX_BATCH, are_all_extensions_signed, are_all_signed, verify_record},
};

pub use self::{files::StateFiles, saved::SavedState, statements::MAX_STATEMENTS};
use self::{
    snapshot::Arriving,
    statements::{Applied, ClusterStatements},
};
use crate::{
    federation::publisher::PublishedVersions,
    metrics::Metrics,
    remote_clusters::{
        InvalidExtension, Membership, Rejected, RemoteClusters, extend, read_verified, verify, version_of,
    },
};

/// The effect of events.
#[derive(Debug, Default)]
pub struct ApplyEffect {
    /// True if [`RemoteClusters`] changed.
    pub changed: bool,
    /// Versions that were found under this cluster's name.
    pub published_versions: Vec<PublishedVersions>,
    /// The statements under this cluster's name, not verified, if a snapshot has ended.
    pub own_statements: Option<Vec<SignedStatement>>,
}

impl ApplyEffect {
    fn add(&mut self, other: Self) {
        self.changed |= other.changed;
        self.published_versions.extend(other.published_versions);
        self.own_statements = other.own_statements.or(self.own_statements.take());
    }
}

/// The verified statements and join entries.
pub struct RemoteState {
    mesh: MeshDomain,
    local_cluster: ClusterName,
    revision: u64,
    history: String,
    loaded: bool,
    member_records: BTreeMap<ClusterName, MemberRecord>,
    statements: BTreeMap<ClusterName, ClusterStatements>,
    /// The keys that were written since the current segment began. `None`: more than exports and summaries changed.
    recent: Option<BTreeSet<(ClusterName, String)>>,
    arriving: Option<Arriving>,
}

impl RemoteState {
    /// Creates the state from what an earlier run saved.
    #[must_use]
    pub fn new(mesh: MeshDomain, local_cluster: ClusterName, saved: Option<SavedState>, metrics: &Metrics) -> Self {
        let mut state = Self {
            mesh,
            local_cluster,
            revision: 0,
            history: String::new(),
            loaded: false,
            member_records: BTreeMap::new(),
            statements: BTreeMap::new(),
            recent: None,
            arriving: None,
        };
        if let Some(saved) = saved {
            state.load(saved, metrics);
        }
        state
    }

    /// Returns true if there is any state, from disk or from the member.
    #[must_use]
    pub fn is_loaded(&self) -> bool {
        self.loaded
    }

    /// Returns where to resume the watch: (revision, history).
    #[must_use]
    pub fn watch_position(&self) -> (u64, String) {
        (self.revision, self.history.clone())
    }

    /// Returns the statements in force of the other clusters.
    #[must_use]
    pub fn remote_clusters(&self) -> RemoteClusters {
        let remote_records =
            self.member_records.iter().filter(|(name, record)| **name != self.local_cluster && !record.ejected);
        let to_membership = |(name, record): (&ClusterName, &MemberRecord)| {
            let membership = Membership {
                trust_domain: record.trust_domain.parse().ok()?,
                roots: record.roots.clone(),
                key: record.federation_key.clone(),
                addresses: record.addresses.clone(),
                operator: record.operator,
            };
            Some((name.clone(), membership))
        };
        let memberships: BTreeMap<_, _> = remote_records.filter_map(to_membership).collect();
        let contents_of = |name: &ClusterName| Some((name.clone(), self.statements.get(name)?.contents().clone()));
        let operators = self.member_records.iter().filter(|(_, record)| record.operator && !record.ejected);
        let operators = operators.map(|(name, _)| name.clone()).collect();
        let own = self.member_records.get(&self.local_cluster).filter(|record| record.issuer == record.cluster);
        let heir_of = own.map(|record| record.heir_of.clone()).unwrap_or_default();
        let ejected = self.member_records.values().filter(|record| record.ejected);
        // A backup from before a rotation knows a cluster only by its original key.
        let ejected_keys =
            ejected.flat_map(|record| BTreeSet::from([record.installation_key(), &record.federation_key]));
        RemoteClusters {
            operators,
            heir_of,
            ejected_keys: ejected_keys.map(<[u8]>::to_vec).collect(),
            contents: memberships.keys().filter_map(contents_of).collect(),
            memberships,
        }
    }

    /// Applies events of the watch in their order. Heartbeats and federation status are handled elsewhere.
    pub fn apply(&mut self, events: impl IntoIterator<Item = WatchEvent>, metrics: &Metrics) -> ApplyEffect {
        let (mut effect, mut statements) = (ApplyEffect::default(), vec![]);
        for WatchEvent { revision, history, event } in events {
            if matches!(event, Some(Event::Snapshot(_) | Event::Member(_) | Event::Deleted(_))) {
                effect.add(self.apply_statements(std::mem::take(&mut statements), metrics));
                self.recent = None;
            }
            match event {
                Some(Event::Statement(statement)) => statements.push(statement),
                Some(Event::Snapshot(snapshot)) => effect.add(self.apply_snapshot(snapshot, metrics)),
                Some(Event::Member(record)) => effect.changed |= self.apply_member_record(record),
                Some(Event::Deleted(deleted)) => {
                    effect.changed |= self.remove_statement(&deleted.cluster, &deleted.key)
                }
                Some(Event::Heartbeat(_) | Event::Status(_)) | None => continue,
            }
            // A watch cannot resume in the middle of a snapshot.
            if self.arriving.is_some() {
                continue;
            }
            self.revision = revision.max(if self.history == history { self.revision } else { 0 });
            self.history = history;
        }
        effect.add(self.apply_statements(statements, metrics));
        effect
    }

    /// Verifies a statement. Returns its cluster and content.
    ///
    /// # Errors
    /// [`Rejected`].
    pub fn verify(&self, statement: &SignedStatement) -> Result<(ClusterName, Content), Rejected> {
        let (cluster, key) = self.signer_of(statement)?;
        verify(&self.mesh, statement, key).map(|content| (cluster, content))
    }

    /// Does what [`Self::verify`] does for each statement, at the cost of one batch unless one of them is forged.
    pub(super) fn verify_each(&self, statements: &[SignedStatement]) -> Vec<Result<(), Rejected>> {
        let is_signed = self.is_batch_signed(statements);
        let check = |statement: &SignedStatement| match is_signed {
            true => read_verified(&self.mesh, statement).map(drop),
            false => self.verify(statement).map(drop),
        };
        statements.iter().map(check).collect()
    }

    /// Returns the cluster that a statement names, with its federation key.
    fn signer_of(&self, statement: &SignedStatement) -> Result<(ClusterName, &[u8]), Rejected> {
        let cluster: ClusterName = statement.cluster.parse()?;
        match self.member_records.get(&cluster).filter(|record| !record.ejected) {
            Some(record) => Ok((cluster, record.key_for(statement))),
            None => Err(Rejected::NotAMember { key: statement.key.clone(), cluster }),
        }
    }

    /// Returns true if all signatures of these statements and of their extensions are valid.
    fn is_batch_signed(&self, batch: &[SignedStatement]) -> bool {
        let keyed: Option<Vec<_>> =
            batch.iter().map(|statement| Some((statement, self.signer_of(statement).ok()?.1))).collect();
        keyed.is_some_and(|keyed| are_all_signed(&keyed) && are_all_extensions_signed(&keyed))
    }

    /// Returns the cluster and the content of a statement, and why the content lacks its extension.
    fn read(
        &self,
        statement: &SignedStatement,
        is_signed: bool,
    ) -> Result<(ClusterName, Content, Option<InvalidExtension>), Rejected> {
        let (cluster, key) = self.signer_of(statement)?;
        if is_signed && statement.extension.len() <= MAX_EXTENSION_SIZE {
            let mut content = read_verified(&self.mesh, statement)?;
            let fault = content.extend(&statement.extension).err().map(InvalidExtension::Malformed);
            return Ok((cluster, content, fault));
        }
        let mut content = verify(&self.mesh, statement, key)?;
        let fault = extend(&mut content, statement, key).err();
        Ok((cluster, content, fault))
    }

    fn apply_statements(&mut self, statements: Vec<SignedStatement>, metrics: &Metrics) -> ApplyEffect {
        let (mut effect, mut new) = (ApplyEffect::default(), vec![]);
        for statement in statements {
            if statement.cluster == self.local_cluster.as_str() {
                effect.published_versions.push(PublishedVersions::One(version_of(&statement)));
            } else if self.has(&statement) {
                // A snapshot repeats what was verified before.
                metrics.statements_received.with_label_values(&["old"]).inc();
            } else {
                new.push(statement);
            }
        }
        let mut rest = new.into_iter().peekable();
        while rest.peek().is_some() {
            let batch: Vec<_> = rest.by_ref().take(MAX_BATCH).collect();
            let is_signed = self.is_batch_signed(&batch);
            for statement in batch {
                effect.changed |= self.apply_statement(statement, is_signed, metrics);
            }
        }
        effect
    }

    /// Applies a statement, and verifies it first unless it `is_signed`. Returns true if it changes [`RemoteClusters`].
    fn apply_statement(&mut self, mut statement: SignedStatement, is_signed: bool, metrics: &Metrics) -> bool {
        let count = |outcome: &str| metrics.statements_received.with_label_values(&[outcome]).inc();
        let (cluster, content, invalid_extension) = match self.read(&statement, is_signed) {
            Ok(verified) => verified,
            Err(error) => {
                tracing::warn!(%error, "rejected a statement");
                count(if matches!(error, Rejected::Malformed { .. }) { "malformed" } else { "forged" });
                return false;
            }
        };
        if let Some(reason) = invalid_extension {
            tracing::warn!(
                %cluster,
                key = statement.key,
                %reason,
                "the extension of a statement is dropped, so its pods or import details are unknown here"
            );
            count("invalid-extension");
            // Without it, a valid extension can still complete the statement.
            statement.extension = vec![];
            statement.extension_signature = vec![];
        }
        let key = statement.key.clone();
        self.add_recent(&cluster, &key);
        let statements = self.statements.entry(cluster.clone()).or_default();
        let applied = statements.apply(statement, &content);
        match applied {
            Applied::Changed | Applied::Unchanged => count("applied"),
            Applied::Stale => count("old"),
            Applied::TooMany => count("too-many"),
        }
        if applied == Applied::TooMany && !std::mem::replace(&mut statements.is_full, true) {
            tracing::error!(
                %cluster,
                key,
                "a cluster publishes more than {MAX_STATEMENTS} statements; further exports and groups of endpoints are \
                 ignored. Let it export fewer services, or restart its control if many exports came and went"
            );
        }
        applied == Applied::Changed
    }

    fn has(&self, statement: &SignedStatement) -> bool {
        let known = self.statements_of(&statement.cluster).and_then(|statements| statements.get(&statement.key));
        known.is_some_and(|known| known.is_repeated_by(statement))
    }

    fn statements_of(&self, cluster: &str) -> Option<&ClusterStatements> {
        self.statements.get(&cluster.parse::<ClusterName>().ok()?)
    }

    fn count(&self) -> usize {
        self.statements.values().map(ClusterStatements::count).sum()
    }

    fn add_recent(&mut self, cluster: &ClusterName, key: &str) {
        match &mut self.recent {
            Some(recent) if service_of_key(key).is_some() => {
                recent.insert((cluster.clone(), key.to_owned()));
            }
            _ => self.recent = None,
        }
    }

    /// Applies a join entry. Returns false if it changes nothing or is rejected.
    fn apply_member_record(&mut self, record: MemberRecord) -> bool {
        let Ok(cluster) = record.cluster.parse::<ClusterName>() else { return false };
        if record.trust_domain != cluster.trust_domain(&self.mesh).as_str() {
            tracing::warn!(%cluster, domain = record.trust_domain, "rejected a join entry with the trust domain of another cluster");
            return false;
        }
        // A countersignature cannot be checked if its issuer joined again later, or if either cluster has rotated its
        // key, because the keys of that time are gone.
        let issuer = record.issuer.parse::<ClusterName>().ok().and_then(|issuer| self.member_records.get(&issuer));
        let issuer = issuer
            .filter(|issuer| issuer.raft_id <= record.raft_id && issuer.key_version == 0 && record.key_version == 0);
        if let Some(Err(error)) = issuer.map(|issuer| verify_record(&record, &issuer.federation_key)) {
            tracing::warn!(%error, %cluster, "rejected a join entry");
            return false;
        }
        let previous = self.member_records.insert(cluster.clone(), record.clone());
        if let Some(previous) = &previous {
            self.follow_keys(&cluster, previous);
        }
        previous != Some(record)
    }

    fn remove_statement(&mut self, cluster: &str, key: &str) -> bool {
        let Ok(cluster) = cluster.parse::<ClusterName>() else { return false };
        self.statements.get_mut(&cluster).is_some_and(|statements| statements.remove(key))
    }
}

#[cfg(test)]
mod tests;
