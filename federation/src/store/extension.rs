//! Judges the extension of a statement (`isthmus_types::statement::extension`) for the store. The Raft state never looks
//! at an extension, because members of earlier releases do not, and all members must apply the log alike.
//!
//! A relayed form without an extension never replaces a complete form, because the names of pods would vanish. If the log gets
//! such a form, for example from a compromised member that proposes it first, members fetch the extension from each other.

use isthmus_types::statement::{Content, extension::MAX_EXTENSION_SIZE};
use isthmus_wire::federation::SignedStatement;

use crate::state::is_extension_signed_with;

/// The reason why an extension is dropped.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidExtension {
    #[error("it has {0} bytes, and the limit is {MAX_EXTENSION_SIZE}")]
    TooLarge(usize),
    #[error("it is not signed by the cluster that the statement names")]
    Unsigned,
    #[error("it is malformed: {0}")]
    Malformed(serde_json::Error),
}

/// Checks the extension of a valid statement with the federation key of its cluster. A statement without one passes.
pub(super) fn check(statement: &SignedStatement, key: &[u8]) -> Result<(), InvalidExtension> {
    if statement.extension.len() > MAX_EXTENSION_SIZE {
        return Err(InvalidExtension::TooLarge(statement.extension.len()));
    }
    if !is_extension_signed_with(statement, key) {
        return Err(InvalidExtension::Unsigned);
    }
    if statement.extension.is_empty() {
        return Ok(());
    }
    let extended = Content::decode(&statement.content).and_then(|mut content| content.extend(&statement.extension));
    extended.map_err(InvalidExtension::Malformed)
}

/// Returns the statement as an earlier release would relay it.
pub(crate) fn stripped(statement: &SignedStatement) -> SignedStatement {
    SignedStatement { extension: vec![], extension_signature: vec![], ..statement.clone() }
}

/// Returns true if `statement` is `known` with the extension that `known` lacks. It compares the contents too, because a
/// faulty cluster may sign two contents under one version.
pub(crate) fn completes(statement: &SignedStatement, known: &SignedStatement) -> bool {
    known.extension.is_empty()
        && !statement.extension.is_empty()
        && statement.epoch == known.epoch
        && statement.number == known.number
        && statement.content == known.content
}

/// Returns true if a statement has no extension, and may have been published with one. A deletion and the summary of a
/// group without usable endpoints never have one.
pub(super) fn may_be_stripped(statement: &SignedStatement) -> bool {
    statement.extension.is_empty()
        && match Content::decode(&statement.content) {
            Ok(Content::Export(_) | Content::ClusterInfo(_) | Content::FailoverPolicy(_)) => true,
            Ok(Content::Summary(summary)) => summary.count.ready > 0 || summary.count.unknown > 0,
            _ => false,
        }
}
