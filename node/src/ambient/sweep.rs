//! Deletes what ambient mode has left on a node, after the agent was [removed](crate::removal). It needs only the markers, so
//! it also works for an agent without a proxy, a feed or a certificate.

use std::{collections::BTreeSet, fs};

use super::marker::Markers;
use crate::{
    config::{HELD_DIRECTORY, HostRoot, RUN_DIRECTORY},
    namespace::{Namespaces, enter_host, enter_pod},
    procfs::Procfs,
};

fn markers(host_root: &HostRoot) -> Markers {
    Markers(host_root.join(RUN_DIRECTORY).join("pods"))
}

/// Returns true if a pod of the node may have rules, or is held by the CNI plugin.
pub(crate) fn is_needed(host_root: &HostRoot) -> bool {
    markers(host_root).list().is_ok_and(|uids| !uids.is_empty()) || host_root.has_held_pods()
}

/// Deletes the rules of all ambient pods, and those of the node.
pub(crate) async fn run(host_root: &HostRoot, procfs: &Procfs, namespaces: &Namespaces) {
    // Both directories are missing on a node that never had an ambient pod.
    let _ = fs::remove_dir_all(host_root.join(HELD_DIRECTORY));
    let uids = markers(host_root).list().unwrap_or_default();
    let processes = procfs.find(&uids);
    for uid in uids {
        let by_process = processes.get(&uid).and_then(|sandbox| procfs.open_namespace(&uid, *sandbox));
        // With CRI-O a pod has no process while its container backs off.
        let by_mount = || {
            let inode = markers(host_root).read(&uid).ok()??.sandbox;
            procfs.open_mounted(&BTreeSet::from([inode])).into_iter().next().map(|(_, namespace)| namespace)
        };
        let Some(namespace) = by_process.or_else(by_mount) else { continue };
        let removal = namespaces.run(move |procfs| {
            enter_pod(procfs, &namespace)?;
            Ok(isthmus_capture::ambient::remove()?)
        });
        if let Err(error) = removal.await.and_then(|()| markers(host_root).remove(&uid)) {
            tracing::error!(uid, %error, "a pod keeps rules that redirect its connections; restart it");
        }
    }
    let removal = namespaces.run(|procfs| {
        enter_host(procfs)?;
        Ok(isthmus_capture::probes::apply(&BTreeSet::new(), procfs.kubelet_user())?)
    });
    if let Err(error) = removal.await {
        tracing::warn!(%error, "the node keeps its rules for probes until it reboots");
    }
}
