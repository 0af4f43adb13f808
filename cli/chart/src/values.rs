//! The defaults and names of the chart's values, and how values are merged.

use std::sync::LazyLock;

use serde_json::{Value, json};

use crate::{embedded, schema::Schema};

/// Returns the content of `values.yaml`.
pub fn defaults() -> &'static Value {
    &embedded::DEFAULTS
}

/// Returns the names of all values, such as `gateway.replicas`. A map that the templates take as a whole, such as
/// `gateway.podLabels`, is one value.
pub fn names() -> impl Iterator<Item = &'static str> {
    static NAMES: LazyLock<Vec<String>> = LazyLock::new(|| names_in(defaults(), Schema::root()));
    NAMES.iter().map(String::as_str)
}

fn names_in(section: &Value, schema: Schema) -> Vec<String> {
    let mut names = vec![];
    for (key, default) in section.as_object().into_iter().flatten() {
        // The schema lists the keys of `resources` as it does those of a section, but users set it as one value.
        let inner = schema.field(key).filter(|field| field.has_fixed_keys() && key != "resources");
        let inner = inner.map(|field| names_in(default, field)).unwrap_or_default();
        if inner.is_empty() {
            names.push(key.clone());
        }
        names.extend(inner.iter().map(|name| format!("{key}.{name}")));
    }
    names
}

/// Returns the value of a name such as `gateway.replicas`.
pub fn get<'a>(values: &'a Value, name: &str) -> Option<&'a Value> {
    name.split('.').try_fold(values, |value, key| value.get(key))
}

/// Merges maps key by key, as Helm does. Any other value replaces the earlier one. A `null` stays, because it has yet to
/// delete a default.
pub fn merge(earlier: &mut Value, later: &Value) {
    match (earlier, later) {
        (Value::Object(earlier), Value::Object(later)) => {
            for (key, value) in later {
                merge(earlier.entry(key).or_insert(Value::Null), value);
            }
        }
        (earlier, later) => *earlier = later.clone(),
    }
}

/// Returns what the templates see: the given values over the defaults, without the keys that are `null`.
pub fn with_defaults(given: &Value) -> Value {
    let mut values = defaults().clone();
    merge(&mut values, given);
    remove_nulls(&mut values);
    values
}

fn remove_nulls(value: &mut Value) {
    if let Value::Object(fields) = value {
        fields.retain(|_, value| !value.is_null());
        fields.values_mut().for_each(remove_nulls);
    }
}

/// Returns maps within maps that have only this value at this path.
pub(crate) fn nest(path: &[String], value: Value) -> Value {
    path.iter().rev().fold(value, |value, key| json!({ key: value }))
}
