//! Release 0.5.0 has wire version 3, and no further kinds. It sends and reads the public zone and the withdrawal as members in
//! the JSON of the resource `drained`. Release 0.4.0 skips those members.

use serde::{Deserialize, Serialize};

use crate::{
    model::{Drained, Resource},
    public_dns::Steering,
    request::ingress::Withdrawal,
};

/// The members that [`Drained`] lacks.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DrainedMembers {
    /// The hosts for which a drain counts.
    #[serde(flatten)]
    pub withdrawal: Withdrawal,
    /// `None`: the cluster serves no zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public_dns: Option<Steering>,
}

impl DrainedMembers {
    /// Returns the JSON of `drained` with these members.
    ///
    /// # Errors
    /// Fails if they have no JSON.
    pub fn encode_in(&self, drained: Drained) -> serde_json::Result<Vec<u8>> {
        #[derive(Serialize)]
        struct Whole<'a> {
            #[serde(flatten)]
            resource: Resource,
            #[serde(flatten)]
            members: &'a DrainedMembers,
        }
        serde_json::to_vec(&Whole { resource: Resource::Drained(drained), members: self })
    }

    /// Returns the keys and the JSON of the further resources that the JSON of `drained` stands for.
    ///
    /// # Errors
    /// Fails if a member cannot be read.
    pub fn further_resources(drained: &[u8]) -> serde_json::Result<Vec<(String, Vec<u8>)>> {
        let Self { withdrawal, public_dns } = serde_json::from_slice(drained)?;
        let withdrawal = (withdrawal != Withdrawal::default()).then(|| super::encode(&withdrawal));
        withdrawal.into_iter().chain(public_dns.as_ref().map(super::encode)).collect()
    }
}
