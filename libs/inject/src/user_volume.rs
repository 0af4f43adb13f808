//! Istio's annotations `userVolume` and `userVolumeMount`, by which a pod gives its proxy files such as certificates.

use std::str::FromStr;

use serde_json::Value;

use crate::{
    annotation::{Annotations, Key},
    pod::name,
};

const VOLUMES: Key = Key::sidecar("userVolume");
const MOUNTS: Key = Key::sidecar("userVolumeMount");

/// The volumes that a pod adds, and the mounts of its proxy. A mount may also name a volume that the pod has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserVolumes {
    pub(crate) volumes: Vec<Value>,
    pub(crate) mounts: Vec<Value>,
}

impl UserVolumes {
    pub(crate) fn from_annotations(annotations: &mut Annotations<'_>) -> Self {
        let [volumes, mounts] = [VOLUMES, MOUNTS].map(|key| annotations.read::<Items>(key).unwrap_or_default().0);
        Self { volumes, mounts }
    }
}

/// Objects with a name: a JSON list of them, or a map from the name to the other fields.
#[derive(Default)]
struct Items(Vec<Value>);

impl FromStr for Items {
    type Err = &'static str;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let with_name = |(name, mut item): (String, Value)| {
            item.as_object_mut().map(|fields| fields.entry("name").or_insert(name.into()));
            item
        };
        let items = match serde_json::from_str(text) {
            Ok(Value::Array(items)) => Some(items),
            Ok(Value::Object(items)) => Some(items.into_iter().map(with_name).collect()),
            _ => None,
        };
        let valid = items.filter(|items| items.iter().all(|item| !name(item).is_empty()));
        valid
            .map(Self)
            .ok_or(r#"is not JSON with an object for each name; write {"NAME": {...}} or [{"name": "NAME", ...}]"#)
    }
}
