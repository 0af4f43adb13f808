//! A byzantine leader forges the snapshots that it sends. It adds a statement that another cluster never signed, or
//! makes itself the only operator in the name of the current one.
//!
//! The receiver must detect this. Its Raft then stops, as for any foreign history, and the member starts again. (The
//! leader does not leave anything out of a snapshot here, because Raft trusts its leader about what was written.)

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use isthmus_federation::state::Blob;
use isthmus_types::statement::{ClusterInfo, Content, Version};
use parking_lot::Mutex;
use prost::Message;
use serde_json::Value;

use crate::simulation::{context::Context, fixtures, mesh::FIRST_CLUSTER};

/// Forges snapshots, which all fit into one part here. All members of a run share it.
#[derive(Clone, Default)]
pub struct SnapshotForger {
    /// The cluster of the byzantine member.
    byzantine_cluster: Arc<Mutex<String>>,
    enabled: Arc<AtomicBool>,
    /// The members that were sent a forged snapshot.
    targets: Arc<Mutex<BTreeSet<String>>>,
}

impl SnapshotForger {
    /// Starts or stops forging the snapshots of a cluster.
    pub fn set(&self, cluster: &str, enabled: bool) {
        cluster.clone_into(&mut self.byzantine_cluster.lock());
        self.enabled.store(enabled, Ordering::Relaxed);
    }

    /// Returns true if a member may have stopped because of a forged snapshot. Each forgery excuses one stop.
    pub fn take_target(&self, cluster: &str) -> bool {
        self.targets.lock().remove(cluster)
    }

    /// Forges the snapshot in a call if its sender is byzantine.
    pub fn maybe_forge(&self, context: &Context, to: &str, body: Vec<u8>) -> Vec<u8> {
        if !self.enabled.load(Ordering::Relaxed) || *self.byzantine_cluster.lock() != context.cluster {
            return body;
        }
        let Some(forged) = forge(context, to, &body) else { return body };
        context.checker.log(&format!("{} sends {to} a forged snapshot", context.cluster));
        self.targets.lock().insert(to.to_owned());
        forged
    }
}

fn forge(context: &Context, to: &str, body: &[u8]) -> Option<Vec<u8>> {
    let mut call: Value = serde_json::from_slice(body).ok()?;
    let bytes: Blob = serde_json::from_value(call["rpc"]["bytes"].clone()).ok()?;
    if call["rpc"]["total"] != bytes.0.len() {
        return None;
    }
    let mut snapshot: Value = serde_json::from_slice(&bytes.0).ok()?;
    let state = &mut snapshot["applied"]["state"];
    let key = context.keys.lock().get(&context.cluster).cloned()?;
    if body.len().is_multiple_of(2) {
        let content = Content::ClusterInfo(ClusterInfo { region: "forged".into(), ..ClusterInfo::default() });
        let forged = fixtures::statement(to, &content, Version { epoch: 99, number: 1 }, &key);
        let statement = serde_json::to_value(Blob(forged.encode_to_vec())).ok()?;
        state["statements"].as_array_mut()?.push(statement);
    } else {
        let command = fixtures::operators(&context.cluster, FIRST_CLUSTER, 1, &key);
        state["deeds"].as_array_mut()?.push(serde_json::to_value(command).ok()?);
    }
    let snapshot = serde_json::to_vec(&snapshot).ok()?;
    call["rpc"]["total"] = snapshot.len().into();
    call["rpc"]["bytes"] = serde_json::to_value(Blob(snapshot)).ok()?;
    serde_json::to_vec(&call).ok()
}
