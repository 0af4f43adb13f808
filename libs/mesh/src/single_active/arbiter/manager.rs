//! Follows a database's manager that has promoted a standby after the loss of the active cluster.
//!
//! No observer can tell a dead cluster from a cluster that is cut off from all others. So this is safe only because the
//! policy says that the manager fences its old primary.

use super::Arbiter;
use crate::{
    failover_policy::SwitchMode,
    name::ClusterName,
    single_active::facts::{Facts, Member},
    statement::single_active::Phase,
};

impl Arbiter {
    /// Returns the active cluster if it is dead as seen from here, and only this cluster has ready endpoints.
    pub(super) fn dead_predecessor(&self, facts: &Facts) -> Option<&ClusterName> {
        let active = &self.decision_in_force()?.record.active;
        let is_asked_for = facts.manager_fences && facts.mode() == SwitchMode::FollowReadiness;
        let has_other_primary = facts.members.iter().any(|(name, member)| member.is_ready && !facts.is_dead(name));
        (is_asked_for && facts.is_ready && facts.is_dead(active) && !has_other_primary).then_some(active)
    }

    /// Returns the members that have yet to find the active cluster dead, if this cluster wants to replace it.
    #[must_use]
    pub fn awaited_witnesses<'a>(&self, facts: &'a Facts) -> Option<Vec<&'a ClusterName>> {
        let active = self.dead_predecessor(facts)?;
        let others = facts.members.iter().filter(|(name, _)| *name != active);
        // A cluster that hears none of the others is more likely to be cut off itself.
        let hears_any = others.clone().any(|(_, member)| member.is_heard());
        // A member of an earlier release cannot say whether it still sees the active cluster.
        let disagrees = |member: &Member| member.is_heard() && (member.is_legacy || !self.has_consent_of(member));
        let awaited = others.filter(|(_, member)| !hears_any && member.is_voter || disagrees(member));
        Some(awaited.map(|(name, _)| name).collect())
    }

    pub(super) fn follow_manager(&mut self, facts: &Facts) {
        if self.dead_predecessor(facts).is_none() {
            return;
        }
        // The consents count only for a request that has named this predecessor.
        self.update_request(facts);
        let is_agreed = self.awaited_witnesses(facts).is_some_and(|awaited| awaited.is_empty());
        if is_agreed && facts.may_decide && !facts.is_expelled && self.rivals(facts).is_empty() {
            self.take_over(Phase::Serving, facts);
        }
    }
}
