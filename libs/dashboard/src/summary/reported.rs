//! The problems that a cluster finds itself, and tells the others.

use isthmus_mesh::internal::fair_share::{self, namespace_in};
use serde::{Deserialize, Serialize, Serializer};

use crate::{api::overview::ProblemKind, words::clip};

/// The number of problems in a summary, besides the faults of the certificate authority.
const MAX_PROBLEMS: usize = 8;
/// The number of those faults.
pub(super) const MAX_AUTHORITY_FAULTS: usize = 4;
/// The length of a text or a remedy, in characters.
pub(super) const MAX_TEXT: usize = 600;

/// A problem that a cluster reports, for example of its federation member, its clock or a single-active service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterProblem {
    /// Its kind.
    pub kind: ProblemKind,
    /// The cluster that it concerns.
    pub cluster: Option<String>,
    /// The service that it concerns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// What is wrong.
    pub text: String,
    /// What to do.
    pub remedy: String,
}

impl ClusterProblem {
    /// Returns the problem of something in `cacerts` that cannot be used. The diagnosis adds the cluster and the remedy.
    #[must_use]
    pub fn authority_fault(reason: String) -> Self {
        Self { kind: ProblemKind::AuthorityRefused, text: reason, ..Self::default() }
    }

    pub(crate) fn is_authority_fault(&self) -> bool {
        self.kind == ProblemKind::AuthorityRefused
    }

    /// Cuts a list to the limits of a summary. The problems of one namespace push out only its own.
    pub fn limit(problems: &mut Vec<Self>) {
        let faults: Vec<_> = problems.extract_if(.., |problem| problem.is_authority_fault()).collect();
        fair_share::interleave(problems, |problem| problem.service.as_deref().map_or("", namespace_in));
        problems.sort_by_key(|problem| !problem.kind.breaks_promise());
        problems.truncate(MAX_PROBLEMS);
        problems.extend(faults.into_iter().take(MAX_AUTHORITY_FAULTS));
        for problem in problems {
            problem.service = problem.service.as_deref().map(|service| clip(service, MAX_TEXT));
            problem.text = clip(&problem.text, MAX_TEXT);
            problem.remedy = clip(&problem.remedy, MAX_TEXT);
        }
    }
}

/// Returns true if the JSON of a status has no problem to list.
pub(super) fn are_all_faults(problems: &[ClusterProblem]) -> bool {
    problems.iter().all(ClusterProblem::is_authority_fault)
}

/// Writes the problems into the JSON of a status. The faults of the authority travel in a part of their own.
pub(super) fn serialize_without_faults<S: Serializer>(
    problems: &[ClusterProblem],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(problems.iter().filter(|problem| !problem.is_authority_fault()))
}
