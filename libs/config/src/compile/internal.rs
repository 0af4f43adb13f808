//! Tells findings apart for the other crates of Isthmus, because [`Kind`] can gain no variant. It may change in any release.

pub use super::filters::envoy_filter::superfluous_fields;
use super::{check::MISSING_ADDRESS, finding::Kind};

/// Returns true for the finding of a service for which a machine has no address left.
#[must_use]
pub fn is_missing_address(kind: Kind, field: &str) -> bool {
    (kind, field) == MISSING_ADDRESS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_without_effect_is_superfluous() {
        let spec = "configPatches: [{applyTo: LISTENER, patch: {operation: MERGE, value: {per_connection_buffer_limit_bytes: 32768}}}]";
        let fields = superfluous_fields(&serde_saphyr::from_str(spec).unwrap());
        assert_eq!(Vec::from_iter(fields), ["spec.configPatches[0].patch.value.per_connection_buffer_limit_bytes"]);
    }
}
