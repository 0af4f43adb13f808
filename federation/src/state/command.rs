//! The commands of the Raft log, and their results.

pub use isthmus_base::membership::Blob;
use serde::{Deserialize, Serialize};

/// A command. A kind that this release does not know stops the state machine and is never skipped (docs/architecture/decisions.md,
/// 6).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "command", rename_all = "camelCase", deny_unknown_fields)]
pub enum Command {
    /// Creates the mesh with its first member. Valid only in an empty log.
    Bootstrap {
        /// The domain of the mesh.
        mesh: String,
        /// A `MemberRecord` that the member itself countersigned.
        record: Blob,
    },
    /// Adds a member that redeemed a token.
    Join {
        /// The id of the token.
        token: String,
        /// A `MemberRecord` that the issuer countersigned.
        record: Blob,
    },
    /// Applies a change that a member signed.
    #[serde(rename = "deed")]
    ChangeMembership {
        /// An encoded `SignedMembershipChange`, which contains a [`super::MembershipChange`] or a [`super::KeyChange`].
        #[serde(rename = "deed")]
        change: Blob,
    },
    /// Adds statements of clusters.
    Statements {
        /// Encoded `SignedStatement`s.
        statements: Vec<Blob>,
    },
}

impl std::fmt::Display for Command {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Bootstrap { mesh, .. } => write!(f, "bootstrap {mesh}"),
            Self::Join { token, .. } => write!(f, "join by token {token}"),
            Self::ChangeMembership { .. } => write!(f, "a change of the membership"),
            Self::Statements { statements } => write!(f, "{} statements", statements.len()),
        }
    }
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum CommandResponse {
    /// The command is in effect.
    #[serde(rename = "done")]
    Applied,
    /// The command changed nothing, for this reason.
    Refused(String),
}
