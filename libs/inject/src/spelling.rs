//! Tells what the author of a label with an invalid value has meant. In doubt, that is to be in the mesh.

/// The most edits by which a mistyped word differs from the right one.
const MAX_EDITS: usize = 2;

/// Returns true for the usual ways to turn something off, which Istio takes as an opt-out too.
pub(crate) fn means_no(value: &str) -> bool {
    let words = ["", "0", "n", "no", "none", "off", "false", "disable", "disabled"];
    words.iter().any(|word| value.eq_ignore_ascii_case(word))
}

/// Returns true if a value is `word` with a typing error.
pub(crate) fn resembles(value: &str, word: &str) -> bool {
    strsim::osa_distance(&value.to_ascii_lowercase(), word) <= MAX_EDITS
}
