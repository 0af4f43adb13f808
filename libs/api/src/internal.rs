//! What only the other crates of Isthmus use. It may change in any release.

use serde::{Deserialize, Serialize};

use crate::FailoverRow;

/// A row of `/api/failover` with the members that [`FailoverRow`] lacks. Releases before 0.6.0 do not tell them.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WholeFailoverRow {
    /// The other members.
    #[serde(flatten)]
    pub row: FailoverRow,
    /// Requests a second that the callers' own proxies answered with an error or a 4xx, over the last 5 s.
    #[serde(default)]
    pub own_answers_per_second: f64,
    /// The errors a second among those answers.
    #[serde(default)]
    pub own_errors_per_second: f64,
}

impl From<FailoverRow> for WholeFailoverRow {
    fn from(row: FailoverRow) -> Self {
        Self { row, own_answers_per_second: 0.0, own_errors_per_second: 0.0 }
    }
}
