//! Carries out what [`Pods`] decides: it follows the feed, searches the node's processes, and runs the checks.

use std::{sync::Arc, time::Duration};

use isthmus_core::model::{NodePod, Resource};
use isthmus_runtime::{
    feed::{CaptureEvent, Report, Reporter, Update, Updates, capture_event::Kind},
    readiness::Condition,
};
use parking_lot::Mutex;
use tokio::{task::JoinSet, time::Instant};

use crate::{
    metrics::Metrics,
    namespace::{Namespaces, Outcome},
    pods::{Check, Event, Pods},
    procfs::Procfs,
};

/// A search is followed by a pause this many times as long, so that it takes a tenth of a core even among many processes.
const SEARCH_PAUSE_FACTOR: u32 = 9;

/// A check with its result. `None`: the sandbox was gone.
type Checked = (Check, Option<Result<Outcome, String>>);

/// The parts of the agent's main task.
pub(crate) struct Service {
    /// The admin port and the plugin's socket read them too.
    pub(crate) pods: Arc<Mutex<Pods>>,
    pub(crate) procfs: Procfs,
    pub(crate) namespaces: Namespaces,
    pub(crate) metrics: Metrics,
    pub(crate) reporter: Reporter,
    /// Set once the list of pods is known.
    pub(crate) has_pods: Condition,
    pub(crate) started_at: Instant,
}

impl Service {
    /// Runs until the feed ends.
    pub(crate) async fn run(self, mut updates: Updates) {
        let mut checks = JoinSet::new();
        let mut searched_at = Instant::now();
        let mut min_pause = Duration::ZERO;
        loop {
            let search_at = searched_at + self.pods.lock().search_interval(self.now()).max(min_pause);
            tokio::select! {
                update = updates.next() => match update {
                    Some(update) => self.apply(update),
                    None => return,
                },
                Some(Ok(checked)) = checks.join_next() => self.record(checked),
                () = tokio::time::sleep_until(search_at) => {
                    let began = Instant::now();
                    self.search().await;
                    searched_at = Instant::now();
                    min_pause = (searched_at - began) * SEARCH_PAUSE_FACTOR;
                }
            }
            let mut pods = self.pods.lock();
            for check in pods.take_checks(self.now()) {
                checks.spawn(run_check(self.procfs.clone(), self.namespaces.clone(), check));
            }
            self.metrics.count_pods(&pods.rows());
        }
    }

    fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    fn apply(&self, update: Update) {
        let mut pods = self.pods.lock();
        for key in update.removals.iter().filter(|key| key.starts_with(NodePod::KEY_PREFIX)) {
            pods.remove(key.rsplit('/').next().unwrap_or(key));
        }
        for upsert in update.upserts {
            if let Resource::NodePod(pod) = upsert.resource {
                pods.insert(*pod, self.now());
            }
        }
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
        let NodePod { namespace, name, .. } = &*check.pod;
        match event {
            Event::Captured => {
                self.metrics.captures_by_scan.inc();
                tracing::info!(namespace, pod = name, "captured the traffic of a pod");
            }
            Event::Repaired => {
                self.metrics.repairs.inc();
                tracing::warn!(namespace, pod = name, "restored the rules of a pod, which were missing or changed");
                self.report(&check.pod, Kind::Repaired, String::new());
            }
            Event::Failed { cause, is_new } => {
                self.metrics.failures.inc();
                if is_new {
                    tracing::error!(namespace, pod = name, cause, "cannot capture the traffic of a pod");
                }
                // Each failure is reported, because a report is lost while control is away, and Events expire.
                self.report(&check.pod, Kind::Failed, cause);
            }
        }
    }

    fn report(&self, pod: &NodePod, kind: Kind, cause: String) {
        let event = CaptureEvent { pod_uid: pod.uid.clone(), kind: kind.into(), cause };
        self.reporter.report(Report { capture_events: vec![event], ..Report::default() });
    }
}

async fn run_check(procfs: Procfs, namespaces: Namespaces, check: Check) -> Checked {
    let Some(namespace) = procfs.open_namespace(&check.pod.uid, check.sandbox) else { return (check, None) };
    let result = namespaces.capture(namespace, check.pod.gate.clone()).await;
    (check, Some(result.map_err(|error| error.to_string())))
}
