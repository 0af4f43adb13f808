//! Which decisions a cluster takes from its store and from other members, and what it does about rivals.

use super::{Arbiter, Memory};
use crate::{
    name::ClusterName,
    single_active::facts::{Facts, Member},
    statement::single_active::{Decision, Phase, Record, Term},
};

/// How long the end of the mode is remembered, for the clusters that are away: 30 days.
const END_RETENTION_MS: u64 = 30 * 24 * 3_600_000;

impl Arbiter {
    /// Takes what an earlier run or another replica of this cluster has stored, which may be outdated.
    pub fn recall(&mut self, memory: &Memory) {
        let stored = &memory.decision;
        if self.decision.as_ref().is_none_or(|own| stored.record.term > own.record.term || replaces(stored, own)) {
            self.follow(stored.clone());
            self.is_rebuilt = memory.rebuilt;
            self.is_opened_while_expelled = memory.opened_while_expelled;
        }
        // The store may answer later than the other members.
        self.is_rebuilt &= memory.rebuilt;
        if !self.is_confirmed {
            self.peers.extend(memory.peers.iter().cloned());
        }
    }

    /// Takes the decision of another cluster, if it was made in the knowledge of the present decision.
    pub fn learn(&mut self, decision: &Decision) {
        let next = match &self.decision {
            None => {
                // The first term is the proposal of a cluster of 0.4.0, and no proof that this cluster has ever served.
                self.is_rebuilt = decision.record.term != Term::default() && decision.ended_ms.is_none();
                decision.clone()
            }
            Some(own) if !replaces(decision, own) => return,
            // A cluster of 0.4.0 continues the timeline without knowing it.
            Some(own) if decision.timeline.is_empty() => {
                let mut continued = own.clone();
                continued.record = decision.record.clone();
                continued.ended_ms = decision.ended_ms;
                continued
            }
            Some(_) => decision.clone(),
        };
        self.follow(next);
    }

    pub(super) fn track_peers(&mut self, facts: &Facts) {
        // While this cluster is in doubt, a cluster that has left may have taken the service with it.
        let has_no_doubt = self.is_confirmed || !self.may_serve(facts) && self.decision.is_none();
        if facts.may_decide && has_no_doubt {
            // It may have been forced while it was away, and have lost its Service since.
            let has_news = |member: &Member| {
                member.decision().zip(self.decision.as_ref()).is_some_and(|(other, own)| !own.includes(&other))
            };
            let stays = |member: &Member| !facts.is_settled || !member.is_heard() || has_news(member);
            self.peers.retain(|peer| facts.members.get(peer).is_some_and(stays));
        }
        if !self.is_in_force(facts) {
            self.peers.clear();
        }
        let exporters = facts.members.iter().filter(|(_, member)| member.has_service).map(|(name, _)| name);
        self.peers.extend(exporters.cloned());
        let active = self.decision_in_force().map(|decision| decision.record.active.clone());
        self.peers.extend(active.filter(|active| *active != self.cluster));
    }

    pub(super) fn learn_from_members(&mut self, facts: &Facts) {
        self.decision.take_if(|decision| is_expired(decision, facts.unix_ms));
        // Any member can export a service, but only a policy or an operator may close it here.
        let is_ordered = |member: &Member| {
            member.is_operator && member.report.as_ref().is_some_and(|report| report.decision_in_force().is_some())
        };
        if facts.policy.is_none() && self.decision.is_none() && !facts.members.values().any(is_ordered) {
            return;
        }
        let mut heard = self.heard_decisions(facts);
        heard.sort_by_key(|decision| std::cmp::Reverse(decision.record.term));
        for decision in &heard {
            self.learn(decision);
        }
    }

    /// Returns the members whose word on the service counts.
    pub(super) fn trusted<'a>(&self, facts: &'a Facts) -> impl Iterator<Item = (&'a ClusterName, &'a Member)> {
        facts.members.iter().filter(|(name, member)| member.is_operator || self.peers.contains(*name))
    }

    /// Returns the decisions of those members.
    pub(super) fn heard_decisions(&self, facts: &Facts) -> Vec<Decision> {
        let decisions = self.trusted(facts).filter_map(|(_, member)| member.decision());
        let decisions = decisions.chain(facts.relayed.iter().cloned());
        let current = decisions.filter(|one| one.is_credible(facts.unix_ms) && !is_expired(one, facts.unix_ms));
        let mut complete: Vec<_> = current.collect();
        let mut bare: Vec<_> = complete.extract_if(.., |decision| decision.timeline.is_empty()).collect();
        // A cluster of 0.4.0 repeats the record of a rival without the timeline that shows it to be a rival.
        bare.retain(|echo| complete.iter().all(|original| original.record != echo.record));
        complete.append(&mut bare);
        complete
    }

    /// Returns the decisions that conflict with that of this cluster.
    pub(super) fn rivals(&self, facts: &Facts) -> Vec<Decision> {
        let Some(own) = self.decision_in_force() else { return vec![] };
        self.heard_decisions(facts).into_iter().filter(|other| other.conflicts_with(own)).collect()
    }

    /// Lets a cluster that serves write a decision that includes its rivals. Returns true if it has written one.
    ///
    /// No cluster yields by itself, because the report that a rival serves may be from before that rival's crash.
    pub(super) fn overrule_rivals(&mut self, facts: &Facts) -> bool {
        let Some(own) = self.decision_in_force().filter(|_| self.is_serving() && facts.may_decide) else {
            return false;
        };
        let rivals = self.rivals(facts);
        let prevails = |rival: &Decision| {
            let active = &rival.record.active;
            let serves = facts.members.get(active).is_some_and(|member| member.is_serving(active));
            serves && !facts.is_dead(active) && (rival.forced_ms, &rival.record) > (own.forced_ms, &own.record)
        };
        // A record of 0.4.0 gets its first timeline in the same way.
        if rivals.is_empty() && !own.timeline.is_empty() || rivals.iter().any(prevails) {
            return false;
        }
        let mut next = self.fork(Phase::Serving, facts);
        if rivals.is_empty() {
            // It must not overtake a switchover that a cluster of 0.4.0 has forced meanwhile.
            next.record.term.forced = own.record.term.forced;
        }
        // A rival may name this cluster too, and yet come from writers of which this cluster has not heard.
        let earlier = rivals.iter().flat_map(|rival| earlier_writers(rival, own));
        let active = rivals.iter().map(|rival| &rival.record.active);
        let other = active.chain(earlier).find(|writer| **writer != self.cluster);
        next.overruled = other.or(own.overruled.as_ref()).cloned();
        next.forced_ms = own.forced_ms;
        self.follow(next);
        true
    }

    /// Returns a decision for this cluster that includes all known decisions.
    pub(super) fn fork(&self, phase: Phase, facts: &Facts) -> Decision {
        let heard = self.heard_decisions(facts);
        let known: Vec<_> = self.decision.iter().chain(&heard).collect();
        let terms = || known.iter().map(|decision| decision.record.term);
        let term = Term {
            forced: terms().map(|term| term.forced.saturating_add(1)).max().unwrap_or(0),
            step: terms().map(|term| term.step.saturating_add(1)).max().unwrap_or(1),
        };
        Decision::fork(Record { term, active: self.cluster.clone(), phase }, &known, facts.unix_ms)
    }
}

/// Returns the clusters that were active on the timeline of `rival` without the knowledge of `own`, the latest first.
fn earlier_writers<'a>(rival: &'a Decision, own: &'a Decision) -> impl Iterator<Item = &'a ClusterName> {
    let predecessor = match &rival.record.phase {
        Phase::Holding { from } => Some(from),
        Phase::Serving | Phase::Closing { .. } => None,
    };
    let unknown_forks = rival.timeline.iter().rev().filter(|fork| !own.timeline.contains(fork));
    predecessor.into_iter().chain(unknown_forks.map(|fork| &fork.cluster))
}

/// Returns true if `new` says more than `old`, and contradicts nothing of it.
fn replaces(new: &Decision, old: &Decision) -> bool {
    let adds_timeline = old.timeline.is_empty() && !new.timeline.is_empty();
    new.includes(old) && (!old.includes(new) || adds_timeline)
}

fn is_expired(decision: &Decision, unix_ms: u64) -> bool {
    decision.ended_ms.is_some_and(|ended_ms| unix_ms.saturating_sub(ended_ms) > END_RETENTION_MS)
}
