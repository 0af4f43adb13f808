//! Why a request has no answer.

/// The reason, as a sentence for people.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// It names something that the mesh does not have.
    #[error("{0}")]
    NotFound(String),
    /// Its parameters make no sense.
    #[error("{0}")]
    Invalid(String),
    /// This control plane cannot answer now.
    #[error("{0}")]
    Unavailable(String),
}
