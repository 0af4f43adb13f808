//! To which requests of other members a cluster consents. Every member does so, even if no policy applies to it.

use std::collections::BTreeSet;

use super::Arbiter;
use crate::{
    single_active::facts::{Facts, Member},
    statement::single_active::Decision,
};

/// Returns true if a decision has ended the mode, or is included in a `later` decision.
pub(super) fn is_over(decision: &Decision, later: Option<&Decision>) -> bool {
    decision.ended_ms.is_some() || later.is_some_and(|later| later.includes(decision))
}

impl Arbiter {
    /// Returns the challenges of the requests against which this cluster knows nothing.
    #[must_use]
    pub fn consents(&self, facts: &Facts) -> BTreeSet<u64> {
        // A standby whose proxies have not closed yet may be an active cluster that has lost its state.
        let is_standby = self.is_in_force(facts) && self.record().active != self.cluster;
        let may_be_open = is_standby && !facts.is_settled && !self.unclosed(facts).is_empty();
        let askers: Vec<_> = facts.members.values().filter(|member| member.request().is_some()).collect();
        if !facts.may_decide || facts.is_expelled || may_be_open || askers.is_empty() {
            return BTreeSet::new();
        }
        let mut known = self.heard_decisions(facts);
        known.extend(self.decision.clone());
        known.dedup();
        let accepted = askers.into_iter().filter(|asker| {
            if asker.is_candidate() { self.accepts_candidate(asker, facts) } else { self.accepts(asker, &known, facts) }
        });
        accepted.filter_map(Member::request).map(|request| request.challenge).collect()
    }

    /// All members count here, because a card can arrive before the export that gives its cluster a say.
    fn accepts_candidate(&self, candidate: &Member, facts: &Facts) -> bool {
        let end = candidate.decision();
        let mut known = facts.members.values().filter_map(Member::decision).chain(self.decision.clone());
        !self.is_candidate(facts)
            && facts.members.values().filter(|member| member.is_candidate()).nth(1).is_none()
            && known.all(|decision| is_over(&decision, end.as_ref()))
    }

    fn accepts(&self, asker: &Member, known: &[Decision], facts: &Facts) -> bool {
        let Some(decision) = asker.decision() else { return false };
        // A cluster that goes on serving has not taken that decision, however recent it is.
        let is_contradicted = self.is_serving() && decision.record.active != self.cluster;
        let is_current = !is_contradicted && known.iter().all(|other| decision.includes(other));
        match asker.request().and_then(|request| request.replaces.as_ref()) {
            Some(active) => {
                // A witness has no gateway, so the heartbeats are all that it can miss.
                let is_silent = !facts.has_gateway && facts.members.get(active).is_some_and(|one| !one.is_heard());
                // The asker may not have heard yet that this cluster has a primary too.
                is_current && (facts.is_dead(active) || is_silent) && !facts.is_ready
            }
            None => is_current,
        }
    }
}
