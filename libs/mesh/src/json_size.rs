//! Measures values for the limits on what goes into one message of the feed.

/// Returns the bytes of a value as JSON; 0 if it has no such form.
pub fn json_size(value: &impl serde::Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |json| json.len())
}
