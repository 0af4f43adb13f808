//! Decides what becomes of the statements of a cluster when its federation key changes.

use isthmus_mesh::name::ClusterName;
use isthmus_wire::{
    federation::MemberRecord,
    signing::{MAX_BATCH, are_all_signed, verify_statement},
};

use super::RemoteState;

impl RemoteState {
    /// Returns the join entries of the clusters that have ever rotated their key, the local cluster included.
    pub(crate) fn rotated_members(&self) -> impl Iterator<Item = (&ClusterName, &MemberRecord)> {
        self.member_records.iter().filter(|(_, record)| record.key_version > 0 && !record.ejected)
    }

    /// Compares the join entry of a cluster with its `previous` entry, and ends what an earlier key has signed.
    pub(super) fn follow_keys(&mut self, cluster: &ClusterName, previous: &MemberRecord) {
        let record = self.member_records.get(cluster);
        let Some(record) = record.filter(|now| !now.ejected && now.installation_key() == previous.installation_key())
        else {
            // Nothing of an earlier installation counts, and versions start again.
            self.statements.remove(cluster);
            return;
        };
        let has_lost_key = previous.accepted_keys().any(|old| record.accepted_keys().all(|key| key != old));
        let Some(statements) = self.statements.get_mut(cluster).filter(|_| has_lost_key) else { return };
        let all: Vec<_> = statements.all().filter_map(|verified| verified.to_signed(&self.mesh, cluster)).collect();
        let mut outdated = vec![];
        for batch in all.chunks(MAX_BATCH) {
            let keyed: Vec<_> = batch.iter().map(|statement| (statement, record.key_for(statement))).collect();
            if !are_all_signed(&keyed) {
                let invalid = keyed.into_iter().filter(|(statement, key)| verify_statement(statement, key).is_err());
                outdated.extend(invalid.map(|(statement, _)| statement.key.clone()));
            }
        }
        if !outdated.is_empty() {
            statements.await_replacement(outdated);
        }
    }
}
