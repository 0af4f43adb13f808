//! One line of an explanation.

use serde::Serialize;

/// A decision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Step {
    /// What it is about, such as `rule` or `timeout`.
    pub step: &'static str,
    /// The object that makes it; empty for a default, or for the object of the step before.
    pub origin: String,
    /// The decision in words.
    pub detail: String,
}
