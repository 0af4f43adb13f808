//! The public zone as release 0.5.0 sends it.

use serde::{Deserialize, Serialize};

use crate::public_dns::Steering;

/// The member `publicDns` in the JSON of the resource `drained`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct SteeringMember {
    /// `None`: the cluster serves no zone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public_dns: Option<Steering>,
}
