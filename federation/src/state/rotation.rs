//! Applies the steps of a rotation ([`KeyChange`]), and keeps track of the keys that a cluster has had.

use isthmus_wire::federation::{MemberRecord, SignedMembershipChange};

use super::{Blob, Change, Command, KeyChange, KeyStep, State, membership::verify_envelope};

impl State {
    /// Returns true if a rotation has replaced this federation key. It can never join again.
    #[must_use]
    pub fn is_retired(&self, key: &[u8]) -> bool {
        self.retired_keys.contains(key)
    }

    /// Returns true if the history has a step of any rotation.
    pub(crate) fn has_key_changes(&self) -> bool {
        !self.key_changes.is_empty()
    }

    /// Returns the steps that follow a `key_version` of a cluster.
    pub(crate) fn key_changes_after(&self, cluster: &str, key_version: u64) -> impl Iterator<Item = &Command> {
        let positions = self.key_changes.get(cluster).into_iter().flatten();
        let later = positions.skip(usize::try_from(key_version).unwrap_or(usize::MAX));
        later.filter_map(|position| self.membership_history.get(*position))
    }

    /// Returns the number of a cluster's statements that this key has signed.
    pub(crate) fn count_signed_by(&self, cluster: &str, key: &[u8]) -> usize {
        let statements = self.statements.get(cluster).into_iter().flat_map(|statements| statements.all());
        statements.filter(|(_, statement)| statement.is_signed_by(key)).count()
    }

    pub(super) fn change_key(
        &mut self,
        signed: &SignedMembershipChange,
        change: KeyChange,
    ) -> Result<Vec<Change>, String> {
        let cluster = &signed.cluster;
        let mut record = self.active_member(cluster)?.clone();
        verify_envelope(signed, &self.mesh, &record.federation_key)?;
        self.check_key_change(&record, &change)?;
        record.original_key = record.installation_key().to_vec();
        record.key_version = change.key_version;
        match change.step {
            KeyStep::Announce => record.announced_key = change.key.0,
            KeyStep::Switch => {
                record.announced_key.clear();
                record.retiring_key = std::mem::replace(&mut record.federation_key, change.key.0);
                self.retired_keys.insert(record.retiring_key.clone());
                self.void_tokens_of(cluster);
            }
            KeyStep::Retire { roots } => {
                record.retiring_key.clear();
                record.roots = roots.into_iter().map(|root| root.0).collect();
            }
        }
        if let Some(statements) = self.statements.get_mut(cluster) {
            statements.retain_accepted(&record);
            // A member that gets this state as a snapshot has no entry for a cluster without statements.
            if statements.all().next().is_none() {
                self.statements.remove(cluster);
            }
        }
        self.key_changes.entry(cluster.clone()).or_default().push(self.membership_history.len());
        Ok(self.insert_member(record))
    }

    fn check_key_change(&self, record: &MemberRecord, change: &KeyChange) -> Result<(), String> {
        let cluster = &record.cluster;
        if !change.is_proven_for(cluster) {
            return Err(format!("the new federation key of {cluster} has not signed the step of its rotation"));
        }
        let is_next = match change.step {
            KeyStep::Announce => record.retiring_key.is_empty(),
            KeyStep::Switch => record.announced_key == change.key.0,
            KeyStep::Retire { .. } => !record.retiring_key.is_empty() && record.federation_key == change.key.0,
        };
        if !is_next || change.key_version != record.key_version + 1 {
            return Err(format!("that is not the next step in the rotation of the federation key of {cluster}"));
        }
        if change.step == KeyStep::Announce && self.is_used(&change.key) {
            return Err(format!("the new federation key of {cluster} has been used in this mesh before"));
        }
        Ok(())
    }

    fn is_used(&self, key: &Blob) -> bool {
        self.is_retired(&key.0)
            || self.is_ejected(key)
            || self.members().flat_map(MemberRecord::accepted_keys).any(|accepted| accepted == key.0)
    }

    /// Removes the unused tokens of an issuer, because a thief of its key may have issued them. Revocations and requests
    /// to leave have no hash, and stay.
    fn void_tokens_of(&mut self, issuer: &str) {
        self.tokens.retain(|_, token| token.issuer != issuer || token.redeemed_by.is_some() || token.hash.0.is_empty());
    }

    /// Gives a join entry the state of its cluster's rotations, or none if it has another key. No countersignature covers
    /// these fields, so whoever relays the entry could otherwise add a key of its own.
    pub(super) fn with_known_keys(&self, record: MemberRecord) -> MemberRecord {
        let known = self.member(&record.cluster).filter(|known| known.federation_key == record.federation_key);
        let MemberRecord { key_version, original_key, announced_key, retiring_key, .. } =
            known.cloned().unwrap_or_default();
        MemberRecord { key_version, original_key, announced_key, retiring_key, ..record }
    }

    /// Records that no key of a member can join again.
    pub(super) fn eject_keys_of(&mut self, cluster: &str) {
        let Some(member) = self.members.get(cluster) else { return };
        let keys = member.accepted_keys().chain([member.installation_key()]);
        self.ejected_keys.extend(keys.map(|key| Blob(key.to_vec())));
    }
}
