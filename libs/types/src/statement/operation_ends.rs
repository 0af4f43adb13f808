//! What a cluster publishes about ended operations, so that none of them comes back: the operations of other clusters
//! that it has ended, and a summary of its own ends that it no longer publishes one by one.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::operation::{Ended, validate_text};
use crate::name::ClusterName;

/// The most cancellations that one cluster publishes. With the longest texts they still fit into an extension.
pub const MAX_CANCELLATIONS: usize = 128;

/// The ends of operations that one cluster publishes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OperationEnds {
    /// The operations of other clusters that it has ended.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cancellations: Vec<Cancellation>,
    /// Its own operations that ended long ago.
    #[serde(skip_serializing_if = "Watermark::is_empty")]
    pub watermark: Watermark,
}

/// The end of exactly one operation of another cluster. It does not concern a later operation of the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Cancellation {
    /// The cluster that started the operation.
    pub origin: ClusterName,
    /// The name of the operation.
    pub name: String,
    /// When the operation was started, as its origin has published that.
    pub created_ms: u64,
    /// Who cancelled it, and why. Without an author it is over only in the publishing cluster, such as by its own count.
    pub ended: Ended,
}

impl Cancellation {
    /// Returns true if each of its texts is one short line.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let mut texts = [&self.name, &self.ended.reason].into_iter().chain(&self.ended.cancelled_by);
        texts.all(|text| validate_text("a text", text).is_ok())
    }
}

/// Says that all operations that a cluster started up to some time have ended, with some exceptions. An operation is
/// named by the time of its start, which grows strictly within a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Watermark {
    /// The latest start that it covers, in Unix milliseconds.
    pub until_ms: u64,
    /// The earlier starts that it does not cover.
    pub except: BTreeSet<u64>,
}

impl Watermark {
    /// Returns true if it covers no operation.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.until_ms == 0
    }

    /// Returns true if the operation that was started at this time has ended.
    #[must_use]
    pub fn covers(&self, created_ms: u64) -> bool {
        created_ms <= self.until_ms && !self.except.contains(&created_ms)
    }

    /// Also covers what `other` covers.
    pub fn merge(&mut self, other: &Self) {
        let until_ms = self.until_ms.max(other.until_ms);
        let is_exception = |start: &u64| *start <= until_ms && !self.covers(*start) && !other.covers(*start);
        let except = self.except.union(&other.except).copied().filter(is_exception).collect();
        *self = Self { until_ms, except };
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn watermark() -> impl Strategy<Value = Watermark> {
        (0u64..10, prop::collection::btree_set(0u64..10, 0..5))
            .prop_map(|(until_ms, except)| Watermark { until_ms, except })
    }

    proptest! {
        #[test]
        fn merged_watermarks_cover_exactly_what_either_covers(one in watermark(), other in watermark()) {
            let mut merged = one.clone();
            merged.merge(&other);
            for start in 0..11 {
                prop_assert_eq!(merged.covers(start), one.covers(start) || other.covers(start));
            }
        }
    }
}
