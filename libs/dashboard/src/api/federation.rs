//! The answer of `GET federation`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The federation, as the member of the answering cluster knows it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Federation {
    /// The cluster of the Raft leader.
    pub leader: Option<String>,
    /// The Raft term.
    pub term: u64,
    /// The highest log index that a member has applied.
    pub revision: u64,
    /// The votes.
    pub quorum: Quorum,
    /// The members.
    pub members: Vec<Member>,
    /// The join tokens that can still be used.
    pub tokens: Vec<Token>,
    /// The last changes, newest first.
    pub changes: Vec<Change>,
}

/// The votes of the federation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Quorum {
    /// The members that vote.
    pub voters: usize,
    /// The votes that a change needs.
    pub needed: usize,
    /// True if changes can be committed.
    pub reached: bool,
}

/// The role of a member in Raft.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum MemberRole {
    /// It orders the changes.
    Leader,
    /// It votes.
    Voter,
    /// It gets the log and does not vote.
    #[default]
    Learner,
}

/// A member of the federation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Member {
    /// Its cluster.
    pub cluster: String,
    /// Its role.
    pub role: MemberRole,
    /// True if the cluster is an operator of the mesh.
    pub operator: bool,
    /// The last log index that it has. Its lag is the distance to `revision`.
    pub applied: Option<u64>,
    /// True if the answering member has a session with it, or is this member.
    #[serde(default)]
    pub connected: bool,
    /// Why it does not replicate, if the answering member knows a reason.
    #[serde(default)]
    pub problem: Option<String>,
    /// The last contact.
    pub heard_ms: Option<u64>,
    /// The release of its cluster.
    pub version: String,
    /// The address at which other members reach it.
    pub address: String,
}

/// A join token, without its secret.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Token {
    /// Its id.
    pub id: String,
    /// The cluster that may join with it.
    pub for_cluster: Option<String>,
    /// The cluster that issued it.
    pub issued_by: String,
    /// When it was issued.
    pub issued_ms: Option<u64>,
    /// When it expires.
    pub expires_ms: u64,
}

/// A change of members, operators or tokens.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Change {
    /// Its number in the history of these changes.
    pub revision: u64,
    /// When it was applied.
    pub at_ms: u64,
    /// The cluster that it concerns.
    pub cluster: String,
    /// Who made it.
    pub by: String,
    /// What changed.
    pub text: String,
}
