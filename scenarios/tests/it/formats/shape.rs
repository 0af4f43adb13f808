//! The shape of JSON: the path of every key, and the JSON type there. Values are ignored, except those of enumerations.

use std::collections::{BTreeMap, BTreeSet};

use base64::{Engine, prelude::BASE64_STANDARD, prelude::BASE64_URL_SAFE_NO_PAD};
use serde_json::{Deserializer, Map, Value};

/// Keys that name the variant of an object. Their value becomes part of the path.
const TAGS: [&str; 4] = ["kind", "verb", "command", "deed"];
/// Rows that have the same keys for each variant.
const ROWS: [&str; 6] = ["history[]", "errors[]", "verbs[]", "/api/history []", "/api/verbs []", "history .events[]"];
/// Keys and metric labels whose values are enumerations.
const ENUMERATIONS: [&str; 17] = [
    "kind",
    "verb",
    "deed",
    "command",
    "standing",
    "state",
    "role",
    "form",
    "transport",
    "direction",
    "way",
    "how",
    "protocol",
    "outcome",
    "when_nothing_healthy",
    "whenNothingHealthy",
    "reporter",
];
/// Objects whose keys are data: names, labels, ports.
const MAPS: [&str; 26] = [
    "labels",
    "properties",
    "matchLabels",
    "matchProperties",
    "subsets",
    "headers",
    "targets",
    "refused",
    "refusals",
    "remote_usable",
    "now",
    "then",
    "before",
    "during",
    "capacity",
    "excluded",
    "moving",
    "silent",
    "heard",
    "given_up",
    "texts",
    "nodes",
    "weights",
    "own",
    "parts",
    "tokens",
];
/// What these hold depends on how far a new mesh has rehearsed. The schema of the dashboard's API pins their keys.
const OPAQUE: [&str; 4] = [" .readiness", " .visitors", ".forecast.readiness", ".forecast.staying"];

/// The paths that were found, with their JSON types.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Shape {
    pub paths: BTreeMap<String, &'static str>,
    /// Values of enumerations, each after its key.
    pub enumerations: BTreeSet<String>,
}

impl Shape {
    /// Adds a JSON value that was found in `source`.
    pub fn add(&mut self, source: &str, value: &Value) {
        self.walk(&format!("{source} "), value);
    }

    /// Adds every JSON object between other bytes, such as in a database or a protobuf message.
    pub fn add_embedded(&mut self, source: &str, bytes: &[u8]) {
        embedded(bytes).iter().for_each(|value| self.add(source, value));
    }

    /// Adds a path that is not from JSON, such as a file.
    pub fn name(&mut self, path: String, kind: &'static str) {
        let known = self.paths.entry(path).or_insert(kind);
        if *known == "null" {
            *known = kind;
        }
    }

    /// Adds a value if its key is an enumeration.
    pub fn add_value(&mut self, key: &str, value: &str) {
        // Long values under such a key are encoded data.
        if ENUMERATIONS.contains(&key) && value.len() < 24 {
            self.enumerations.insert(format!("{key} {value}"));
        }
    }

    pub fn merge(&mut self, other: Self) {
        other.paths.into_iter().for_each(|(path, kind)| self.name(path, kind));
        self.enumerations.extend(other.enumerations);
    }

    fn walk(&mut self, path: &str, value: &Value) {
        if !path.ends_with(' ') {
            self.name(path.to_owned(), kind(value));
        }
        match value {
            _ if OPAQUE.iter().any(|end| path.ends_with(end)) => {}
            Value::Object(fields) => self.walk_fields(path, fields),
            Value::Array(items) => items.iter().for_each(|item| self.walk(&format!("{path}[]"), item)),
            Value::String(text) => self.walk_encoded(path, text),
            _ => {}
        }
    }

    fn walk_fields(&mut self, path: &str, fields: &Map<String, Value>) {
        let is_row = ROWS.iter().any(|row| path.ends_with(row));
        let tag = TAGS.iter().find_map(|tag| fields.get(*tag)?.as_str()).filter(|_| !is_row);
        let path = tag.map_or_else(|| path.to_owned(), |tag| format!("{path}<{tag}>"));
        for (key, value) in fields {
            if let Some(text) = value.as_str() {
                self.add_value(key, text);
            }
            let key = if is_data(&path, key) { "*" } else { key };
            self.walk(&format!("{path}.{key}"), value);
        }
    }

    /// Signed statements, membership changes and tokens are stored as base64 with JSON inside.
    fn walk_encoded(&mut self, path: &str, text: &str) {
        for part in text.split('.').filter(|part| part.len() > 24) {
            let decoded = BASE64_STANDARD.decode(part).or_else(|_| BASE64_URL_SAFE_NO_PAD.decode(part));
            for value in decoded.map(|bytes| embedded(&bytes)).unwrap_or_default() {
                // Signed statements have the same format wherever they are stored.
                let source =
                    if value.get("kind").is_some() { "signed statement ".to_owned() } else { format!("{path}~") };
                self.walk(&source, &value);
            }
        }
    }
}

fn is_data(path: &str, key: &str) -> bool {
    let in_map = MAPS.iter().any(|map| path.ends_with(&format!(".{map}")));
    let is_cluster = ["us-east", "us-west", "eu-west", "ap-south"].contains(&key);
    in_map || is_cluster || key.contains(['/', '.', '@', ' ']) || key.starts_with(|first: char| first.is_ascii_digit())
}

fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

fn embedded(bytes: &[u8]) -> Vec<Value> {
    let (mut found, mut at) = (vec![], 0);
    while let Some(next) = bytes[at..].iter().position(|byte| *byte == b'{') {
        at += next;
        let mut read = Deserializer::from_slice(&bytes[at..]).into_iter::<Value>();
        match read.next() {
            Some(Ok(value)) if value.as_object().is_some_and(|fields| !fields.is_empty()) => {
                at += read.byte_offset();
                found.push(value);
            }
            _ => at += 1,
        }
    }
    found
}
