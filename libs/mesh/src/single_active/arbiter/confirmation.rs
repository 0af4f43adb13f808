//! When a cluster may believe that it is active.

use super::{Arbiter, consent::is_over};
use crate::{
    name::ClusterName,
    single_active::facts::{Facts, Member},
    statement::single_active::{Phase, Record, Request},
};

/// Why a cluster does not act on its record. A forced switchover ends each doubt.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Doubt {
    /// It would not hear of a switchover.
    #[error("the mesh has gone on without it")]
    Expelled,
    /// It may be the replacement of a cluster, and not have joined yet.
    #[error("it is in no mesh with other clusters, which could say whether another cluster is active")]
    Alone,
    /// Its database may be empty, and its predecessor may still run.
    #[error("it has no record of its own that it is active, as after a reinstall")]
    Rebuilt,
    /// This other cluster has or wants the same right.
    #[error("{0} claims the service too")]
    Rival(ClusterName),
    /// These members have not consented.
    #[error("it waits for {} to confirm that no other cluster is active", list(.0))]
    Unanswered(Vec<ClusterName>),
    /// The policy names another cluster, which has not written the first record.
    #[error("no cluster has become active yet")]
    Undecided,
}

fn list(clusters: &[ClusterName]) -> String {
    Vec::from_iter(clusters.iter().map(ClusterName::as_str)).join(", ")
}

impl Arbiter {
    /// Returns why this cluster does not act on its record.
    #[must_use]
    pub fn doubt(&self, facts: &Facts) -> Option<Doubt> {
        let is_decided = self.decision_in_force().is_some();
        if self.is_expelled(facts) {
            return Some(Doubt::Expelled);
        }
        if let Some(rival) = self.rival(facts) {
            return Some(Doubt::Rival(rival));
        }
        if self.is_confirmed {
            return None;
        }
        if !is_decided && !self.is_candidate(facts) {
            return Some(Doubt::Undecided);
        }
        if !facts.is_in_mesh || !is_decided && facts.members.is_empty() {
            return Some(Doubt::Alone);
        }
        if self.is_rebuilt {
            return Some(Doubt::Rebuilt);
        }
        Some(self.awaited(facts)).filter(|awaited| !awaited.is_empty()).map(Doubt::Unanswered)
    }

    /// Returns true if the participant may open the proxies, and take steps.
    pub(super) fn may_act(&self, facts: &Facts) -> bool {
        // A rival interrupts no cluster that serves.
        let is_running = self.is_serving() || self.has_witness(facts);
        self.is_provisional || self.is_confirmed && (is_running || self.rival(facts).is_none())
    }

    /// Ends the doubt about the decision, if the facts allow that.
    pub(super) fn confirm(&mut self, facts: &Facts) {
        // The command was about the last expulsion, and the cluster has joined again since.
        if !facts.is_expelled && facts.is_settled && facts.members.values().any(Member::is_heard) {
            self.is_opened_while_expelled = false;
        }
        self.set_barred(self.is_expelled(facts));
        if self.is_confirmed || self.is_barred || !facts.may_decide {
            return;
        }
        // A standby needs only the word of the active cluster, so that a third cluster's outage delays no switchover.
        let is_vouched_for = facts.members.get(&self.record().active).is_some_and(|active| {
            self.has_consent_of(active) && active.report.as_ref().is_some_and(|report| report.confirmed)
        });
        if self.has_witness(facts) || is_vouched_for || self.doubt(facts).is_none() {
            self.is_confirmed = true;
            self.is_rebuilt = false;
        }
    }

    /// Follows the policy while there is no decision, and writes the first decision in the initial cluster.
    pub(super) fn propose(&mut self, facts: &Facts) {
        let initial = facts.policy.as_ref().map_or(&self.cluster, |policy| &policy.initial_cluster);
        let proposal = Record::initial(initial.clone());
        self.set_barred(!facts.is_in_mesh && facts.may_decide || facts.is_expelled || self.rival(facts).is_some());
        // A new policy interrupts no service that runs in its initial cluster. That opens no writer.
        let was_running = self.is_provisional || facts.was_unfenced || self.has_witness(facts);
        self.is_provisional = was_running && self.is_candidate(facts) && !self.is_barred;
        if *self.record() != proposal || self.is_serving() && !self.is_provisional {
            self.participant.replace(proposal);
        }
        if facts.may_decide && self.doubt(facts).is_none() {
            self.follow(self.fork(Phase::Serving, facts));
            self.is_confirmed = true;
        }
    }

    fn set_barred(&mut self, is_barred: bool) {
        if is_barred && !self.is_barred {
            // In a new round, no earlier ticket opens a proxy, and no earlier report is a witness.
            self.participant.replace(self.record().clone());
            self.is_confirmed = false;
        }
        self.is_barred = is_barred;
    }

    /// Asks the other members while this cluster needs their consent.
    pub(super) fn update_request(&mut self, facts: &Facts) {
        let replaces = self.dead_predecessor(facts).cloned();
        let is_in_doubt = match self.decision_in_force() {
            Some(_) => !self.is_confirmed && self.may_serve(facts),
            None => self.is_candidate(facts),
        };
        if self.is_expelled(facts) || !is_in_doubt && replaces.is_none() {
            self.request = None;
        } else if self.request.as_ref().is_none_or(|request| request.replaces != replaces) {
            self.last_challenge = self.last_challenge.wrapping_add(1);
            let mut request = Request::default();
            request.challenge = self.last_challenge;
            request.replaces = replaces;
            self.request = Some(request);
        }
    }

    pub(super) fn is_expelled(&self, facts: &Facts) -> bool {
        facts.is_expelled && !self.is_opened_while_expelled
    }

    /// Returns true if this cluster wants to write the first decision.
    pub(super) fn is_candidate(&self, facts: &Facts) -> bool {
        let is_initial = facts.policy.as_ref().is_some_and(|policy| policy.initial_cluster == self.cluster);
        is_initial && facts.has_service && self.decision_in_force().is_none()
    }

    /// Returns true if a proxy is still open, which proves that there was no handover.
    fn has_witness(&self, facts: &Facts) -> bool {
        self.participant.has_open_proxy(&facts.servers)
    }

    /// Returns another cluster that has or wants the right to serve, in contradiction to the record.
    fn rival(&self, facts: &Facts) -> Option<ClusterName> {
        let Some(own) = self.decision_in_force() else {
            let candidate = self.trusted(facts).find(|(_, member)| member.is_candidate());
            return candidate.filter(|_| self.is_candidate(facts)).map(|(name, _)| name.clone());
        };
        // A third cluster may relay a handover that its author has forgotten since.
        let has_forgotten = |(name, member): &(&ClusterName, &Member)| {
            let record = member.decision().map(|decision| decision.record);
            record.is_some_and(|record| record.active == **name && record.term.forced == own.record.term.forced)
        };
        let claimant = self.trusted(facts).filter(|_| own.record.active == self.cluster).find(has_forgotten);
        claimant.map(|(name, _)| name.clone()).or_else(|| Some(self.rivals(facts).pop()?.record.active))
    }

    /// Returns the members whose consent is missing.
    fn awaited(&self, facts: &Facts) -> Vec<ClusterName> {
        let has_consented = |name: &ClusterName| facts.members.get(name).is_some_and(|one| self.has_consent_of(one));
        // Any cluster of the service may have been forced. A member without statements may be such a cluster.
        let may_know_better = |member: &Member| !member.is_known || self.is_contradicted_by(member);
        let others =
            facts.members.iter().filter(|(name, member)| may_know_better(member) && !self.peers.contains(*name));
        let needed = self.peers.iter().chain(others.map(|(name, _)| name));
        let missing: Vec<_> = needed.filter(|name| !has_consented(name)).cloned().collect();
        // One member proves that this cluster is still in the mesh. Two candidates cannot both have a majority.
        let voters = facts.members.values().filter(|member| member.is_voter);
        let own_vote = usize::from(facts.is_voter);
        let votes = own_vote + voters.clone().filter(|voter| self.has_consent_of(voter)).count();
        let has_majority = votes * 2 > own_vote + voters.count();
        let has_any = facts.members.keys().any(has_consented);
        if !missing.is_empty() || has_any && (has_majority || self.decision_in_force().is_some()) {
            return missing;
        }
        facts.members.keys().filter(|name| !has_consented(name)).cloned().collect()
    }

    /// A member keeps its decision when it loses its Service, and the other members may have consented before they heard of it.
    fn is_contradicted_by(&self, member: &Member) -> bool {
        member.decision().is_some_and(|known| !is_over(&known, self.decision()))
    }

    pub(super) fn has_consent_of(&self, member: &Member) -> bool {
        match &member.view {
            Some(view) if member.has_service => self.participant.is_answered_by(view),
            // It cannot answer, but its statements arrive, and none of them contradicts.
            _ if member.is_legacy => member.is_heard(),
            _ => self.request.as_ref().is_some_and(|request| member.consents.contains(&request.challenge)),
        }
    }
}
