//! What a control plane cannot use in `cacerts`.

use serde::{Deserialize, Serialize};

use super::part::{Content, InvalidSummary};
use crate::words::clip;

/// The number of reasons in a summary.
const MAX_REASONS: usize = 4;
/// The length of a reason, in characters.
const MAX_TEXT: usize = 600;

/// The faults of a cluster's plugged-in certificate authority and of its revocation lists.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AuthorityFaults {
    pub(crate) reasons: Vec<String>,
}

impl AuthorityFaults {
    /// Cuts the reasons to the limits of a summary.
    #[must_use]
    pub fn new(reasons: impl IntoIterator<Item = String>) -> Self {
        Self { reasons: reasons.into_iter().take(MAX_REASONS).map(|reason| clip(&reason, MAX_TEXT)).collect() }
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
