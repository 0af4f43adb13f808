//! What a command does to a mesh.

/// Decides whether a command may use the current context of kubectl, and whether it asks first.
#[derive(Debug, PartialEq, Eq)]
pub enum Effect {
    /// It only reads a mesh, which may be on this machine or on Kubernetes.
    Query,
    /// It makes a change that cannot be taken back, and `--yes` is not given.
    Irreversible { question: String },
    /// It makes any other change, uses no mesh, or chooses its mesh by itself.
    Other,
}
