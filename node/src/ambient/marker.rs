//! A file on the node for each pod that has rules. It is written before the rules and removed after them, so an agent of
//! any generation finds the rules of a pod that left while no agent ran. Releases share it, so fields are only ever added.

use std::{collections::BTreeSet, fs, io, path::PathBuf, sync::Arc};

use isthmus_capture::ambient::ListenerPorts;
use isthmus_mesh::model::NodePod;
use isthmus_runtime::disk::internal::{Options, replace};
use serde::{Deserialize, Serialize};

use crate::namespace::CaptureError;

/// What the rules of a pod redirect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Stage {
    /// Outbound connections and DNS queries.
    pub(crate) outbound: bool,
    pub(crate) inbound: bool,
    /// The connections of the gate.
    pub(crate) gate: bool,
}

/// The rules that a pod should have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The pod when it was last ambient. `None`: it never was, so nothing is redirected.
    pub(crate) pod: Option<Arc<NodePod>>,
    pub(crate) stage: Stage,
    pub(crate) ports: ListenerPorts,
}

/// The content of a marker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Marker {
    /// The inode of the network namespace that has the rules, or 0 if that has ended.
    pub(crate) sandbox: u64,
    pub(crate) stage: Stage,
    outbound_port: u16,
    dns_port: u16,
    /// The pod when it was last ambient.
    pub(crate) pod: Option<NodePod>,
    /// The inodes of the sockets that were connected before the rules were active.
    pub(crate) older_connections: BTreeSet<u64>,
}

impl Marker {
    pub(crate) fn new(sandbox: u64, plan: &Plan, older_connections: BTreeSet<u64>) -> Self {
        Self {
            sandbox,
            stage: plan.stage,
            outbound_port: plan.ports.outbound,
            dns_port: plan.ports.dns,
            pod: plan.pod.as_deref().cloned(),
            older_connections,
        }
    }

    pub(crate) fn ports(&self) -> ListenerPorts {
        ListenerPorts { outbound: self.outbound_port, dns: self.dns_port }
    }
}

/// The directory of the markers. Each has the UID of its pod as its name.
#[derive(Clone, Debug)]
pub(crate) struct Markers(pub(crate) PathBuf);

impl Markers {
    /// Returns the UIDs of the pods that have a marker.
    pub(crate) fn list(&self) -> io::Result<BTreeSet<String>> {
        let names = fs::read_dir(&self.0)?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
        Ok(names.filter(|name| is_uid(name)).collect())
    }

    pub(crate) fn read(&self, uid: &str) -> Result<Option<Marker>, CaptureError> {
        self.at(uid, |path| match fs::read(path) {
            // A marker that cannot be understood still says that the pod may have rules.
            Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes).unwrap_or_else(|error| {
                tracing::warn!(uid, %error, "the marker of a pod is invalid");
                Marker::default()
            }))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        })
    }

    pub(crate) fn write(&self, uid: &str, marker: &Marker) -> Result<(), CaptureError> {
        self.at(uid, |path| {
            fs::create_dir_all(&self.0)?;
            // The rules of a pod do not outlast a loss of power either.
            replace(path, &serde_json::to_vec(marker)?, Options::PRIVATE.unsynced()).map_err(io::Error::other)
        })
    }

    /// Notes that a sandbox has ended, because the kernel may give its inode to the pod's next sandbox.
    pub(crate) fn end_sandbox(&self, uid: &str, sandbox: u64) -> Result<(), CaptureError> {
        let Some(marker) = self.read(uid)?.filter(|marker| marker.sandbox == sandbox) else { return Ok(()) };
        self.write(uid, &Marker { sandbox: 0, ..marker })
    }

    pub(crate) fn remove(&self, uid: &str) -> Result<(), CaptureError> {
        self.at(uid, |path| match fs::remove_file(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        })
    }

    fn at<T>(&self, uid: &str, work: impl FnOnce(&PathBuf) -> io::Result<T>) -> Result<T, CaptureError> {
        let path = self.0.join(uid);
        let result = if is_uid(uid) { work(&path) } else { Err(io::ErrorKind::InvalidFilename.into()) };
        result.map_err(|cause| CaptureError::Marker { path, cause })
    }
}

pub(super) fn is_uid(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_keeps_its_form_and_outlives_its_sandbox() {
        let json = concat!(
            r#"{"sandbox":7,"stage":{"outbound":true,"inbound":false,"gate":false},"outboundPort":1,"dnsPort":2,"#,
            r#""pod":null,"olderConnections":[9]}"#
        );
        let directory = tempfile::tempdir().unwrap();
        let markers = Markers(directory.path().to_owned());
        markers.write("a-1", &serde_json::from_str(json).unwrap()).unwrap();
        markers.end_sandbox("a-1", 8).unwrap();
        assert_eq!(fs::read_to_string(directory.path().join("a-1")).unwrap(), json);
        markers.end_sandbox("a-1", 7).unwrap();
        assert_eq!(markers.read("a-1").unwrap().unwrap().sandbox, 0);
        assert_eq!(Vec::from_iter(markers.list().unwrap()), ["a-1"]);
        markers.remove("a-1").unwrap();
        assert_eq!(markers.read("a-1").unwrap(), None);
        assert!(markers.read("a/b").is_err());
    }
}
