//! Computes the difference between two documents as a JSON Patch (RFC 6902), which is the response format of a webhook.

use json_patch::Patch;
use serde_json::Value;

/// Returns the patch that turns `before` into `after`.
#[must_use]
pub fn patch(before: &Value, after: &Value) -> Patch {
    json_patch::diff(before, after)
}
