//! An export or a summary in less memory than its bytes.
//!
//! A control plane keeps these statements of all clusters, and reads one only while it compiles its service. As a
//! [`Content`], with its maps and sets, each takes several times the memory of its JSON.

use std::sync::Arc;

use serde::de::DeserializeOwned;

use super::{Content, EXPORT_PREFIX, Export, SUMMARY_PREFIX, Summary, compressed::Compressed};

/// An export or a summary as compressed JSON, with its extension. Clones share their memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PackedContent {
    key: Arc<str>,
    json: Compressed,
}

impl PackedContent {
    /// Packs an export or a summary. Returns `None` for any other content.
    #[must_use]
    pub fn new(content: &Content) -> Option<Self> {
        let json = match content {
            Content::Export(export) => serde_json::to_vec(export),
            Content::Summary(summary) => serde_json::to_vec(summary),
            _ => return None,
        };
        // Neither type has a map with keys other than texts, which is the only thing that JSON cannot hold.
        Some(Self { key: content.key().into(), json: Compressed::new(&json.ok()?) })
    }

    /// Returns the key of its statement.
    #[must_use]
    pub fn key(&self) -> &Arc<str> {
        &self.key
    }

    /// Returns the content.
    #[must_use]
    pub fn unpack(&self) -> Option<Content> {
        self.export().map(Content::Export).or_else(|| self.summary().map(Content::Summary))
    }

    /// Returns the content if it is an export.
    #[must_use]
    pub fn export(&self) -> Option<Export> {
        self.parse_under(EXPORT_PREFIX)
    }

    /// Returns the content if it is a summary.
    #[must_use]
    pub fn summary(&self) -> Option<Summary> {
        self.parse_under(SUMMARY_PREFIX)
    }

    fn parse_under<T: DeserializeOwned>(&self, prefix: &str) -> Option<T> {
        if !self.key.starts_with(prefix) {
            return None;
        }
        serde_json::from_slice(&self.json.decompress()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn exports_and_summaries_return_with_their_extensions() {
        let export = json!({
            "kind": "export", "service": "shop/db", "ports": [], "consumers": {"clusters": ["west"]}, "capacity": 0.1,
            "details": {"createdMs": 7, "properties": {"headless": true}},
        });
        let summary = json!({
            "kind": "summary", "service": "shop/db", "zone": "a", "group": "g", "labels": {"app": "\"db\""},
            "identities": ["spiffe://west.mesh.test/ns/shop/sa/db"], "weight": 1,
            "count": {"ready": 1, "draining": 0, "unready": 0, "unknown": 0},
            "pods": [{"id": "db-0.shop", "addresses": ["10.0.0.1"]}],
        });
        for json in [export, summary] {
            let content: Content = serde_json::from_value(json).unwrap();
            let packed = PackedContent::new(&content).unwrap();
            assert_eq!(**packed.key(), content.key());
            assert_eq!(packed.unpack(), Some(content));
        }
        assert_eq!(PackedContent::new(&Content::Operators { clusters: vec![] }), None);
    }
}
