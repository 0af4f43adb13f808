//! The labels that choose a namespace's mesh, and the two annotations that are the whole state of its move.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use isthmus_inject::names::{
    DATAPLANE_MODE, INJECT, ISTIO_DATAPLANE_MODE, ISTIO_INJECTION, ISTIO_LABELLED, ISTIO_REVISION,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Map, Value, json};

use super::objects::{annotation, label, name_of};

/// The annotation with the [`Labels`] from before the move. It does not change during the move, so Git may own it.
pub const ORIGIN: &str = "isthmus.dev/migrated-from";
/// The annotation with the [`Record`] of a command that runs or was interrupted.
pub const RECORD: &str = "isthmus.dev/migration";

/// The only labels that a move reads and writes, whatever an annotation names.
const KEYS: [&str; 5] = [ISTIO_INJECTION, ISTIO_REVISION, ISTIO_DATAPLANE_MODE, INJECT, DATAPLANE_MODE];

/// The labels of a namespace that choose its mesh.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Labels(BTreeMap<String, String>);

impl Labels {
    pub fn of(namespace: &Value) -> Self {
        Self(KEYS.into_iter().filter_map(|key| Some((key.into(), label(namespace, key)?.into()))).collect())
    }

    /// Returns the labels that a namespace had before its move.
    ///
    /// # Errors
    /// Fails if the annotation is invalid.
    pub fn saved(namespace: &Value) -> Result<Option<Self>> {
        let mut saved: Option<Self> = read(namespace, ORIGIN)?;
        saved.iter_mut().for_each(|labels| labels.0.retain(|key, _| KEYS.contains(&key.as_str())));
        Ok(saved)
    }

    pub fn without(mut self, key: &str) -> Self {
        self.0.remove(key);
        self
    }

    fn with(mut self, key: &str, value: &str) -> Self {
        self.0.insert(key.into(), value.into());
        self
    }

    /// Returns the labels for a merge patch that turns `current` into these.
    pub fn changes_from(&self, current: &Self) -> Map<String, Value> {
        let changed = KEYS.into_iter().filter(|key| self.0.get(*key) != current.0.get(*key));
        changed.map(|key| (key.to_owned(), json!(self.0.get(key)))).collect()
    }

    /// Returns these changes as `kubectl label` takes them, such as `istio-injection=disabled istio.io/rev-`.
    pub fn describe_changes_from(&self, current: &Self) -> String {
        let describe = |(key, value): (String, Value)| match value.as_str() {
            Some(value) => format!("{key}={value}"),
            None => format!("{key}-"),
        };
        self.changes_from(current).into_iter().map(describe).collect::<Vec<_>>().join(" ")
    }

    /// Returns a namespace as it would be with these labels.
    pub fn applied_to(&self, namespace: &Value) -> Value {
        let mut labels = namespace.pointer("/metadata/labels").and_then(Value::as_object).cloned().unwrap_or_default();
        labels.retain(|key, _| !KEYS.contains(&key.as_str()));
        labels.extend(self.0.iter().map(|(key, value)| (key.clone(), json!(value))));
        json!({ "metadata": { "name": name_of(namespace), "labels": labels } })
    }
}

/// How this mesh serves a namespace after its move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Sidecars,
    /// Only the pods with Istio's label get sidecars, as before.
    LabelledSidecars,
    Ambient,
}

impl Target {
    /// Returns what the labels of a namespace ask for, if they are those of a move.
    pub fn of(namespace: &Value) -> Option<Self> {
        if label(namespace, ISTIO_INJECTION) != Some("disabled") {
            return None;
        }
        match label(namespace, INJECT) {
            Some("true") => Some(Self::Sidecars),
            Some(ISTIO_LABELLED) => Some(Self::LabelledSidecars),
            _ => (label(namespace, DATAPLANE_MODE) == Some("ambient")).then_some(Self::Ambient),
        }
    }

    /// Returns the labels of a move. Istio's label of ambient mode stays, because the old pods still need ztunnel.
    pub fn labels(self, current: Labels) -> Labels {
        // Without `disabled`, Istio would still inject the pods that have its label themselves.
        let labels = current.with(ISTIO_INJECTION, "disabled").without(ISTIO_REVISION);
        match self {
            Self::Sidecars => labels.with(INJECT, "true"),
            Self::LabelledSidecars => labels.with(INJECT, ISTIO_LABELLED),
            Self::Ambient => labels.without(INJECT).with(DATAPLANE_MODE, "ambient"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Direction {
    Forward,
    Back,
}

/// What a command is doing to a namespace. The pods themselves show which workloads are done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub direction: Direction,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<Restart>,
}

/// A restart that has not been waited for and judged yet. It is recorded before it begins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restart {
    /// The kind and the name.
    pub workload: String,
    /// The time in the template's annotation. Writing it again restarts nothing.
    pub at: String,
}

impl Record {
    /// # Errors
    /// Fails if the annotation is invalid.
    pub fn of(namespace: &Value) -> Result<Option<Self>> {
        read(namespace, RECORD)
    }
}

/// Returns the value of an annotation. `None` removes the annotation in a merge patch.
pub fn to_annotation(value: Option<&impl Serialize>) -> Value {
    json!(value.map(|value| json!(value).to_string()))
}

fn read<T: DeserializeOwned>(namespace: &Value, key: &str) -> Result<Option<T>> {
    let invalid =
        || format!("the annotation {key} of namespace {} is invalid; correct or remove it", name_of(namespace));
    annotation(namespace, key).map(|text| serde_json::from_str(text).with_context(invalid)).transpose()
}
