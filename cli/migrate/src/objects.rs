//! The objects of one cluster, as its API server returns them.

use std::collections::BTreeMap;

use isthmus_access::json::{full_name, text_at};
use serde_json::Value;

/// The objects of a cluster, by kind. Istio and the Gateway API both have a kind `Gateway`, and share that list.
#[derive(Debug)]
pub struct Objects {
    /// The name of the cluster's context. `None` is the current context.
    pub context: Option<String>,
    by_kind: BTreeMap<String, Vec<Value>>,
}

impl Objects {
    pub fn new(context: Option<String>, objects: Vec<Value>) -> Self {
        let mut by_kind = BTreeMap::<_, Vec<_>>::new();
        for object in objects {
            by_kind.entry(kind_of(&object).to_owned()).or_default().push(object);
        }
        Self { context, by_kind }
    }

    pub fn of_kind(&self, kind: &str) -> &[Value] {
        self.by_kind.get(kind).map_or(&[], Vec::as_slice)
    }

    pub fn all(&self) -> impl Iterator<Item = &Value> {
        self.by_kind.values().flatten()
    }

    pub fn find(&self, kind: &str, namespace: &str, name: &str) -> Option<&Value> {
        self.of_kind(kind).iter().find(|object| namespace_of(object) == namespace && name_of(object) == name)
    }

    /// Returns how messages name the cluster.
    pub fn cluster_name(&self) -> &str {
        self.context.as_deref().unwrap_or("the current context")
    }
}

pub fn kind_of(object: &Value) -> &str {
    text_at(object, "/kind")
}

pub fn group_of(object: &Value) -> &str {
    text_at(object, "/apiVersion").split_once('/').map_or("", |(group, _)| group)
}

pub fn name_of(object: &Value) -> &str {
    text_at(object, "/metadata/name")
}

pub fn namespace_of(object: &Value) -> &str {
    text_at(object, "/metadata/namespace")
}

pub fn label<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object.pointer("/metadata/labels")?.get(key)?.as_str()
}

pub fn annotation<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object.pointer("/metadata/annotations")?.get(key)?.as_str()
}

/// Returns `Kind namespace/name`, or `Kind name` for an object of the whole cluster.
pub fn title(object: &Value) -> String {
    match namespace_of(object) {
        "" => format!("{} {}", kind_of(object), name_of(object)),
        _ => format!("{} {}", kind_of(object), full_name(object)),
    }
}

/// Returns all strings in a value, at any depth. Keys are not among them.
pub fn strings(value: &Value) -> Vec<&str> {
    let mut found = vec![];
    let mut pending = vec![value];
    while let Some(value) = pending.pop() {
        match value {
            Value::String(text) => found.push(text.as_str()),
            Value::Array(items) => pending.extend(items),
            Value::Object(fields) => pending.extend(fields.values()),
            _ => {}
        }
    }
    found
}
