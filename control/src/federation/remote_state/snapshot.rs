//! Applies a snapshot of the local member: statements that it lacks are removed.
//!
//! A snapshot comes in parts, so that it is never in memory as a whole. The first part has the members, and no part divides
//! the statements of a cluster. Earlier releases send a single part.

use std::collections::{BTreeMap, HashSet};

use isthmus_wire::federation::{MemberRecord, SignedStatement, Snapshot};

use super::{ApplyEffect, RemoteState};
use crate::{federation::publisher::PublishedVersions, metrics::Metrics, remote_clusters::version_of};

/// A snapshot whose last part has not arrived.
pub(super) enum Arriving {
    /// It is from a member outside any mesh.
    Ignored,
    /// It is being applied, and has had these statements of the local cluster.
    Applied(Vec<SignedStatement>),
}

impl RemoteState {
    /// Forgets a snapshot that the end of a watch has interrupted. The next watch begins with a new snapshot.
    pub fn abandon_snapshot(&mut self) {
        self.arriving = None;
    }

    pub(super) fn apply_snapshot(&mut self, snapshot: Snapshot, metrics: &Metrics) -> ApplyEffect {
        let Snapshot { members, mut statements, more, .. } = snapshot;
        let mut arriving = self.arriving.take().unwrap_or_else(|| self.begin_snapshot(members));
        if let Arriving::Applied(own) = &mut arriving {
            own.extend(statements.extract_if(.., |statement| statement.cluster == self.local_cluster.as_str()));
            self.replace_statements(statements, metrics);
        }
        if more {
            self.arriving = Some(arriving);
            return ApplyEffect::default();
        }
        let Arriving::Applied(own) = arriving else { return ApplyEffect::default() };
        let member_versions: BTreeMap<_, _> =
            own.iter().map(|statement| (statement.key.clone(), version_of(statement))).collect();
        let mut published_versions = vec![];
        published_versions.extend(member_versions.values().max().map(|version| PublishedVersions::One(*version)));
        published_versions.push(PublishedVersions::All(member_versions));
        self.loaded = true;
        ApplyEffect { changed: true, published_versions, own_statements: Some(own) }
    }

    fn begin_snapshot(&mut self, members: Vec<MemberRecord>) -> Arriving {
        let joined = members.iter().any(|record| record.cluster == self.local_cluster.as_str());
        if !joined && self.loaded && !self.member_records.is_empty() {
            tracing::warn!(
                "the local federation member is in no mesh; the last statements of other clusters stay in force"
            );
            return Arriving::Ignored;
        }
        self.replace_members(members);
        Arriving::Applied(vec![])
    }

    /// Replaces the join entries, and forgets the statements of clusters that are gone or have another key.
    pub(super) fn replace_members(&mut self, mut records: Vec<MemberRecord>) {
        let previous = std::mem::take(&mut self.member_records);
        // Issuers come first, so that countersignatures can be checked.
        records.sort_by_key(|record| record.raft_id);
        for record in records {
            self.apply_member_record(record);
        }
        for (cluster, record) in &previous {
            self.follow_keys(cluster, record);
        }
    }

    /// Replaces the statements of the clusters that have any among these. A missing statement stays if it is newer than
    /// all statements that its cluster has here.
    fn replace_statements(&mut self, statements: Vec<SignedStatement>, metrics: &Metrics) {
        let mut by_cluster = BTreeMap::<String, Vec<SignedStatement>>::new();
        for statement in statements {
            by_cluster.entry(statement.cluster.clone()).or_default().push(statement);
        }
        for (cluster, mut statements) in by_cluster {
            statements.sort_by_key(version_of);
            let newest = statements.last().map(version_of).unwrap_or_default();
            let present: HashSet<_> = statements.iter().map(|statement| statement.key.clone()).collect();
            self.apply_statements(statements, metrics);
            let known = self.statements_of(&cluster).into_iter().flat_map(|known| known.keys_up_to(newest));
            let missing: Vec<_> = known.filter(|key| !present.contains(*key)).map(str::to_owned).collect();
            for key in missing {
                self.remove_statement(&cluster, &key);
            }
        }
    }
}
