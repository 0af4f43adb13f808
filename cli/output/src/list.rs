//! Lists of names in messages.

/// The most names that a message lists.
const MAX_NAMES: usize = 10;

/// Joins the first names for a message, and counts the others.
pub fn join_some(names: &[impl AsRef<str>]) -> String {
    let first = names.iter().take(MAX_NAMES).map(AsRef::as_ref).collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(MAX_NAMES) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
