//! What the survivors of a takeover sign.

use std::collections::{BTreeMap, BTreeSet};

use aws_lc_rs::digest::SHA256;
use isthmus_wire::{
    federation::MemberRecord,
    signing::{self, Claim},
};
use prost::Message;
use serde::{Deserialize, Serialize};

use super::Blob;

/// What a takeover does with each member. Clusters come with their federation keys, so a plan never applies to a later
/// cluster of the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Plan {
    /// The id of the generation that it ends.
    pub generation: String,
    /// The clusters that it ejects.
    pub lost: BTreeMap<String, Blob>,
    /// The clusters that stay in the mesh, and whose members have to join again.
    pub lost_state: BTreeMap<String, Blob>,
    /// All other clusters. Each has to agree.
    pub survivors: BTreeMap<String, Blob>,
    /// The operators afterwards.
    pub operators: BTreeSet<String>,
    pub(super) founder: String,
}

impl Plan {
    /// Returns the surviving operator that begins the new log.
    #[must_use]
    pub fn founder(&self) -> &str {
        &self.founder
    }
}

/// The signature of one survivor under a [`Plan`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Agreement {
    /// The digest of the plan.
    pub plan: Blob,
    /// The digest of the membership history that the takeover continues.
    pub history: Blob,
    /// The survivor's `MemberRecord` in the new generation.
    pub record: Blob,
    /// The signature of the other fields by the survivor's federation key.
    pub signature: Blob,
}

impl Agreement {
    pub(super) fn signed_fields(&self) -> [&[u8]; 3] {
        [&self.plan.0, &self.history.0, &self.record.0]
    }

    pub(super) fn record(&self) -> Option<MemberRecord> {
        MemberRecord::decode(self.record.0.as_slice()).ok()
    }

    pub(crate) fn is_signed_with(&self, key: &[u8]) -> bool {
        signing::is_claim_signed(Claim::Agreement, &self.signed_fields(), &self.signature.0, key)
    }
}

/// Returns the SHA-256 hash of a value's JSON.
pub(super) fn digest(value: &impl Serialize) -> Blob {
    let json = serde_json::to_vec(value).unwrap_or_default();
    Blob(aws_lc_rs::digest::digest(&SHA256, &json).as_ref().to_vec())
}
