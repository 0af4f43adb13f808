//! Statements that are kept in memory and seldom read.
//!
//! Most bytes of an export or a summary are the names of its fields. One statement is too short for a compressor to
//! learn them, so the compressor begins with a dictionary. The result is neither stored nor sent, and so the
//! dictionary may change with any release.

use std::sync::Arc;

use lz4_flex::block::{compress_prepend_size_with_dict, decompress_size_prepended_with_dict};

/// What exports, summaries and their extensions have in common, in the order in which they are written.
const DICTIONARY: &str = concat!(
    r#""app.kubernetes.io/name":"","app.kubernetes.io/instance":"","app.kubernetes.io/component":"","#,
    r#""app.kubernetes.io/managed-by":"Helm","app.kubernetes.io/part-of":"","app.kubernetes.io/version":"","#,
    r#""service.istio.io/canonical-name":"","service.istio.io/canonical-revision":"latest","#,
    r#"{"version":1,"export":{"createdMs":"#,
    r#"{"kind":"export","service":"","ports":[{"name":"http","port":80,"protocol":"http"}],"consumers":"all"}"#,
    r#"],"consumers":"all","details":{"createdMs":"#,
    r#","properties":{"ipFamilies":["IPv4"],"ports":[{"name":"http","port":80,"protocol":"TCP"}]}}}"#,
    r#"{"kind":"summary","service":"","zone":"","group":"","labels":{"app":"","version":"v1"},"#,
    r#""identities":["spiffe:///ns//sa/default"],"count":{"ready":1,"draining":0,"unready":0,"unknown":0},"#,
    r#""weight":1,"pods":[{"id":"","hostname":"","addresses":["#,
);

/// The bytes of a statement, or of its content, in little memory. Clones share them. Equal bytes give equal values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compressed(Arc<[u8]>);

impl Compressed {
    /// Compresses bytes.
    #[must_use]
    pub fn new(bytes: &[u8]) -> Self {
        Self(compress_prepend_size_with_dict(bytes, DICTIONARY.as_bytes()).into())
    }

    /// Returns the bytes. `None` would mean that the memory is damaged.
    #[must_use]
    pub fn decompress(&self) -> Option<Vec<u8>> {
        decompress_size_prepended_with_dict(&self.0, DICTIONARY.as_bytes()).ok()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::statement::Content;

    /// This fails when the fields change and the dictionary does not.
    #[test]
    fn the_dictionary_has_the_fields_of_exports_and_summaries() {
        let export = json!({
            "kind": "export", "service": "shop/db", "ports": [{"name": "http", "port": 80, "protocol": "http"}],
            "details": {
                "createdMs": 1_798_761_600_000_u64,
                "properties": {"ipFamilies": ["IPv4"], "ports": [{"name": "http", "port": 80, "protocol": "TCP"}]},
            },
        });
        let summary = json!({
            "kind": "summary", "service": "shop/db", "zone": "a", "group": "7f3a", "labels": {"app": "db"},
            "identities": ["spiffe://west.test/ns/shop/sa/db"], "weight": 1,
            "count": {"ready": 1, "draining": 0, "unready": 0, "unknown": 0},
        });
        for json in [export, summary] {
            let content: Content = serde_json::from_value(json).unwrap();
            let bytes = serde_json::to_vec(&content).unwrap();
            let size = Compressed::new(&bytes).0.len();
            assert!(size < bytes.len() * 3 / 5, "{size} of {} bytes", bytes.len());
        }
    }

    #[test]
    fn an_epoch_takes_a_fraction_of_its_keys() {
        let keys: Vec<_> = (0..1000).map(|number| format!("export/shop/service-{number}")).collect();
        let size: usize = keys.iter().map(String::len).sum();
        let compressed = Compressed::new(&serde_json::to_vec(&keys).unwrap());
        assert!(compressed.0.len() < size / 3);
    }

    proptest! {
        /// Pieces of the dictionary make the compressor refer to it, also across its end.
        #[test]
        fn any_bytes_return_whole(
            pieces in proptest::collection::vec((any::<Vec<u8>>(), 0..DICTIONARY.len(), 0..80usize), 0..6),
        ) {
            let mut bytes = vec![];
            for (other, start, length) in pieces {
                bytes.extend(other);
                bytes.extend(DICTIONARY.bytes().skip(start).take(length));
            }
            prop_assert_eq!(Compressed::new(&bytes).decompress(), Some(bytes));
        }
    }
}
