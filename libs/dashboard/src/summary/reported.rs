//! The problems that a cluster finds itself, and tells the others.

use isthmus_mesh::internal::fair_share::{self, namespace_in};
use serde::{Deserialize, Serialize};

use crate::{
    api::{ProblemKind, overview},
    words::clip,
};

/// The number of problems in a summary.
const MAX_PROBLEMS: usize = 8;
/// The length of a text or a remedy, in characters.
const MAX_TEXT: usize = 600;

/// A problem that a federation member reports, a wrong clock, or a problem of a single-active service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReportedProblem {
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

impl ReportedProblem {
    /// Cuts a list to the limits of a summary. The problems of one namespace push out only its own.
    pub fn limit(problems: &mut Vec<Self>) {
        fair_share::interleave(problems, |problem| problem.service.as_deref().map_or("", namespace_in));
        problems.sort_by_key(|problem| !overview::ProblemKind::from(problem.kind).breaks_promise());
        problems.truncate(MAX_PROBLEMS);
        for problem in problems {
            problem.service = problem.service.as_deref().map(|service| clip(service, MAX_TEXT));
            problem.text = clip(&problem.text, MAX_TEXT);
            problem.remedy = clip(&problem.remedy, MAX_TEXT);
        }
    }
}
