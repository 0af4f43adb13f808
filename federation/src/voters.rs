//! Decides which members are Raft voters: 1, 3 or 5 of them. All others are learners (docs/architecture/decisions.md, 14).
//!
//! A voter stays one until it leaves the mesh, or until it has been silent for [`REPLACE_AFTER`] and a learner is
//! reachable. When the number of voters shrinks, the leader stays a voter, because it would lose the leadership
//! otherwise.
//!
//! A member that cannot be dialled has a session only with members that it dials itself. Two such members never reach
//! each other, and a leader must reach every voter. So if there are several, they stay learners.
//!
//! A member that declines a vote does not count, unless all members decline.
//!
//! A new voter has to have the log first ([`catch_up`]), because writes would wait for it.
//!
//! The decision is pure: the leader asks for the next step until there is none.

pub mod catch_up;
pub(crate) mod lag;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use openraft::Membership;

use crate::raft::Node;

/// A voter that has been silent for this long is replaced by a reachable learner.
pub const REPLACE_AFTER: Duration = Duration::from_secs(600);

/// One change of the Raft membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Add this member as a learner.
    AddLearner(u64, Node),
    /// Make these members the voters.
    ChangeVoters(BTreeSet<u64>),
    /// Remove these members.
    RemoveMembers(BTreeSet<u64>),
}

/// The leader's connection to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connectivity {
    /// True if there is a session now.
    pub reachable: bool,
    /// The time since the last session.
    pub silent_for: Duration,
    /// True if the member has an address at which others can dial it.
    pub dialable: bool,
    /// True if the member has the leader's log.
    pub caught_up: bool,
    /// True if the member wants no vote.
    pub declines: bool,
}

impl Connectivity {
    fn is_lost(self) -> bool {
        !self.reachable && self.silent_for >= REPLACE_AFTER
    }
}

/// Returns the number of voters for a number of members.
#[must_use]
pub fn voter_count(members: usize) -> usize {
    match members {
        0..=2 => members.min(1),
        3 | 4 => 3,
        _ => 5,
    }
}

/// Returns the next step from the current membership to the desired members. Returns `None` if there is nothing to do,
/// or if too few members are ready to change the voters. `leader` is the Raft id of the caller.
#[must_use]
pub fn next_step(
    membership: &Membership<u64, Node>,
    leader: u64,
    desired: &BTreeMap<u64, Node>,
    connectivity: impl Fn(u64, &Node) -> Connectivity,
) -> Option<Step> {
    let present: BTreeSet<u64> = membership.nodes().map(|(id, _)| *id).collect();
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    if let Some((id, node)) = desired.iter().find(|(id, _)| !present.contains(id)) {
        return Some(Step::AddLearner(*id, node.clone()));
    }
    let mut members: Vec<(u64, Connectivity)> =
        desired.iter().map(|(id, node)| (*id, connectivity(*id, node))).collect();
    members.sort_by_key(|(id, _)| *id != leader);
    let next = choose_voters(&voters, &members);
    // An unfinished change has two voter sets, which must both agree to every write. Its successor finishes it.
    if next != voters || membership.get_joint_config().len() > 1 {
        return Some(Step::ChangeVoters(next));
    }
    let removed: BTreeSet<u64> = present.difference(&desired.keys().copied().collect()).copied().collect();
    (!removed.is_empty() && voters.is_disjoint(&removed)).then_some(Step::RemoveMembers(removed))
}

/// Returns the voters of the future. Members are preferred in the given order. Returns `voters` unchanged if too few
/// members are reachable and have the log.
fn choose_voters(voters: &BTreeSet<u64>, members: &[(u64, Connectivity)]) -> BTreeSet<u64> {
    let mut members = eligible_voters(members);
    members.sort_by_key(|(_, at)| !at.reachable);
    let members = members.as_slice();
    let current = |lost: bool| members.iter().filter(move |(id, at)| voters.contains(id) && at.is_lost() == lost);
    let ready_learners = members.iter().filter(|(id, at)| !voters.contains(id) && at.reachable && at.caught_up);
    let count = voter_count(members.len());
    let candidates = current(false).chain(ready_learners).chain(current(true));
    let next: BTreeSet<u64> = candidates.map(|(id, _)| *id).take(count).collect();
    // A change that the new voters cannot commit would stop all writes.
    let reachable = members.iter().filter(|(id, at)| next.contains(id) && at.reachable).count();
    if next.len() < count || reachable * 2 <= count { voters.clone() } else { next }
}

/// Returns the members that accept a vote and can all reach each other.
fn eligible_voters(members: &[(u64, Connectivity)]) -> Vec<(u64, Connectivity)> {
    let willing: Vec<_> = members.iter().copied().filter(|(_, at)| !at.declines).collect();
    let members = if willing.is_empty() { members } else { &willing };
    let dialable: Vec<_> = members.iter().copied().filter(|(_, at)| at.dialable).collect();
    let not_dialable = members.len() - dialable.len();
    if not_dialable < 2 || dialable.is_empty() { members.to_vec() } else { dialable }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn member(id: u64, reachable: bool, silent_seconds: u64) -> (u64, Connectivity) {
        (
            id,
            Connectivity {
                reachable,
                silent_for: Duration::from_secs(silent_seconds),
                dialable: true,
                caught_up: true,
                declines: false,
            },
        )
    }

    fn reachable_member(id: u64) -> (u64, Connectivity) {
        member(id, true, 0)
    }

    #[test]
    fn one_three_or_five_members_vote() {
        let all: Vec<_> = (1..=9).map(reachable_member).collect();
        let voters = |members: usize| choose_voters(&BTreeSet::from([1]), &all[..members]).len();
        assert_eq!((1..=9).map(voters).collect::<Vec<_>>(), [1, 1, 3, 3, 5, 5, 5, 5, 5]);
    }

    #[test]
    fn the_leader_stays_a_voter_when_the_number_of_voters_shrinks() {
        let node = |id: u64| (id, Node { cluster: format!("c-{id}") });
        let joint = Membership::new_with_defaults(vec![BTreeSet::from([1]), BTreeSet::from([2])], []);
        let members: BTreeMap<_, _> = [1, 2].map(node).into();
        for leader in [1, 2] {
            let step = next_step(&joint, leader, &members, |_, _| reachable_member(leader).1);
            assert_eq!(step, Some(Step::ChangeVoters(BTreeSet::from([leader]))));
        }
    }

    #[test]
    fn an_interrupted_membership_change_is_finished() {
        let node = |id: u64| (id, Node { cluster: format!("c-{id}") });
        let one = BTreeSet::from([1]);
        let all = BTreeSet::from([1, 2, 3]);
        let members: BTreeMap<_, _> = [1, 2, 3].map(node).into();
        let step =
            |configs| next_step(&Membership::new_with_defaults(configs, []), 2, &members, |_, _| reachable_member(2).1);
        assert_eq!(step(vec![one, all.clone()]), Some(Step::ChangeVoters(all.clone())), "two voter sets are left");
        assert_eq!(step(vec![all]), None);
    }

    #[test]
    fn a_voter_silent_for_ten_minutes_is_replaced_by_a_reachable_learner() {
        let voters = BTreeSet::from([1, 2, 3]);
        let with = |silent, learner| {
            choose_voters(&voters, &[reachable_member(1), member(2, false, silent), reachable_member(3), learner])
        };
        assert_eq!(with(599, reachable_member(4)), voters, "less than ten minutes");
        assert_eq!(with(600, reachable_member(4)), BTreeSet::from([1, 3, 4]));
        assert_eq!(with(600, member(4, false, 5)), voters, "the learner is not reachable either");
    }

    #[test]
    fn a_member_votes_once_it_has_the_log() {
        let without_log = (3, Connectivity { caught_up: false, ..reachable_member(3).1 });
        let next = |third| choose_voters(&BTreeSet::from([1]), &[reachable_member(1), reachable_member(2), third]);
        assert_eq!(next(without_log), BTreeSet::from([1]));
        assert_eq!(next(reachable_member(3)), BTreeSet::from([1, 2, 3]));
    }

    #[test]
    fn a_member_that_declines_votes_only_if_all_decline() {
        let declining = |id| (id, Connectivity { declines: true, ..reachable_member(id).1 });
        let members = [reachable_member(1), reachable_member(2), declining(3)];
        assert_eq!(choose_voters(&BTreeSet::from([1]), &members), BTreeSet::from([1]));
        assert_eq!(choose_voters(&BTreeSet::from([1, 2, 3]), &members), BTreeSet::from([1]));
        assert_eq!(choose_voters(&BTreeSet::from([3]), &[declining(3), declining(4)]), BTreeSet::from([3]));
    }

    #[test]
    fn a_leaving_leader_does_not_leave_the_vote_to_a_member_that_is_down() {
        let leaving = (1, Connectivity { declines: true, ..reachable_member(1).1 });
        let members = [leaving, member(2, false, 5), reachable_member(3)];
        assert_eq!(choose_voters(&BTreeSet::from([1, 2, 3]), &members), BTreeSet::from([3]));
    }

    #[test]
    fn a_removed_member_does_not_vote() {
        assert_eq!(
            choose_voters(&BTreeSet::from([1, 2, 3]), &[reachable_member(1), reachable_member(3), reachable_member(4)]),
            BTreeSet::from([1, 3, 4])
        );
    }

    #[test]
    fn a_member_that_cannot_be_dialled_votes_only_if_it_is_the_only_one() {
        let not_dialable = |id| (id, Connectivity { dialable: false, ..reachable_member(id).1 });
        assert_eq!(
            choose_voters(&BTreeSet::from([1]), &[reachable_member(1), reachable_member(2), not_dialable(3)]),
            BTreeSet::from([1, 2, 3])
        );
        let members = [reachable_member(1), not_dialable(2), not_dialable(3), reachable_member(4)];
        assert_eq!(
            choose_voters(&BTreeSet::from([1, 2, 3]), &members),
            BTreeSet::from([1]),
            "two members can be dialled, and of two one votes"
        );
        assert_eq!(
            choose_voters(&BTreeSet::from([2]), &[not_dialable(2), not_dialable(3)]),
            BTreeSet::from([2]),
            "no member can be dialled"
        );
    }

    proptest! {
        #[test]
        fn the_number_of_voters_is_right_or_nothing_changes(
            voting in proptest::collection::btree_set(1u64..8, 1..6),
            members in proptest::collection::btree_map(1u64..8, (any::<bool>(), 0u64..1200), 1..8),
        ) {
            let known: Vec<_> = members.iter().map(|(id, (reachable, silent))| member(*id, *reachable, *silent)).collect();
            let next = choose_voters(&voting, &known);
            prop_assert!(next == voting || next.len() == voter_count(known.len()));
            prop_assert!(next.iter().all(|id| voting.contains(id) || members[id].0), "new voters are reachable");
        }
    }
}
