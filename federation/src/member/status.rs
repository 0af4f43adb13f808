//! The status of the federation, and the reason why a write failed. While the voters change there are two voter sets,
//! and each needs a majority (Raft, section 6).

use isthmus_types::statement::Version;
use isthmus_wire::federation::FederationStatus;
use openraft::Membership;

use super::{Member, raft_metrics};
use crate::{error::Refusal, raft::Node};

/// The voters of one set: cluster, and true if it is reachable.
type VoterSet = Vec<(String, bool)>;

/// How far the statements of the local cluster have reached the disk of another cluster. With one voter, a committed
/// statement may be on one disk only.
#[derive(Default)]
pub(super) struct Replication {
    confirmed: Version,
    /// A later version, and a log index at which it was committed.
    awaited: Option<(Version, u64)>,
}

impl Replication {
    /// Returns true if a member that has stored this log index confirms a later version.
    pub(super) fn is_reached_by(&self, index: u64) -> bool {
        self.awaited.is_some_and(|(_, awaited)| awaited <= index)
    }

    /// `committed` holds at the log index `applied`. `elsewhere` is the highest index that another member has stored.
    fn advance(&mut self, committed: Version, applied: u64, elsewhere: u64) -> Version {
        if elsewhere >= applied {
            *self = Self { confirmed: committed, awaited: None };
        } else if let Some((version, _)) = self.awaited.take_if(|(_, index)| *index <= elsewhere) {
            self.confirmed = version;
        }
        if self.confirmed < committed {
            self.awaited.get_or_insert((committed, applied));
        }
        self.confirmed.min(committed)
    }
}

impl Member {
    /// Returns the voters by Raft id and cluster.
    pub(super) fn voters(&self) -> Vec<(u64, String)> {
        let Some(raft) = self.raft() else { return vec![] };
        let metrics = raft_metrics(raft);
        let membership = metrics.membership_config.membership();
        membership.voter_ids().map(|id| (id, cluster_of(membership, id))).collect()
    }

    pub(super) fn is_voter(&self, cluster: &str) -> bool {
        self.voters().iter().any(|(_, voter)| voter == cluster)
    }

    /// Returns true if this member replicates with the one that has this Raft id. A reinstalled cluster has another id.
    pub(super) fn is_reachable(&self, id: u64, cluster: &str) -> bool {
        let is_current = self.store.member(cluster).is_some_and(|record| record.raft_id == id);
        let is_local = cluster == self.cluster() && self.local_exclusion().is_none();
        is_current && (is_local || self.replicates_with(cluster))
    }

    fn voter_sets(&self, membership: &Membership<u64, Node>) -> Vec<VoterSet> {
        let voter = |id: &u64| {
            let cluster = cluster_of(membership, *id);
            let reachable = self.is_reachable(*id, &cluster);
            (cluster, reachable)
        };
        membership.get_joint_config().iter().map(|set| set.iter().map(voter).collect()).collect()
    }

    /// Returns true if this member reaches enough voters for a quorum, even if they have no leader yet.
    pub(super) fn reaches_majority(&self) -> bool {
        let Some(raft) = self.raft() else { return false };
        set_without_majority(&self.voter_sets(raft_metrics(raft).membership_config.membership())).is_none()
    }

    /// Returns the status of the federation as this member sees it.
    #[must_use]
    pub fn status(&self) -> FederationStatus {
        let Some(raft) = self.raft() else { return FederationStatus::default() };
        let metrics = raft_metrics(raft);
        let membership = metrics.membership_config.membership();
        let sets = self.voter_sets(membership);
        let committed = self.committed_version();
        let replicated = self.replicated_version(committed);
        FederationStatus {
            leader: metrics.current_leader.map(|id| cluster_of(membership, id)).unwrap_or_default(),
            term: metrics.current_term,
            voters: membership.voter_ids().map(|id| cluster_of(membership, id)).collect(),
            learners: membership.learner_ids().map(|id| cluster_of(membership, id)).collect(),
            quorum: metrics.current_leader.is_some() && set_without_majority(&sets).is_none(),
            applied: metrics.last_applied.map_or(0, |id| id.index),
            sessions: self.sessions.connected_clusters(),
            committed_epoch: committed.epoch,
            committed_number: committed.number,
            replicated_epoch: Some(replicated.epoch),
            replicated_number: replicated.number,
            joint_consensus: sets.len() > 1,
            expelled: self.is_copy()
                || self.check_not_dismissed().is_err()
                || self.store.membership().is_ejected(self.cluster()),
        }
    }

    /// Returns the version up to which all statements of the local cluster are in the log.
    fn committed_version(&self) -> Version {
        self.with_state(|log| self.pending_statements.lock().committed_version(log, self.cluster())).unwrap_or_default()
    }

    fn replicated_version(&self, committed: Version) -> Version {
        let applied = self.applied_by(self.cluster()).unwrap_or_default();
        let stored_by =
            |cluster: &String| self.applied_by(cluster).filter(|_| self.exclusion(cluster).is_none()).unwrap_or(0);
        let clusters = self.store.clusters();
        let elsewhere = clusters.iter().filter(|cluster| *cluster != self.cluster()).map(stored_by).max();
        self.replication.lock().advance(committed, applied, elsewhere.unwrap_or(applied))
    }

    /// Returns the reason why a command could not be written.
    pub(super) fn write_failure(&self) -> Refusal {
        // No voter would help a cluster that the others have ejected.
        if let Err(dismissal) = self.check_not_dismissed() {
            return dismissal;
        }
        let Some(raft) = self.raft() else { return Refusal::not_joined() };
        let metrics = raft_metrics(raft);
        let membership = metrics.membership_config.membership();
        let leader = metrics.current_leader.map(|id| cluster_of(membership, id));
        explain_write_failure(&self.voter_sets(membership), leader.as_deref(), self.cluster())
    }
}

fn cluster_of(membership: &Membership<u64, Node>, id: u64) -> String {
    membership.get_node(&id).map(|node| node.cluster.clone()).unwrap_or_default()
}

fn reachable_count(set: &VoterSet) -> usize {
    set.iter().filter(|(_, reachable)| *reachable).count()
}

fn set_without_majority(sets: &[VoterSet]) -> Option<&VoterSet> {
    sets.iter().find(|set| reachable_count(set) * 2 <= set.len())
}

fn explain_write_failure(sets: &[VoterSet], leader: Option<&str>, local_cluster: &str) -> Refusal {
    if let Some(set) = set_without_majority(sets) {
        let unreachable: Vec<_> =
            set.iter().filter(|(_, reachable)| !reachable).map(|(cluster, _)| cluster.as_str()).collect();
        let when = if sets.len() > 1 { " while the voters are being changed" } else { "" };
        let reachable = reachable_count(set);
        let all = set.len();
        let unreachable = unreachable.join(", ");
        return Refusal::new(
            format!(
                "no quorum{when}: {reachable} of {all} voters can be reached from {local_cluster} ({unreachable} cannot)"
            ),
            "traffic is not affected; start one of the missing voters, then try again; if they or their volumes are lost \
             for good, use `isthmus federation take-over`",
        );
    }
    let error = leader.map_or_else(
        || format!("there is no leader yet, although {local_cluster} can reach a majority of the voters"),
        |leader| format!("the leader, {leader}, did not respond in time"),
    );
    Refusal::new(error, "traffic is not affected; try again in a moment")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(voters: &[(&str, bool)]) -> VoterSet {
        voters.iter().map(|(cluster, reachable)| ((*cluster).to_owned(), *reachable)).collect()
    }

    #[test]
    fn a_version_is_replicated_once_another_member_has_its_entry_however_the_log_grows() {
        let mut replication = Replication::default();
        let mut advance =
            |number, applied, elsewhere| replication.advance(Version { epoch: 1, number }, applied, elsewhere).number;
        assert_eq!([advance(1, 10, 9), advance(2, 11, 10), advance(3, 12, 10), advance(3, 12, 12)], [0, 1, 1, 3]);
    }

    #[test]
    fn joint_consensus_needs_a_majority_of_both_voter_sets() {
        let before = set(&[("us", false)]);
        let after = set(&[("us", false), ("eu", true), ("ap", true)]);
        assert_eq!(set_without_majority(std::slice::from_ref(&after)), None);
        let both = [before.clone(), after];
        assert_eq!(set_without_majority(&both), Some(&before));
        let error = explain_write_failure(&both, None, "eu").error;
        assert_eq!(
            error,
            "no quorum while the voters are being changed: 0 of 1 voters can be reached from eu (us cannot)"
        );
    }

    #[test]
    fn a_failed_write_names_the_unreachable_voters_or_the_missing_leader() {
        let error = |voters: &[(&str, bool)], leader| explain_write_failure(&[set(voters)], leader, "eu").error;
        let one_of_three = [("us", false), ("eu", true), ("ap", false)];
        assert_eq!(error(&one_of_three, None), "no quorum: 1 of 3 voters can be reached from eu (us, ap cannot)");
        let half = [("us", false), ("eu", true)];
        assert!(error(&half, Some("us")).starts_with("no quorum: 1 of 2 "), "half of the voters are no majority");
        let all = [("us", true), ("eu", true), ("ap", false)];
        assert!(error(&all, None).starts_with("there is no leader yet"));
        assert_eq!(error(&all, Some("us")), "the leader, us, did not respond in time");
    }
}
