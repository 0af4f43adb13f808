//! Applies a snapshot of the local member: statements that it lacks are removed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_core::statement::Version;
use isthmus_wire::federation::{SignedStatement, Snapshot};

use super::{ApplyEffect, RemoteState};
use crate::{federation::publisher::PublishedVersions, metrics::Metrics, remote_clusters::version_of};

impl RemoteState {
    pub(super) fn apply_snapshot(&mut self, snapshot: Snapshot, metrics: &Metrics) -> ApplyEffect {
        let joined = snapshot.members.iter().any(|record| record.cluster == self.local_cluster.as_str());
        if !joined && self.loaded && !self.member_records.is_empty() {
            tracing::warn!(
                "the local federation member is in no mesh; the last statements of other clusters stay in force"
            );
            return ApplyEffect::default();
        }
        let local_statements =
            snapshot.statements.iter().filter(|statement| statement.cluster == self.local_cluster.as_str());
        let member_versions: BTreeMap<_, _> =
            local_statements.map(|statement| (statement.key.clone(), version_of(statement))).collect();
        let mut published_versions = vec![];
        published_versions.extend(member_versions.values().max().map(|version| PublishedVersions::One(*version)));
        published_versions.push(PublishedVersions::All(member_versions));
        self.replace_all(snapshot, metrics);
        self.loaded = true;
        ApplyEffect { changed: true, published_versions }
    }

    /// Replaces the state. Statements that the snapshot lacks are removed, unless they are newer than all its
    /// statements of that cluster.
    pub(super) fn replace_all(&mut self, snapshot: Snapshot, metrics: &Metrics) {
        self.member_records.clear();
        let mut records = snapshot.members;
        // Issuers come first, so that countersignatures can be checked.
        records.sort_by_key(|record| record.raft_id);
        for record in records {
            self.apply_member_record(record);
        }
        let mut newest: BTreeMap<String, Version> = BTreeMap::new();
        let mut present = BTreeSet::new();
        let mut statements = snapshot.statements;
        statements.sort_by_key(version_of);
        for statement in &statements {
            let version = newest.entry(statement.cluster.clone()).or_default();
            *version = version_of(statement).max(*version);
            present.insert((statement.cluster.clone(), statement.key.clone()));
        }
        self.apply_statements(statements, metrics);
        for (cluster, statements) in &mut self.statements {
            let newest = newest.get(cluster.as_str()).copied().unwrap_or_default();
            let is_removed = |signed: &&Arc<SignedStatement>| {
                version_of(signed) <= newest && !present.contains(&(cluster.to_string(), signed.key.clone()))
            };
            let removed: Vec<_> = statements.signed().filter(is_removed).map(|signed| signed.key.clone()).collect();
            for key in removed {
                statements.remove(&key);
            }
        }
        let records = &self.member_records;
        self.statements.retain(|cluster, _| records.contains_key(cluster));
    }
}
