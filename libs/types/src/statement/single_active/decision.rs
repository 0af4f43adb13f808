//! A record with its history, which tells a successor from a rival.
//!
//! Terms alone order any two records, even those of two forced switchovers that did not know of each other. So each forced
//! switchover forks a new *timeline*, as a promotion does in PostgreSQL, and lists the forks that it knows.

use serde::{Deserialize, Serialize};

use super::record::Record;
use crate::name::ClusterName;

/// The most forks that a decision lists. A cluster that has missed more sees a conflict, which the serving cluster resolves.
const MAX_FORKS: usize = 12;

/// The beginning of a timeline.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Fork {
    /// Unix milliseconds by the clock of `cluster`, and later than all forks that it knew.
    pub at_ms: u64,
    /// The cluster that began the timeline.
    pub cluster: ClusterName,
}

/// Says which cluster has the right to serve, and how it got that right.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Decision {
    /// The active cluster, and what it does. Release 0.4.0 reads a decision as this record.
    #[serde(flatten)]
    pub record: Record,
    /// The known forks, ending with its own. Empty for a record of 0.4.0.
    #[serde(default)]
    pub timeline: Vec<Fork>,
    /// When the last switchover was forced, in Unix milliseconds. Of two rivals that both serve, the later stays.
    #[serde(default)]
    pub forced_ms: u64,
    /// The cluster that was active on a rival timeline, and may have writes that the active cluster lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overruled: Option<ClusterName>,
    /// When an operator ended the mode, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_ms: Option<u64>,
}

impl From<Record> for Decision {
    fn from(record: Record) -> Self {
        Self { record, timeline: vec![], forced_ms: 0, overruled: None, ended_ms: None }
    }
}

impl Decision {
    /// Returns a decision that begins a timeline after all `known` decisions. Its term must be above theirs.
    #[must_use]
    pub fn fork(record: Record, known: &[&Self], unix_ms: u64) -> Self {
        let heads: Vec<_> = known.iter().filter_map(|decision| decision.timeline.last()).collect();
        let mut timeline: Vec<_> = known.iter().flat_map(|decision| decision.timeline.clone()).collect();
        let after_all = timeline.iter().map(|fork| fork.at_ms.saturating_add(1)).max().unwrap_or_default();
        // The heads are dropped last, because the clusters that hold them must recognise this decision.
        timeline.sort_by_cached_key(|fork| (heads.contains(&fork), fork.clone()));
        timeline.dedup();
        timeline.push(Fork { at_ms: unix_ms.max(after_all), cluster: record.active.clone() });
        timeline.drain(..timeline.len().saturating_sub(MAX_FORKS));
        Self { timeline, ..record.into() }
    }

    /// Returns true if this decision is `other`, or was made in the knowledge of its timeline and has a later term.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        // Of a record of 0.4.0, only the term is known.
        let knows_timeline =
            self.timeline.is_empty() || other.timeline.last().is_none_or(|head| self.timeline.contains(head));
        knows_timeline && (self.record.term > other.record.term || self.record == other.record)
    }

    /// Returns true if neither decision knows of the other.
    #[must_use]
    pub fn conflicts_with(&self, other: &Self) -> bool {
        !self.includes(other) && !other.includes(self)
    }

    /// Returns false for a decision that no mesh can have reached. Otherwise a compromised cluster could publish the
    /// greatest possible term, and no switchover could follow it, not even after the cluster's ejection.
    #[must_use]
    pub fn is_credible(&self, unix_ms: u64) -> bool {
        let term = self.record.term;
        u64::from(term.forced) <= unix_ms / 1000
            && term.step <= unix_ms
            && self.timeline.len() <= MAX_FORKS
            && self.timeline.iter().all(|fork| fork.at_ms / 2 <= unix_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::{super::record::Term, *};

    fn record(cluster: &str, forced: u32, step: u64) -> Record {
        Record { term: Term { forced, step }, ..Record::initial(cluster.parse().unwrap()) }
    }

    #[test]
    fn two_forks_that_do_not_know_of_each_other_conflict_whatever_their_terms() {
        let first = Decision::fork(record("east", 0, 1), &[], 1);
        let west = Decision::fork(record("west", 1, 9), &[&first], 2);
        let east = Decision::fork(record("east", 1, 2), &[&first], 3);
        assert!(west.includes(&first) && !first.includes(&west));
        assert!(west.conflicts_with(&east));
        let merged = Decision::fork(record("east", 2, 10), &[&east, &west], 4);
        assert!(merged.includes(&east) && merged.includes(&west));
    }

    #[test]
    fn a_rival_from_before_all_listed_forks_can_still_be_overruled() {
        let old = Decision::fork(record("west", 0, 1), &[], 1);
        let late = (1..40).fold(old.clone(), |last, forced| Decision::fork(record("east", forced, 1), &[&last], 1));
        assert!(late.conflicts_with(&old));
        assert!(Decision::fork(record("east", 40, 2), &[&late, &old], 1).includes(&old));
    }

    #[test]
    fn a_decision_and_a_record_read_each_other() {
        let decision = Decision::fork(record("west", 1, 2), &[], 7);
        let plain: Record = serde_json::from_value(serde_json::to_value(&decision).unwrap()).unwrap();
        assert_eq!(plain, decision.record);
        assert_eq!(serde_json::from_value::<Decision>(serde_json::to_value(&plain).unwrap()).unwrap(), plain.into());
    }

    #[test]
    fn a_peer_cannot_use_up_the_terms() {
        for (forced, step, expected) in [(3, 900, true), (u32::MAX, 0, false), (0, u64::MAX, false)] {
            assert_eq!(Decision::from(record("east", forced, step)).is_credible(1_800_000_000_000), expected);
        }
    }
}
