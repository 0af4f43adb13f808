//! Finds the sandboxes of pods, and notices when they end.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    os::unix::fs::MetadataExt,
    sync::Arc,
    time::Duration,
};

use isthmus_mesh::model::{NodePod, node_pod::Mode};
use tokio::sync::oneshot;

use super::Service;
use crate::{
    ambient::{
        listeners::Listeners,
        pod::{Origin, Pod},
    },
    pods::{FAST_SEARCH, FAST_SEARCH_PERIOD, SEARCH_PAUSE_FACTOR, SLOW_SEARCH},
    procfs::Sandbox,
};

/// How long a sandbox without a process counts as existing, before the agent looks whether its runtime still has it.
const VACANCY: Duration = Duration::from_secs(3);
/// How long a sandbox for which the plugin has called may wait for its first process.
const FIRST_VACANCY: Duration = Duration::from_secs(30);

/// How the agent knows that a sandbox exists.
#[derive(Clone, Copy, Debug)]
enum Presence {
    Process(Sandbox),
    /// The plugin has called. Any other sandbox of the pod is an earlier one.
    Announced {
        until: Duration,
    },
    Vacant {
        until: Duration,
    },
}

/// A sandbox with its descriptors, each of which keeps its namespace alive.
pub(super) struct Tracked {
    pub(super) pod: Pod,
    /// Tells the jobs of this sandbox from those of an earlier one.
    pub(super) serial: u64,
    /// `None`: only the proxy has told of it so far.
    pub(super) namespace: Option<Arc<File>>,
    pub(super) listeners: Option<Arc<Listeners>>,
    /// The plugin waits for this answer.
    pub(super) plugin: Option<oneshot::Sender<()>>,
    presence: Presence,
}

/// When the next search is due.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    searched_at: Duration,
    min_pause: Duration,
    hurries_until: Duration,
}

impl Schedule {
    /// Searches often for a while, because a pod is about to get a sandbox.
    pub(super) fn hurry(&mut self, now: Duration) {
        self.hurries_until = now + FAST_SEARCH_PERIOD;
    }

    pub(super) fn next_at(&self) -> Duration {
        let interval = if self.searched_at < self.hurries_until { FAST_SEARCH } else { SLOW_SEARCH };
        self.searched_at + interval.max(self.min_pause)
    }
}

/// Returns true if a pod needs rules, whether or not it has had any.
pub(super) fn needs_rules(pod: &NodePod) -> bool {
    matches!(pod.mode, Mode::Ambient(_) | Mode::Outside { has_gate: true })
}

impl Service {
    /// Returns the UIDs of the pods for which the agent has work.
    pub(super) fn relevant(&self) -> BTreeSet<String> {
        let listed = self.listed.values().filter(|pod| needs_rules(pod)).map(|pod| &pod.uid);
        let is_active = |tracked: &Tracked| tracked.pod.is_busy() || tracked.pod.instances().next().is_some();
        let active = self.sandboxes.iter().filter(|(_, tracked)| is_active(tracked)).map(|(uid, _)| uid);
        listed.chain(&self.marked).chain(active).cloned().collect()
    }

    pub(super) async fn search(&mut self) {
        let began = self.now();
        match self.markers.list() {
            Ok(marked) => self.marked = marked,
            // The next marker that is written makes the directory again, or reports the failure.
            Err(error) => tracing::debug!(%error, "cannot list the markers of pods"),
        }
        let mut wanted = self.relevant();
        self.sandboxes.retain(|uid, _| wanted.contains(uid));
        for (uid, tracked) in &mut self.sandboxes {
            let Presence::Process(process) = tracked.presence else { continue };
            if self.procfs.exists(process) {
                wanted.remove(uid);
            } else {
                tracked.presence = Presence::Vacant { until: began + VACANCY };
                self.search.hurry(began);
            }
        }
        if wanted.is_empty() {
            self.search.hurries_until = began;
        } else {
            self.find(wanted).await;
        }
        self.search.searched_at = self.now();
        self.search.min_pause = (self.search.searched_at - began) * SEARCH_PAUSE_FACTOR;
    }

    async fn find(&mut self, wanted: BTreeSet<String>) {
        let procfs = self.procfs.clone();
        let uids = wanted.clone();
        // The task fails only if the process ends.
        let Ok(found) = tokio::task::spawn_blocking(move || procfs.find(&uids)).await else { return };
        for (uid, process) in &found {
            self.track_process(uid, *process);
        }
        let now = self.now();
        self.keep_vacant(&wanted, now).await;
        let role = self.update_role();
        for uid in &wanted {
            match self.sandboxes.get(uid).map(|tracked| tracked.presence) {
                Some(Presence::Announced { until } | Presence::Vacant { until }) if until <= now => self.end(uid),
                None if role.is_working
                    && role.is_leader
                    && !self.listed.contains_key(uid)
                    && !found.contains_key(uid) =>
                {
                    if let Err(error) = self.markers.remove(uid) {
                        tracing::warn!(%error, "the marker of a deleted pod stays");
                    }
                }
                _ => {}
            }
        }
    }

    /// Keeps the sandboxes that have no process but still exist. With CRI-O that is so while an image is pulled or a
    /// container backs off, and the gate does not run again before the next container.
    async fn keep_vacant(&mut self, wanted: &BTreeSet<String>, now: Duration) {
        let in_doubt = BTreeMap::from_iter(wanted.iter().filter_map(|uid| Some((self.vacant_sandbox(uid, now)?, uid))));
        if in_doubt.is_empty() {
            return;
        }
        let procfs = self.procfs.clone();
        let inodes = BTreeSet::from_iter(in_doubt.keys().copied());
        // The task fails only if the process ends.
        let Ok(mounted) = tokio::task::spawn_blocking(move || procfs.open_mounted(&inodes)).await else { return };
        for (inode, namespace) in mounted {
            if let Some(uid) = in_doubt.get(&inode) {
                self.track_namespace(uid, inode, namespace, Presence::Vacant { until: now + VACANCY });
            }
        }
    }

    /// Returns the inode of a pod's sandbox if it has no process, and it is time to look whether it exists.
    fn vacant_sandbox(&self, uid: &str, now: Duration) -> Option<u64> {
        let listed = self.listed.get(uid);
        let Some(tracked) = self.sandboxes.get(uid) else {
            // An upgrade waits until this generation has taken over all that its predecessors serve.
            listed?.ambient()?;
            return self.generations.peers.iter().find_map(|peer| Some(peer.holdings.get(uid)?.sandbox));
        };
        let (Presence::Announced { until } | Presence::Vacant { until }) = tracked.presence else { return None };
        let is_deleted = self.has_feed && listed.is_none();
        (!is_deleted && (until <= now || tracked.namespace.is_none())).then(|| tracked.pod.sandbox())
    }

    fn track_process(&mut self, uid: &str, process: Sandbox) {
        let Some(namespace) = self.procfs.open_namespace(uid, process) else { return };
        let is_earlier = |tracked: &Tracked| {
            matches!(tracked.presence, Presence::Announced { .. }) && tracked.pod.sandbox() != process.inode()
        };
        if self.sandboxes.get(uid).is_some_and(is_earlier) {
            return;
        }
        self.track_namespace(uid, process.inode(), namespace, Presence::Process(process));
    }

    fn track_namespace(&mut self, uid: &str, inode: u64, namespace: File, presence: Presence) {
        let supply = self.supply.clone();
        // A hold outlives a reboot, and a marker does not. The callers of such a pod use mTLS already.
        let has_rebooted = self.holds.take_inherited(uid) && !self.marked.contains(uid);
        let tracked = self.track(uid, inode, if has_rebooted { Origin::Remade } else { Origin::Unknown });
        tracked.presence = presence;
        let namespace = tracked.namespace.get_or_insert(Arc::new(namespace));
        tracked.pod.instances().for_each(|id| supply.allow(id, namespace));
    }

    pub(super) fn track_for_plugin(&mut self, uid: &str, namespace: File, done: oneshot::Sender<()>) {
        // Most pods are outside the mesh, and must not wait. One that control has yet to send is found later.
        if !self.listed.get(uid).is_some_and(|pod| needs_rules(pod)) {
            // Without its feed the agent cannot tell, so a held pod stays held.
            if self.has_feed {
                let _ = done.send(());
            }
            return;
        }
        let inode = match namespace.metadata() {
            Ok(metadata) => metadata.ino(),
            Err(error) => {
                return tracing::warn!(uid, %error, "cannot read the namespace that the CNI plugin has passed");
            }
        };
        let now = self.now();
        self.search.hurry(now);
        let tracked = self.track(uid, inode, Origin::Plugin);
        tracked.presence = Presence::Announced { until: now + FIRST_VACANCY };
        tracked.namespace.get_or_insert(Arc::new(namespace));
        tracked.plugin = Some(done);
    }

    /// Returns the state of a sandbox. Any other sandbox of that pod has ended.
    pub(super) fn track(&mut self, uid: &str, inode: u64, origin: Origin) -> &mut Tracked {
        if self.sandboxes.get(uid).is_some_and(|tracked| tracked.pod.sandbox() != inode) {
            self.end(uid);
        }
        self.serial += 1;
        let serial = self.serial;
        let presence = Presence::Vacant { until: self.now() + VACANCY };
        self.sandboxes.entry(uid.to_owned()).or_insert_with(|| Tracked {
            pod: Pod::new(inode, origin),
            serial,
            namespace: None,
            listeners: None,
            plugin: None,
            presence,
        })
    }

    /// Closes everything of a sandbox that is gone.
    fn end(&mut self, uid: &str) {
        let Some(tracked) = self.sandboxes.remove(uid) else { return };
        tracked.pod.instances().for_each(|id| self.remove_instance(id));
        if let Err(error) = self.markers.end_sandbox(uid, tracked.pod.sandbox()) {
            tracing::warn!(%error, "the marker of a pod names a sandbox that has ended");
        }
    }
}
