//! Verifies the signature of a statement and parses its content.

use isthmus_mesh::{
    name::{ClusterName, MeshDomain},
    statement::{Content, Version},
};
use isthmus_wire::{federation::SignedStatement, signing::verify_statement};

/// The reason why a statement is rejected.
#[derive(Debug, thiserror::Error)]
pub enum Rejected {
    /// The cluster's name is invalid.
    #[error(transparent)]
    Name(#[from] isthmus_mesh::name::InvalidName),
    /// It belongs to another mesh.
    #[error("statement {key:?} of cluster {cluster:?} belongs to mesh {mesh:?}, not to this one")]
    OtherMesh {
        /// The key of the statement.
        key: String,
        /// The cluster that it claims to be from.
        cluster: String,
        /// The mesh that it names.
        mesh: String,
    },
    /// No member has the name of its cluster.
    #[error("statement {key:?} names cluster {cluster}, which is not a member of this mesh (or was ejected)")]
    NotAMember {
        /// The key of the statement.
        key: String,
        /// The cluster that it claims to be from.
        cluster: ClusterName,
    },
    /// The signature is invalid.
    #[error(transparent)]
    InvalidSignature(#[from] isthmus_wire::signing::InvalidSignature),
    /// The signature is valid, but this version cannot read the content.
    #[error("statement {key:?} of cluster {cluster}: {reason}")]
    Malformed {
        /// The key of the statement.
        key: String,
        /// The cluster that it claims to be from.
        cluster: ClusterName,
        /// What is wrong.
        reason: String,
    },
}

/// Verifies a statement with the federation key `key` of its cluster, and returns its content without the extension.
///
/// # Errors
/// [`Rejected`], except [`Rejected::NotAMember`].
pub fn verify(mesh: &MeshDomain, statement: &SignedStatement, key: &[u8]) -> Result<Content, Rejected> {
    verify_statement(statement, key)?;
    read_verified(mesh, statement)
}

/// Returns the content of a statement whose signature is verified, without the extension.
///
/// # Errors
/// [`Rejected`], except [`Rejected::NotAMember`] and [`Rejected::InvalidSignature`].
pub fn read_verified(mesh: &MeshDomain, statement: &SignedStatement) -> Result<Content, Rejected> {
    let cluster: ClusterName = statement.cluster.parse()?;
    if statement.mesh != mesh.as_str() {
        let (key, mesh) = (statement.key.clone(), statement.mesh.clone());
        return Err(Rejected::OtherMesh { key, cluster: cluster.to_string(), mesh });
    }
    let malformed =
        |reason: String| Rejected::Malformed { key: statement.key.clone(), cluster: cluster.clone(), reason };
    let content = Content::decode(&statement.content).map_err(|error| malformed(error.to_string()))?;
    if content.key() != statement.key {
        return Err(malformed(format!("its content belongs to key {:?}", content.key())));
    }
    if let Content::TrustBundle(bundle) = &content
        && bundle.trust_domain != cluster.trust_domain(mesh)
    {
        return Err(malformed(format!(
            "it contains roots for {}, the trust domain of another cluster",
            bundle.trust_domain
        )));
    }
    Ok(content)
}

/// Returns the version of a statement.
#[must_use]
pub fn version_of(statement: &SignedStatement) -> Version {
    Version { epoch: statement.epoch, number: statement.number }
}
