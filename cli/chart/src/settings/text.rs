//! The text of a setting's value. The schema decides its type, so `1` is a number of replicas, but a string as a label.
//! A text that does not have the expected form stays a string, which the validation then refuses.

use serde_json::{Value, json};

use crate::schema::Schema;

/// Parses the text of a whole value. `null` deletes its default, and a string may have the quotes of JSON.
pub fn parse_value(name: &str, schema: Schema, text: &str) -> Value {
    match serde_json::from_str(text) {
        Ok(value @ (Value::Null | Value::String(_))) => value,
        Err(_) if name == "gateway.addresses" && !text.is_empty() => {
            let items = text.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')).unwrap_or(text);
            items.split(',').map(parse_address).collect::<Option<Value>>().unwrap_or_else(|| text.into())
        }
        _ => parse_entry(schema, text),
    }
}

/// Parses the text of a map's entry. In a record, `null` deletes only where it is no valid string.
pub fn parse_entry(schema: Schema, text: &str) -> Value {
    match serde_json::from_str(text) {
        Ok(Value::Null) if !schema.accepts(&text.into()) => Value::Null,
        _ if schema.allows("string") => text.into(),
        Ok(value @ (Value::Array(_) | Value::Object(_))) => value,
        _ if schema.allows("array") => parse_list(text),
        Ok(value) => value,
        // JSON has no leading zeros.
        Err(_) => text.parse::<i64>().map_or_else(|_| text.into(), Value::from),
    }
}

/// Returns a string without quotes, or a list of strings with commas.
pub fn plain(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Array(items) => Some(items.iter().map(Value::as_str).collect::<Option<Vec<_>>>()?.join(",")),
        _ => None,
    }
}

/// Parses `a,b`, which may stand in braces, as for Helm, or in brackets.
fn parse_list(text: &str) -> Value {
    let items = text.trim_matches(['{', '}', '[', ']']).split_terminator(',');
    items.map(|item| item.trim_matches([' ', '"'])).collect()
}

fn parse_address(text: &str) -> Option<Value> {
    let (host, port) = text.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    Some(json!({ "host": host, "port": port.parse::<u32>().ok()? }))
}
