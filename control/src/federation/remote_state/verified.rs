//! A verified statement, as control keeps it.

use std::sync::Arc;

use isthmus_mesh::{
    name::{ClusterName, MeshDomain},
    statement::{Content, Version, compressed::Compressed, extension::Encoded, packed::PackedContent},
};
use isthmus_wire::federation::SignedStatement;

use crate::remote_clusters::version_of;

/// The content of a statement in the form in which the index of its cluster has it too.
#[derive(Clone, PartialEq)]
pub(super) enum Stored {
    /// An export or a summary.
    Packed(PackedContent),
    /// The keys of an epoch, as compressed JSON. They repeat those of all other statements, and are seldom read.
    Epoch(Compressed),
    Other(Arc<Content>),
}

impl Stored {
    pub(super) fn new(content: &Content) -> Self {
        let compact = match content {
            Content::Epoch { keys } => serde_json::to_vec(keys).ok().map(|json| Self::Epoch(Compressed::new(&json))),
            _ => PackedContent::new(content).map(Self::Packed),
        };
        // Unlike a decoded value, its clone has no spare capacity.
        compact.unwrap_or_else(|| Self::Other(Arc::new(content.clone())))
    }

    /// Returns the key of its statement, in memory that it has already if it can.
    pub(super) fn share_key(&self, key: &str) -> Arc<str> {
        match self {
            Self::Packed(packed) => Arc::clone(packed.key()),
            Self::Epoch(_) | Self::Other(_) => key.into(),
        }
    }

    pub(super) fn unpack(&self) -> Option<Arc<Content>> {
        match self {
            Self::Packed(packed) => packed.unpack().map(Arc::new),
            Self::Epoch(json) => {
                let keys = serde_json::from_slice(&json.decompress()?).ok()?;
                Some(Arc::new(Content::Epoch { keys }))
            }
            Self::Other(content) => Some(Arc::clone(content)),
        }
    }
}

/// The content of a statement, and what else it takes to write the statement as it was signed.
pub(super) struct Verified {
    pub(super) version: Version,
    pub(super) content: Stored,
    signature: Box<[u8]>,
    extension_signature: Box<[u8]>,
    /// The signed bytes, if this release encodes the content differently, as it does if it does not know a field.
    original: Option<Box<Encoded>>,
}

impl Verified {
    pub(super) fn new(statement: SignedStatement, content: Stored) -> Self {
        let version = version_of(&statement);
        let signed = Encoded { content: statement.content, extension: statement.extension };
        let is_reproducible =
            content.unpack().is_some_and(|content| content.encode().is_ok_and(|encoded| encoded == signed));
        Self {
            version,
            content,
            signature: statement.signature.as_slice().into(),
            extension_signature: statement.extension_signature.as_slice().into(),
            original: (!is_reproducible).then(|| Box::new(signed)),
        }
    }

    /// Returns true if a statement has nothing new. With the same signatures, it is either this statement or a forgery.
    pub(super) fn is_repeated_by(&self, statement: &SignedStatement) -> bool {
        self.has_same_base(statement) && *self.extension_signature == *statement.extension_signature
    }

    /// Returns true if a verified statement is this one with the extension that an earlier release had dropped.
    pub(super) fn is_completed_by(&self, statement: &SignedStatement) -> bool {
        self.has_same_base(statement) && self.extension_signature.is_empty() && !statement.extension.is_empty()
    }

    /// The version is not enough, because a faulty cluster may sign two contents under one version.
    fn has_same_base(&self, statement: &SignedStatement) -> bool {
        self.version == version_of(statement) && *self.signature == *statement.signature
    }

    /// Returns the statement as it was signed. [`Self::new`] has seen that it can be encoded.
    pub(super) fn to_signed(&self, mesh: &MeshDomain, cluster: &ClusterName) -> Option<SignedStatement> {
        let unpacked = self.content.unpack()?;
        let Encoded { content, extension } = self.original.as_deref().cloned().or_else(|| unpacked.encode().ok())?;
        Some(SignedStatement {
            mesh: mesh.to_string(),
            cluster: cluster.to_string(),
            key: unpacked.key(),
            epoch: self.version.epoch,
            number: self.version.number,
            content,
            signature: self.signature.to_vec(),
            extension,
            extension_signature: self.extension_signature.to_vec(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_epoch_is_compressed_and_returns_whole() {
        let keys: Vec<_> = (0..1000).map(|number| format!("export/shop/service-{number}")).collect();
        let epoch = Content::Epoch { keys };
        let stored = Stored::new(&epoch);
        assert!(matches!(stored, Stored::Epoch(_)));
        assert_eq!(stored.unpack().as_deref(), Some(&epoch));
    }
}
