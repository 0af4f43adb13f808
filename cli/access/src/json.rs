//! Reads fields of Kubernetes objects by JSON pointer.

use serde_json::Value;

/// Returns the number at a JSON pointer, or 0 if there is none.
pub fn number_at(object: &Value, pointer: &str) -> u64 {
    object.pointer(pointer).and_then(Value::as_u64).unwrap_or(0)
}

/// Returns the text at a JSON pointer, or an empty one if there is none.
pub fn text_at<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

/// Returns the list at a JSON pointer, or an empty one if there is none.
pub fn list_at<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    object.pointer(pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// Returns `namespace/name` of an object.
pub fn full_name(object: &Value) -> String {
    format!("{}/{}", text_at(object, "/metadata/namespace"), text_at(object, "/metadata/name"))
}

/// Returns true if the object has this condition with status `True`.
pub fn has_condition(object: &Value, condition: &str) -> bool {
    list_at(object, "/status/conditions")
        .iter()
        .any(|found| text_at(found, "/type") == condition && text_at(found, "/status") == "True")
}
