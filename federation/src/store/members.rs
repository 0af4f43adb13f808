//! The members in the store. [`Membership`] decides who they are, and the store applies the effects to its statements and
//! its watchers under the same lock. So no statement is accepted with a key that has just ended.

use std::sync::Arc;

use isthmus_wire::federation::{MemberRecord, watch_event::Event};

use super::{Inner, StatementStore};
use crate::{
    membership::{Effect, Membership},
    state::{Blob, State},
};

impl StatementStore {
    /// Returns the membership as it is now. The caller holds no lock while it reads.
    pub(crate) fn membership(&self) -> Arc<Membership> {
        Arc::clone(&self.inner.lock().membership)
    }

    /// Gives the membership an input, and applies its effects.
    pub(crate) fn update_membership(&self, input: impl FnOnce(&mut Membership) -> Vec<Effect>) {
        let mut inner = self.inner.lock();
        for effect in input(Arc::make_mut(&mut inner.membership)) {
            inner.apply_effect(effect);
        }
    }

    /// Applies a join entry: its member joined, changed or was ejected.
    pub fn update_member(&self, mesh: &str, record: MemberRecord) {
        self.update_membership(|membership| membership.commit(mesh, record));
    }

    /// Replaces the join entries that count in place of those in `state`, because they are newer.
    pub fn set_members_ahead(&self, state: &State, records: Vec<MemberRecord>) {
        self.update_membership(|membership| membership.set_ahead(state, records));
    }

    /// Treats a cluster with this federation key as ejected, before the log does. Without a key, ends that.
    pub fn set_local_ejection(&self, cluster: &str, key: Option<Vec<u8>>) {
        self.update_membership(|membership| membership.set_local_ejection(cluster, key.map(Blob)));
    }

    /// Returns all members, including ejected ones.
    #[must_use]
    pub fn members(&self) -> Vec<MemberRecord> {
        self.inner.lock().membership.records().cloned().collect()
    }

    /// Returns the names of the members that are not ejected.
    pub(crate) fn clusters(&self) -> Vec<String> {
        let inner = self.inner.lock();
        inner.membership.records().filter(|member| !member.ejected).map(|member| member.cluster.clone()).collect()
    }

    /// Returns the join entry of a member that is not ejected.
    #[must_use]
    pub fn member(&self, cluster: &str) -> Option<MemberRecord> {
        self.inner.lock().membership.member(cluster).cloned()
    }

    /// Returns the federation key of a member that is not ejected.
    #[must_use]
    pub fn federation_key(&self, cluster: &str) -> Option<Vec<u8>> {
        self.inner.lock().membership.member(cluster).map(|member| member.federation_key.clone())
    }
}

impl Inner {
    fn apply_effect(&mut self, effect: Effect) {
        match effect {
            Effect::ForgetStatements(cluster) => self.forget_statements(&cluster),
            Effect::ForgetEndedKeys(member) => self.forget_ended_keys(&member),
            Effect::RestartWatchers => self.history.restart(),
            Effect::Changed(record) => self.history.record(Event::Member(record)),
        }
    }

    fn forget_statements(&mut self, cluster: &str) {
        self.statements.remove(cluster);
        self.cards.remove(cluster);
        self.heartbeats.remove(cluster);
    }

    /// Forgets what a key has signed that the member no longer has. Its addresses stay, because they lead to the rest.
    fn forget_ended_keys(&mut self, member: &MemberRecord) {
        if let Some(statements) = self.statements.get_mut(&member.cluster) {
            statements.retain_accepted(member);
        }
        self.heartbeats.remove(&member.cluster);
        if member.second_key().is_none() {
            self.roots_at_join.remove(&member.raft_id);
        }
    }
}
