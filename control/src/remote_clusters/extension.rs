//! Verifies the extension of a statement (`isthmus_mesh::statement::extension`), and adds it to the content.

use isthmus_mesh::statement::{Content, extension::MAX_EXTENSION_SIZE};
use isthmus_wire::{
    federation::SignedStatement,
    signing::{InvalidSignature, verify_extension},
};

/// The reason why an extension is dropped. The rest of its statement stays valid.
#[derive(Debug, thiserror::Error)]
pub enum InvalidExtension {
    /// It has this many bytes, which is more than [`MAX_EXTENSION_SIZE`].
    #[error("it has {0} bytes, and the limit is {MAX_EXTENSION_SIZE}")]
    TooLarge(usize),
    /// Its signature is invalid.
    #[error(transparent)]
    InvalidSignature(#[from] InvalidSignature),
    /// Its signature is valid, but it cannot be read.
    #[error("it is malformed: {0}")]
    Malformed(serde_json::Error),
}

/// Adds the extension of a verified statement to its content. `key` is the federation key of its cluster.
///
/// # Errors
/// [`InvalidExtension`]. The content is unchanged then.
pub fn extend(content: &mut Content, statement: &SignedStatement, key: &[u8]) -> Result<(), InvalidExtension> {
    if statement.extension.len() > MAX_EXTENSION_SIZE {
        return Err(InvalidExtension::TooLarge(statement.extension.len()));
    }
    verify_extension(statement, key)?;
    content.extend(&statement.extension).map_err(InvalidExtension::Malformed)
}
