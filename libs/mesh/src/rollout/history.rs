//! Follows the status of a Canary or a Rollout, and attributes it to revisions.
//!
//! The label with the revision changes at once, and the status only when the controller next looks. In between, the object
//! says "succeeded" beside a revision that has never run. So a result counts for a new revision only after the controller
//! was seen to begin its work, or has named another version of the workload.
//!
//! If all replicas have lost their disks, the status of each object counts for its current label. A revision that was
//! `pending` then appears as its predecessor's result until the controller begins.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use super::status::{MAX_REVISIONS, Revision, State, Tool};

/// What the status of a Canary or a Rollout says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Nothing: the controller has not seen the current object yet.
    Unsettled,
    /// The controller waits for permission to begin.
    Waiting,
    /// The controller judges a canary. It begins anew if the workload changes.
    Running,
    /// The controller has accepted a version, whose pods are not all ready yet.
    Finishing,
    /// The version was promoted.
    Succeeded,
    /// The version was rolled back.
    Failed,
}

/// A Canary or a Rollout at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    /// The controller.
    pub tool: Tool,
    /// The revision in its label.
    pub revision: Option<String>,
    /// Its phase.
    pub phase: Phase,
    /// The controller's own hash of the version of the workload that the phase is about.
    pub hash: u64,
    /// The percentage of requests that the controller gives the canary.
    pub weight: u32,
}

/// What the gate says about the observed revision.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Gated {
    pub(super) is_held: bool,
    pub(super) must_abort: bool,
}

/// The last revisions of a service in the local cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct History {
    /// The newest first.
    pub(super) revisions: Vec<Revision>,
    /// The hash of the last observation.
    last_hash: Option<u64>,
    /// True while the status with that hash is about an earlier revision.
    is_stale: bool,
    /// True if the controller was judging a canary with that hash. The result is then not that of a label that comes now.
    #[serde(skip_serializing_if = "Not::not")]
    is_judging: bool,
    /// The success of the current revision, while the controller runs another release under the same label.
    #[serde(skip_serializing_if = "Option::is_none")]
    earlier_success: Option<Revision>,
}

impl History {
    pub(super) fn observe(&mut self, observed: &Observation, gated: Gated, now_ms: u64) {
        let has_same_hash = self.last_hash.replace(observed.hash) == Some(observed.hash);
        let was_judging = self.is_judging && has_same_hash;
        self.is_judging = match observed.phase {
            Phase::Unsettled => was_judging,
            Phase::Running => was_judging || !is_held_back(observed, gated),
            _ => false,
        };
        let Some(name) = &observed.revision else { return };
        if self.revisions.first().is_none_or(|current| current.name != *name) {
            // One `kubectl apply` may change the workload a moment before the label. That release is the new revision's.
            let displaced = self.earlier_success.take().filter(|_| was_judging && observed.phase == Phase::Running);
            self.is_stale = displaced.is_none();
            self.revisions.iter_mut().zip(displaced).for_each(|(current, success)| *current = success);
            self.begin(name, now_ms);
        }
        let has_begun = observed.phase == Phase::Waiting || observed.phase == Phase::Running && !was_judging;
        self.is_stale &= has_same_hash && !has_begun;
        let Some(current) = self.revisions.first_mut().filter(|_| !self.is_stale) else { return };
        let state = next_state(current.state, observed, gated);
        if state == current.state {
            return;
        }
        if !matches!(state, State::Waiting | State::Progressing) {
            self.earlier_success = None;
        } else if current.state == State::Succeeded {
            self.earlier_success = Some(current.clone());
        }
        current.state = state;
        current.since_ms = now_ms;
    }

    /// Makes a revision the current one.
    fn begin(&mut self, name: &str, now_ms: u64) {
        let is_open = |revision: &&mut Revision| revision.state != State::Succeeded && !revision.state.is_rolled_back();
        if let Some(replaced) = self.revisions.first_mut().filter(is_open) {
            replaced.state = State::Superseded;
            replaced.since_ms = now_ms;
        }
        let was_promoted = |revision: &&Revision| matches!(revision.state, State::Succeeded | State::Reverted);
        let serving = self.revisions.iter().find(was_promoted).cloned();
        let current = match &serving {
            // After a revert to the revision that still serves, Flagger has nothing to do, and its status stays as it is.
            Some(serving) if serving.name == name => Revision { state: State::Succeeded, ..serving.clone() },
            _ => Revision { name: name.to_owned(), state: State::Pending, since_ms: now_ms },
        };
        self.revert_to(name, now_ms);
        self.revisions.retain(|revision| revision.name != name);
        self.revisions.insert(0, current);
        if self.revisions.len() > MAX_REVISIONS {
            // The revision that serves stays known, however many fail after it.
            let is_serving =
                |revision: &Revision| serving.as_ref().is_some_and(|serving| serving.name == revision.name);
            let oldest = self.revisions.iter().rposition(|revision| !is_serving(revision));
            self.revisions.remove(oldest.unwrap_or(MAX_REVISIONS));
        }
    }

    /// If a revision was promoted before, takes back those that were promoted after it.
    fn revert_to(&mut self, name: &str, now_ms: u64) {
        let is_target = |revision: &Revision| revision.name == name && revision.state == State::Succeeded;
        let newer = self.revisions.iter().position(is_target).unwrap_or_default();
        for revision in self.revisions.iter_mut().take(newer).filter(|revision| revision.state == State::Succeeded) {
            revision.state = State::Reverted;
            revision.since_ms = now_ms;
        }
    }
}

/// Argo Rollouts waits in a step, and so does Flagger after a second release in the middle of an analysis.
fn is_held_back(observed: &Observation, gated: Gated) -> bool {
    gated.is_held && observed.weight == 0
}

fn next_state(current: State, observed: &Observation, gated: Gated) -> State {
    match observed.phase {
        Phase::Unsettled => current,
        Phase::Waiting => State::Waiting,
        Phase::Running if is_held_back(observed, gated) => State::Waiting,
        // A Rollout that only scales or restarts its pods must not begin its soak time anew.
        Phase::Finishing if current == State::Succeeded => current,
        Phase::Running | Phase::Finishing => State::Progressing,
        Phase::Succeeded => State::Succeeded,
        Phase::Failed if current.is_rolled_back() => current,
        // If this counted as a failure too, each of two clusters would abort the retry of the other.
        Phase::Failed if gated.must_abort => State::Aborted,
        Phase::Failed => State::Failed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes a revision, a phase and a hash after each other, and returns the states of the revisions.
    fn states(steps: &[(&str, Phase, u64)]) -> String {
        let mut history = History::default();
        for (revision, phase, hash) in steps {
            let revision = Some((*revision).to_owned()).filter(|name| !name.is_empty());
            let observed = Observation { tool: Tool::Flagger, revision, phase: *phase, hash: *hash, weight: 0 };
            history.observe(&observed, Gated::default(), 0);
        }
        let states = history.revisions.iter().map(|revision| format!("{} {}", revision.name, revision.state.as_str()));
        states.collect::<Vec<_>>().join(", ")
    }

    const FIRST: (&str, Phase, u64) = ("1", Phase::Succeeded, 1);

    #[test]
    fn the_result_of_the_last_release_does_not_count_for_a_new_label() {
        assert_eq!(states(&[FIRST, ("2", Phase::Succeeded, 1), ("2", Phase::Succeeded, 1)]), "2 pending, 1 succeeded");
        assert_eq!(states(&[("", Phase::Succeeded, 1), ("2", Phase::Succeeded, 1)]), "2 pending");
        let late = [("1", Phase::Finishing, 1), ("2", Phase::Finishing, 1), ("2", Phase::Succeeded, 1)];
        assert_eq!(states(&late), "2 pending, 1 superseded");
    }

    #[test]
    fn a_release_that_ran_while_control_was_down_counts() {
        assert_eq!(states(&[FIRST, ("2", Phase::Failed, 2)]), "2 failed, 1 succeeded");
    }

    #[test]
    fn a_second_release_supersedes_one_that_runs() {
        let steps = [FIRST, ("2", Phase::Running, 2), ("3", Phase::Running, 2), ("3", Phase::Succeeded, 3)];
        assert_eq!(states(&steps), "3 succeeded, 2 superseded, 1 succeeded");
    }

    #[test]
    fn a_revert_to_the_revision_that_serves_has_succeeded_without_a_run() {
        let failures = [("2", Phase::Failed, 2), ("3", Phase::Failed, 3), ("4", Phase::Failed, 4)];
        let steps = [&[FIRST][..], &failures, &[("1", Phase::Failed, 4), ("1", Phase::Failed, 4)]].concat();
        assert_eq!(states(&steps), "1 succeeded, 4 failed, 3 failed");
    }

    #[test]
    fn a_return_to_an_earlier_revision_takes_the_later_one_back() {
        let returned = [FIRST, ("2", Phase::Succeeded, 2), ("1", Phase::Succeeded, 2)];
        assert_eq!(states(&returned), "1 pending, 2 reverted");
        let then = |more: &[_]| states(&[&returned[..], more].concat());
        assert_eq!(then(&[("2", Phase::Succeeded, 2)]), "2 succeeded, 1 superseded");
        assert_eq!(then(&[FIRST]), "1 succeeded, 2 reverted");
        assert_eq!(then(&[FIRST, ("2", Phase::Succeeded, 2)]), "2 succeeded, 1 succeeded");
    }

    #[test]
    fn an_analysis_counts_for_a_label_that_comes_meanwhile_only_if_it_had_none_of_its_own() {
        let relabelled =
            |first| [FIRST, (first, Phase::Running, 2), ("3", Phase::Running, 2), ("3", Phase::Succeeded, 2)];
        assert_eq!(states(&relabelled("2")), "3 pending, 2 superseded, 1 succeeded");
        assert_eq!(states(&relabelled("1")), "3 succeeded, 1 succeeded");
    }

    #[test]
    fn scaling_does_not_undo_a_success() {
        assert_eq!(states(&[FIRST, ("1", Phase::Unsettled, 1), ("1", Phase::Finishing, 1)]), "1 succeeded");
    }
}
