//! What is wrong with a link.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a cluster finds wrong with its link to another one, also while the link is up.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LinkFinding {
    /// The name of a kind of problem. Later releases may add more.
    pub kind: String,
    /// A sentence that names the other cluster.
    pub message: String,
}

impl LinkFinding {
    /// The number of findings of a link. The most harmful come first.
    pub const MAX_PER_LINK: usize = 8;
    /// The length of a message, in characters.
    pub const MAX_MESSAGE: usize = 400;
    /// The length of a kind.
    pub const MAX_KIND: usize = 40;
    /// The kind that control adds if heartbeats arrive through tunnels and not through the federation.
    pub const NOT_REPLICATING: &str = "notReplicating";
}
