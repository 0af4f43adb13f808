//! The sidecar as a set of additions to a pod: init containers and volumes.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::hash::fnv1a;
use serde_json::{Map, Value};

use crate::{
    pod::{list_at, name},
    status::{Status, VERSION},
};

/// The additions to a pod.
pub(crate) struct SidecarSpec {
    /// Init containers, which go before the pod's own.
    pub(crate) containers: Vec<Value>,
    /// Volumes, which go after the pod's own.
    pub(crate) volumes: Vec<Value>,
}

impl SidecarSpec {
    /// Returns the status that the pod will have.
    pub(crate) fn status(
        &self,
        created_fields: Vec<String>,
        probes: BTreeMap<String, BTreeMap<String, Map<String, Value>>>,
    ) -> Status {
        let names = |items: &[Value]| -> BTreeSet<String> { items.iter().map(|item| name(item).to_owned()).collect() };
        Status {
            version: VERSION.to_owned(),
            digest: self.digest(),
            containers: names(&self.containers),
            volumes: names(&self.volumes),
            fs_group: false,
            created_fields,
            probes,
            ..Status::default()
        }
    }

    pub(crate) fn apply_to(mut self, pod: &mut Value) {
        let Some(spec) = pod.get_mut("spec") else { return };
        if let Some(own) = list_at(spec, "initContainers") {
            self.containers.append(own);
            *own = self.containers;
        }
        if let Some(own) = list_at(spec, "volumes") {
            own.append(&mut self.volumes);
        }
    }

    /// Returns true if the pod has all containers and volumes by name, with the containers first and in order. Their
    /// content is compared by digest.
    pub(crate) fn is_applied_to(&self, pod: &Value) -> bool {
        let list = |key| pod.pointer(key).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
        let (containers, volumes) = (list("/spec/initContainers"), list("/spec/volumes"));
        let begins = containers.len() >= self.containers.len()
            && self.containers.iter().zip(containers).all(|(ours, there)| name(ours) == name(there));
        begins && self.volumes.iter().all(|ours| volumes.iter().any(|there| name(there) == name(ours)))
    }

    /// Hashes the additions with FNV-1a. The digest shows whether the operator's values or the pod's annotations have
    /// changed. It does not protect against forgery, as the owner of a pod can write any annotation.
    fn digest(&self) -> String {
        let items = self.containers.iter().chain(&self.volumes);
        let text: String = items.map(Value::to_string).collect();
        format!("{:016x}", fnv1a(text.bytes()))
    }
}
