//! Carries out what [`Pods`] decides: it follows the feed, searches the node's processes, and runs the checks. It passes
//! the pods without a sidecar on to [`crate::ambient`].

use std::{sync::Arc, time::Duration};

use isthmus_mesh::model::{NodePod, Resource, node_pod::Mode};
use isthmus_runtime::{
    feed::{Update, Updates},
    readiness::Condition,
};
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::Instant,
};

use crate::{
    ambient::{input::Input, status::Status},
    announcer::Announcer,
    namespace::{Namespaces, Outcome},
    pods::{Check, Pods, SEARCH_PAUSE_FACTOR},
    procfs::Procfs,
};

/// A check with its result. `None`: the sandbox was gone.
type Checked = (Check, Option<Result<Outcome, String>>);

/// The parts of the agent's main task.
pub(crate) struct Service {
    /// The admin port and the plugin's socket read them too.
    pub(crate) pods: Arc<Mutex<Pods>>,
    pub(crate) procfs: Procfs,
    pub(crate) namespaces: Namespaces,
    pub(crate) announcer: Announcer,
    pub(crate) ambient: mpsc::Sender<Input>,
    pub(crate) status: watch::Receiver<Status>,
    /// Set once the list of pods is known.
    pub(crate) has_pods: Condition,
    pub(crate) started_at: Instant,
}

impl Service {
    /// Runs until the feed ends.
    pub(crate) async fn run(self, mut updates: Updates) {
        let mut checks = JoinSet::new();
        let mut status = self.status.clone();
        let mut searched_at = Instant::now();
        let mut min_pause = Duration::ZERO;
        loop {
            let search_at = searched_at + self.pods.lock().search_interval(self.now()).max(min_pause);
            let was_leader = self.status.borrow().is_leader;
            tokio::select! {
                update = updates.next() => match update {
                    Some(update) => self.apply(update).await,
                    None => return,
                },
                Some(Ok(checked)) = checks.join_next() => self.record(checked),
                Ok(()) = status.changed(), if !was_leader => {}
                () = tokio::time::sleep_until(search_at) => {
                    let began = Instant::now();
                    self.search().await;
                    searched_at = Instant::now();
                    min_pause = (searched_at - began) * SEARCH_PAUSE_FACTOR;
                }
            }
            // Two releases may differ in their rules, and each would take those of the other for damage.
            if !self.status.borrow().is_leader {
                continue;
            }
            for check in self.pods.lock().take_checks(self.now()) {
                checks.spawn(run_check(self.procfs.clone(), self.namespaces.clone(), check));
            }
        }
    }

    fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    async fn apply(&self, update: Update) {
        let keys = update.removals.iter().filter(|key| key.starts_with(NodePod::KEY_PREFIX));
        let removals: Vec<_> = keys.map(|key| key.rsplit('/').next().unwrap_or(key).to_owned()).collect();
        for uid in &removals {
            self.pods.lock().remove(uid);
        }
        let mut upserts: Vec<NodePod> = vec![];
        for upsert in update.upserts {
            match upsert.resource {
                Resource::NodePod(pod) if pod.mode == Mode::Sidecar => self.pods.lock().insert(*pod, self.now()),
                Resource::NodePod(pod) => upserts.push(*pod),
                _ => {}
            }
        }
        // That service is gone only while the agent ends.
        let _ = self.ambient.send(Input::Feed { upserts, removals, is_complete: update.complete }).await;
        if update.complete {
            self.has_pods.set_ready();
        }
        update.ack.accept();
    }

    async fn search(&self) {
        let wanted = {
            let mut pods = self.pods.lock();
            pods.retain_sandboxes(|sandbox| self.procfs.exists(sandbox), self.now());
            pods.wanted()
        };
        if wanted.is_empty() {
            return;
        }
        let procfs = self.procfs.clone();
        // The task fails only if the process ends.
        let Ok(found) = tokio::task::spawn_blocking(move || procfs.find(&wanted)).await else { return };
        let mut pods = self.pods.lock();
        for (uid, sandbox) in found {
            pods.found(&uid, sandbox, self.now());
        }
    }

    fn record(&self, (check, result): Checked) {
        let Some(result) = result else { return self.pods.lock().lost(&check, self.now()) };
        let Some(event) = self.pods.lock().checked(&check, result, self.now()) else { return };
        self.announcer.announce(&check.pod, event);
    }
}

async fn run_check(procfs: Procfs, namespaces: Namespaces, check: Check) -> Checked {
    let Some(namespace) = procfs.open_namespace(&check.pod.uid, check.sandbox) else { return (check, None) };
    let result = namespaces.capture(namespace, check.pod.gate.clone()).await;
    (check, Some(result.map_err(|error| error.to_string())))
}
