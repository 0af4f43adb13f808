//! A fault of an object, with its place in a file.

/// The error for an invalid document.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{file}:{line}: {}{reason}", if field.is_empty() { String::new() } else { format!("{field}: ") })]
pub struct ObjectError {
    /// The file.
    pub file: String,
    /// The line of the field in the file, from 1.
    pub line: u64,
    /// The path of the field; empty for the whole document.
    pub field: String,
    /// What is wrong, and what would be valid.
    pub reason: String,
}
