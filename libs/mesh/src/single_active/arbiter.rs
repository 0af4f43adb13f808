//! The state machine of one cluster for one single-active service.

mod commands;
mod confirmation;
mod consent;
mod learning;
mod manager;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use self::{commands::Objection, confirmation::Doubt};
use super::{
    facts::{Facts, Member},
    participant::{Participant, Surroundings},
};
use crate::{
    failover_policy::SwitchMode,
    model::Fence,
    name::ClusterName,
    statement::single_active::{Decision, Phase, Record, Report, Request, Term, View},
};

/// What a cluster stores of a service. Release 0.4.0 reads it as a [`Record`], and has stored only that.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Memory {
    /// The decision that the cluster follows.
    #[serde(flatten)]
    pub decision: Decision,
    /// The other clusters that may have become active.
    #[serde(default)]
    pub peers: BTreeSet<ClusterName>,
    /// True if the cluster has only heard from others that it is active.
    #[serde(default)]
    pub rebuilt: bool,
    /// True if an operator has opened the service in spite of the cluster's expulsion.
    #[serde(default)]
    pub opened_while_expelled: bool,
}

impl From<Record> for Memory {
    fn from(record: Record) -> Self {
        Self { decision: record.into(), peers: BTreeSet::new(), rebuilt: false, opened_while_expelled: false }
    }
}

/// Decides which record a cluster follows, and whether the cluster may act on it.
///
/// Each method that takes [`Facts`] expects those of the last call of [`Self::advance`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Arbiter {
    cluster: ClusterName,
    /// This and the next three fields are the [`Memory`].
    decision: Option<Decision>,
    peers: BTreeSet<ClusterName>,
    is_rebuilt: bool,
    is_opened_while_expelled: bool,
    /// It has the record of the decision, or else the record that the policy proposes.
    participant: Participant,
    /// True once this run is known not to have forgotten a step.
    is_confirmed: bool,
    /// True while the initial cluster goes on serving as it did before the policy, because there is no decision yet.
    is_provisional: bool,
    /// True while even the open connections must end, although the record names this cluster.
    is_barred: bool,
    /// The term of the last switchover that was forced in this run.
    forced: Option<Term>,
    request: Option<Request>,
    last_challenge: u64,
}

impl Arbiter {
    /// Starts without any knowledge. `random` must differ in each run.
    #[must_use]
    pub fn new(cluster: ClusterName, random: u64) -> Self {
        Self {
            participant: Participant::new(cluster.clone(), Record::initial(cluster.clone()), random),
            cluster,
            decision: None,
            peers: BTreeSet::new(),
            is_rebuilt: false,
            is_opened_while_expelled: false,
            is_confirmed: false,
            is_provisional: false,
            is_barred: false,
            forced: None,
            request: None,
            last_challenge: random,
        }
    }

    /// Learns from the other members, and takes the steps that need no operator.
    pub fn advance(&mut self, facts: &Facts) {
        self.track_peers(facts);
        self.learn_from_members(facts);
        match self.decision_in_force() {
            Some(_) => self.confirm(facts),
            None => self.propose(facts),
        }
        self.follow_manager(facts);
        self.hand_over(facts);
        if self.overrule_rivals(facts) {
            self.hand_over(facts);
        }
        self.update_request(facts);
    }

    fn hand_over(&mut self, facts: &Facts) {
        let around = self.surroundings(facts);
        self.participant.advance_unchallenged(&around);
        self.keep_step();
    }

    /// Takes a step of the participant into the decision.
    fn keep_step(&mut self) {
        let Some(decision) = self.decision.as_mut().filter(|decision| decision.ended_ms.is_none()) else { return };
        decision.record.clone_from(self.participant.record());
    }

    fn follow(&mut self, decision: Decision) {
        self.participant.replace(decision.record.clone());
        self.is_rebuilt &= decision.record.active == self.cluster;
        self.is_provisional = false;
        // A consent to a candidacy says nothing about a decision, and the other way round.
        if self.decision_in_force().is_some() != decision.ended_ms.is_none() {
            self.request = None;
            self.is_confirmed = false;
        }
        self.decision = Some(decision);
    }

    /// Returns the facts as the participant needs them.
    fn surroundings(&self, facts: &Facts) -> Surroundings {
        let record = self.record();
        let view = |member: &Member| {
            let reported = || Some(View { record: member.decision()?.record, challenge: 0, answers: BTreeMap::new() });
            member.view.clone().or_else(reported)
        };
        // A forced switchover works with a full disk too.
        let is_forced = self.forced == Some(record.term);
        Surroundings {
            may_decide: facts.may_decide && self.may_act(facts),
            stored: if is_forced { Some(record.clone()) } else { facts.stored.clone() },
            has_waited: false,
            peers: self.peers.iter().map(|peer| (peer.clone(), facts.members.get(peer).and_then(view))).collect(),
            servers: facts.servers.clone(),
            ready: self.ready_clusters(facts),
        }
    }

    /// Returns the reachable clusters with ready endpoints, if the policy follows readiness.
    #[must_use]
    pub fn ready_clusters(&self, facts: &Facts) -> BTreeSet<ClusterName> {
        if facts.mode() != SwitchMode::FollowReadiness || self.decision_in_force().is_none() {
            return BTreeSet::new();
        }
        let others = facts.members.iter().filter(|(_, member)| member.is_ready && !member.is_unreachable());
        others.map(|(name, _)| name).chain(facts.is_ready.then_some(&self.cluster)).cloned().collect()
    }

    /// Returns true if one cluster at a time serves the service. Otherwise it has no fence.
    #[must_use]
    pub fn is_in_force(&self, facts: &Facts) -> bool {
        facts.policy.is_some() || self.decision_in_force().is_some()
    }

    /// Returns the last decision, which may have ended the mode.
    #[must_use]
    pub fn decision(&self) -> Option<&Decision> {
        self.decision.as_ref()
    }

    /// Returns the decision, unless an operator has ended the mode.
    #[must_use]
    pub fn decision_in_force(&self) -> Option<&Decision> {
        self.decision().filter(|decision| decision.ended_ms.is_none())
    }

    /// Returns the record of the decision in force, or else the record that the policy proposes.
    #[must_use]
    pub fn record(&self) -> &Record {
        self.participant.record()
    }

    /// Returns true if this cluster lets its proxies open.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        self.participant.is_serving()
    }

    /// Returns false if this cluster only calls the service.
    #[must_use]
    pub fn may_serve(&self, facts: &Facts) -> bool {
        // An active cluster that has lost its Service must still be able to hand it over.
        facts.has_service || self.decision_in_force().is_some_and(|decision| decision.record.active == self.cluster)
    }

    /// Returns true if this cluster has no doubt about the record and has stored it, so that it can take the next step.
    #[must_use]
    pub fn can_step(&self, facts: &Facts) -> bool {
        facts.may_decide && self.doubt(facts).is_none() && self.participant.is_stored(&self.surroundings(facts))
    }

    /// Returns the proxies that have not confirmed in this round that they are closed.
    #[must_use]
    pub fn unclosed<'a>(&self, facts: &'a Facts) -> Vec<&'a str> {
        self.participant.unclosed_among(&facts.servers)
    }

    /// Returns what has to be stored.
    #[must_use]
    pub fn memory(&self) -> Option<Memory> {
        Some(Memory {
            decision: self.decision.clone()?,
            peers: self.peers.clone(),
            rebuilt: self.is_rebuilt,
            opened_while_expelled: self.is_opened_while_expelled,
        })
    }

    /// Returns what this cluster publishes. `None`: the service is an ordinary service here.
    #[must_use]
    pub fn report(&self, facts: &Facts) -> Option<Report> {
        let mut report = Report::default();
        report.decision.clone_from(&self.decision);
        report.serving = self.is_serving();
        report.confirmed = self.is_confirmed;
        report.has_policy = facts.policy.is_some();
        report.request.clone_from(&self.request);
        (report.has_policy || report.decision.is_some()).then_some(report)
    }

    /// Returns what this cluster publishes for the members of 0.4.0, if the mesh has any.
    #[must_use]
    pub fn view(&self, facts: &Facts) -> Option<View> {
        // Those members would take a proposal for a decision.
        self.decision_in_force()?;
        let is_read = facts.members.values().any(|member| member.is_legacy);
        is_read.then(|| self.participant.view(&self.surroundings(facts)))
    }

    /// Returns what the local proxies get, without the ports. `None`: the mode is not in force.
    #[must_use]
    pub fn fence(&self, facts: &Facts) -> Option<Fence> {
        let mut fence = self.is_in_force(facts).then(|| self.participant.fence(&self.surroundings(facts)))?;
        if fence.record.is_served_by(&self.cluster) && !self.is_serving() {
            // In the first term, a running proxy would stay open without a ticket.
            fence.record.term.step = fence.record.term.step.max(1);
            if self.is_barred {
                fence.record.phase = Phase::Holding { from: self.cluster.clone() };
            }
        }
        Some(fence)
    }
}
