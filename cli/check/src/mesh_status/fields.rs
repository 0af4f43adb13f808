//! Reads the fields of responses. Other releases may lack any of them.

use serde_json::Value;

pub(super) fn is_true(value: &Value, key: &str) -> bool {
    value.get(key).and_then(Value::as_bool) == Some(true)
}

pub(super) fn is_empty_list(value: &Value, key: &str) -> bool {
    value.get(key).and_then(Value::as_array).is_some_and(Vec::is_empty)
}
