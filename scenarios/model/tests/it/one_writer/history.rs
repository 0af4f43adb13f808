//! What an observer who sees everything knows, and by which the clusters are judged. No cluster can read it.

use std::collections::BTreeSet;

use isthmus_mesh::statement::single_active::{Decision, Fork, Phase, Term};

use super::cluster::Cluster;
use crate::{CLUSTERS, name};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Breach {
    /// A cluster has opened that no switchover has chosen.
    Moved,
    /// A cluster has opened beside another cluster, without having been forced.
    SecondWriter,
    /// A cluster has dropped its fence, although no command has ended the mode.
    Forgotten,
    /// A serving cluster has yielded to a rival that does not serve, or has not reported the conflict.
    Displaced,
    /// A manager was followed while the active cluster lived.
    Usurped,
}

/// The cluster that has been chosen last.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Choice {
    cluster: usize,
    term: Term,
    timeline: Vec<Fork>,
    /// The clusters that have learnt of it, and have not lost their disk since.
    witnesses: BTreeSet<usize>,
}

impl Choice {
    /// Returns true if a forced switchover has left the timeline on which `other` was made.
    fn overtakes(&self, other: &Self) -> bool {
        self.term.forced > other.term.forced && other.timeline.last().is_some_and(|head| self.timeline.contains(head))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    pub(super) breach: Option<Breach>,
    choice: Option<Choice>,
    /// An earlier choice that replaces `choice` once the clusters hear of it.
    overtaking: Option<Choice>,
    /// The clusters that have run ever since a switchover was forced. They may not have heard of it.
    passed_over: BTreeSet<usize>,
    /// The clusters whose disk has had a decision.
    informed: BTreeSet<usize>,
    pub(super) has_ended: bool,
}

impl History {
    pub(super) fn note_force(&mut self, cluster: &Cluster) {
        self.passed_over = CLUSTERS.into();
        self.choose(cluster);
    }

    /// Notes the decision of a cluster as the last choice.
    pub(super) fn choose(&mut self, author: &Cluster) {
        let record = author.arbiter.record();
        let cluster = CLUSTERS.into_iter().find(|cluster| name(*cluster) == record.active).unwrap();
        let timeline = author.arbiter.decision().map(|decision| decision.timeline.clone()).unwrap_or_default();
        let choice = Choice { cluster, term: record.term, timeline, witnesses: [author.index].into() };
        let mut earlier = self.choice.take().into_iter().chain(self.overtaking.take());
        self.overtaking = earlier.find(|earlier| earlier.overtakes(&choice));
        self.choice = Some(choice);
    }

    /// Notes that all processes of a cluster have started anew.
    pub(super) fn note_start(&mut self, cluster: usize) {
        self.passed_over.remove(&cluster);
    }

    /// Notes that an operator has opened a cluster, or given it the service back.
    pub(super) fn note_command_for(&mut self, cluster: usize) {
        if !self.passed_over.is_empty() {
            self.passed_over.insert(cluster);
        }
    }

    pub(super) fn note_lost_disk(&mut self, cluster: usize) {
        self.informed.remove(&cluster);
        if let Some(choice) = &mut self.choice {
            choice.witnesses.remove(&cluster);
        }
    }

    /// Judges one reaction of a cluster. `members` are the other members of the mesh.
    pub(super) fn judge(&mut self, before: &Cluster, after: &Cluster, members: &[&Cluster]) {
        self.follow_decision(before, after, members);
        if after.gate.is_none() && self.informed.contains(&after.index) && !self.has_ended {
            self.breach = Some(Breach::Forgotten);
        }
        // After the end of the mode, and after a force that it may have missed, a cluster cannot know better.
        if before.is_open()
            || before.gate.is_none()
            || !after.is_open()
            || self.has_ended
            || self.passed_over.contains(&after.index)
        {
            return;
        }
        let is_remembered = |choice: &Choice| {
            choice.witnesses.contains(&after.index) || members.iter().any(|one| choice.witnesses.contains(&one.index))
        };
        let is_overtaking =
            |choice: &Choice| choice.cluster == after.index && choice.term <= after.arbiter.record().term;
        let is_other_chosen =
            self.choice.as_ref().is_some_and(|choice| choice.cluster != after.index && is_remembered(choice));
        if members.iter().any(|other| other.is_open()) {
            self.breach = Some(Breach::SecondWriter);
        } else if is_other_chosen && !self.overtaking.as_ref().is_some_and(is_overtaking) {
            self.breach = Some(Breach::Moved);
        } else {
            self.choose(after);
        }
    }

    fn follow_decision(&mut self, before: &Cluster, after: &Cluster, members: &[&Cluster]) {
        let Some(new) = after.arbiter.decision_in_force() else { return };
        self.informed.insert(after.index);
        let old = before.arbiter.decision_in_force();
        let own = name(after.index);
        let has_handed_over = old
            .is_some_and(|old| old.record.active == own && matches!(old.record.phase, Phase::Closing { .. }))
            && new.record.phase == Phase::Holding { from: own.clone() }
            && old.is_some_and(|old| old.timeline == new.timeline);
        let has_overruled =
            before.is_open() && old.is_some_and(|old| old.timeline != new.timeline) && new.record.active == own;
        if has_handed_over || has_overruled {
            self.choose(after);
        }
        if let Some(choice) = self
            .choice
            .as_mut()
            .filter(|choice| name(choice.cluster) == new.record.active && choice.term <= new.record.term)
        {
            choice.witnesses.insert(after.index);
        }
        if let Some(old) = old.filter(|_| before.is_open() && before.arbiter.is_serving()) {
            self.judge_rivalry(old, new, members);
        }
    }

    /// `old` is the decision on which a cluster has served, and `new` its decision now.
    fn judge_rivalry(&mut self, old: &Decision, new: &Decision, members: &[&Cluster]) {
        let decisions = || members.iter().filter_map(|one| one.arbiter.decision_in_force());
        let mut rivals =
            decisions().filter(|rival| rival.conflicts_with(old) && rival.record.active != old.record.active);
        let has_yielded = rivals.clone().any(|rival| rival.record == new.record);
        let has_overruled = new.record.active == old.record.active && rivals.any(|rival| new.includes(rival));
        if has_yielded || has_overruled && new.overruled.is_none() {
            self.breach = Some(Breach::Displaced);
        }
    }
}
