//! The part in which the problems of the kind `authorityRefused` travel, because release 0.5.0 reads them only there. In
//! memory they stand among the other problems of the status.

use serde::{Deserialize, Serialize};

use super::{
    part::{Content, InvalidSummary, Part},
    reported::{ClusterProblem, MAX_AUTHORITY_FAULTS, MAX_TEXT},
    status::ClusterStatus,
};
use crate::words::clip;

/// The faults of a cluster's plugged-in certificate authority and of its revocation lists.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AuthorityFaults {
    reasons: Vec<String>,
}

impl AuthorityFaults {
    /// Cuts the reasons to the limits of a summary.
    #[must_use]
    pub fn new(reasons: impl IntoIterator<Item = String>) -> Self {
        Self { reasons: reasons.into_iter().take(MAX_AUTHORITY_FAULTS).map(|reason| clip(&reason, MAX_TEXT)).collect() }
    }

    /// Returns the faults among the problems of a status. Without any, the part has no bytes.
    pub(crate) fn part_of(status: &ClusterStatus) -> Part<Self> {
        let mut part = Part::<Self>::default();
        part.set(Self::new(status.authority_faults().map(str::to_owned)));
        part
    }

    /// Returns the status with these faults in place of its own. It stays shared if they are the same.
    pub(crate) fn merged_into(&self, status: Part<ClusterStatus>) -> Part<ClusterStatus> {
        if status.authority_faults().eq(self.reasons.iter().map(String::as_str)) {
            return status;
        }
        let mut merged = (*status).clone();
        merged.problems.retain(|problem| !problem.is_authority_fault());
        merged.problems.extend(self.reasons.iter().cloned().map(ClusterProblem::authority_fault));
        Part::decoded(merged, status.bytes().to_vec())
    }
}

impl Content for AuthorityFaults {
    const MAX_SIZE: usize = 2 << 10;

    fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, InvalidSummary> {
        Ok(Self::new(serde_json::from_slice::<Self>(bytes)?.reasons))
    }

    fn shrink(&mut self) {
        self.reasons.truncate(self.reasons.len() / 2);
    }
}
