//! Converts between the values of the template engine, JSON and YAML.

use std::sync::Arc;

use gotmpl::Value;
use serde_json::Value as Json;

pub fn from_json(json: &Json) -> Value {
    match json {
        Json::Null => Value::Nil,
        Json::Bool(is_true) => Value::Bool(*is_true),
        Json::Number(number) => {
            number.as_i64().map(Value::Int).or(number.as_f64().map(Value::Float)).unwrap_or(Value::Nil)
        }
        Json::String(text) => text.as_str().into(),
        Json::Array(items) => Value::List(items.iter().map(from_json).collect()),
        Json::Object(fields) => {
            Value::Map(Arc::new(fields.iter().map(|(key, value)| (key.as_str().into(), from_json(value))).collect()))
        }
    }
}

fn to_json(value: &Value) -> Json {
    match value {
        Value::Nil | Value::Function(_) => Json::Null,
        Value::Bool(is_true) => (*is_true).into(),
        Value::Int(number) => (*number).into(),
        Value::Uint(number) => (*number).into(),
        Value::Float(number) => (*number).into(),
        Value::String(text) => text.as_ref().into(),
        Value::List(items) => items.iter().map(to_json).collect(),
        Value::Map(fields) => fields.iter().map(|(key, value)| (key.as_ref(), to_json(value))).collect(),
    }
}

/// Writes JSON as Go does, which escapes the characters of HTML. Those that YAML forbids are escaped too.
pub fn json_text(value: &Value) -> String {
    let mut text = String::new();
    for char in to_json(value).to_string().chars() {
        if char.is_control() || "<>&\u{2028}\u{2029}\u{feff}\u{fffe}\u{ffff}".contains(char) {
            text.push_str(&format!("\\u{:04x}", u32::from(char)));
        } else {
            text.push(char);
        }
    }
    text
}

/// Writes YAML that only a parser reads. The first level has block style, because templates append it to their own
/// entries. All below is JSON, in which no string can be mistaken for another type.
pub fn yaml_text(value: &Value) -> String {
    let lines: Vec<_> = match value {
        Value::List(items) if !items.is_empty() => items.iter().map(|item| format!("- {}", json_text(item))).collect(),
        Value::Map(fields) if !fields.is_empty() => fields
            .iter()
            .map(|(key, value)| format!("{}: {}", json_text(&key.clone().into()), json_text(value)))
            .collect(),
        _ => return json_text(value),
    };
    lines.join("\n")
}
