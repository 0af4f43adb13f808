//! The rollouts of all services: applies [`isthmus_mesh::rollout`] to what was compiled, and keeps the answers for the
//! controllers and the statuses for the other clusters. It has no I/O, and takes the time as an argument.
//!
//! Every replica decides by itself, so that each can answer. The active replica sends its trackers to the others, so all
//! count a soak time from the same moment and know the same skips.

pub mod server;
mod skips;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_config::compile::{self, Contents, ServiceRollout};
use isthmus_mesh::{
    name::{ClusterName, ServiceName},
    persistent_map::PersistentMap,
    rollout::{Cause, ClusterReport, Inputs, Peer, ServiceReport, Status, Tracker, Verdict},
    statement::{Content, export_key},
};

/// The trackers of the services with a local Canary or Rollout. It is stored, and sent to the other replicas.
pub type SavedRollouts = BTreeMap<ServiceName, Tracker>;

/// The rollouts as they were last decided.
pub type Answers = PersistentMap<ServiceName, Arc<Answer>>;

/// What the local cluster says about the rollout of one service.
#[derive(Debug)]
pub struct Answer {
    /// What it was decided from.
    source: Arc<ServiceRollout>,
    /// For the other clusters. `None`: the service has no local Canary or Rollout.
    status: Option<Status>,
    /// For the controller.
    verdict: Verdict,
    /// For people.
    report: Arc<ServiceReport>,
    /// True if time alone will change it.
    is_soaking: bool,
}

/// What the decisions on all services depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Clusters {
    /// The other clusters whose statements are current.
    pub reachable: BTreeSet<ClusterName>,
    /// The clusters whose skips count here.
    pub operators: Vec<ClusterName>,
}

/// The rollouts of one replica of control.
#[derive(Debug)]
pub struct Rollouts {
    cluster: ClusterName,
    trackers: Arc<SavedRollouts>,
    answers: Answers,
    /// What the answers were decided with. `None`: all of them are outdated.
    clusters: Option<Clusters>,
    is_unsaved: bool,
}

impl Rollouts {
    /// Starts with the trackers of the previous run.
    #[must_use]
    pub fn from_saved(cluster: ClusterName, saved: SavedRollouts) -> Self {
        Self { cluster, trackers: Arc::new(saved), answers: Answers::default(), clusters: None, is_unsaved: false }
    }

    /// Returns the trackers.
    #[must_use]
    pub fn to_saved(&self) -> Arc<SavedRollouts> {
        Arc::clone(&self.trackers)
    }

    /// Returns the trackers if they have changed since the last call.
    pub fn take_changed(&mut self) -> Option<&SavedRollouts> {
        std::mem::take(&mut self.is_unsaved).then_some(&*self.trackers)
    }

    /// Takes over the trackers of another replica.
    pub fn adopt(&mut self, trackers: Arc<SavedRollouts>) {
        if trackers != self.trackers {
            self.trackers = trackers;
            self.clusters = None;
            self.is_unsaved = true;
        }
    }

    /// Adds what the trackers lack of the statuses that this cluster has published.
    pub fn restore(&mut self, published: &[Content]) {
        let mut trackers = SavedRollouts::clone(&self.trackers);
        for content in published {
            if let Content::Export(export) = content
                && let Some(status) = export.details.as_ref().and_then(|details| details.rollout.as_deref())
            {
                trackers.entry(export.service.clone()).or_default().restore(status);
            }
        }
        self.adopt(Arc::new(trackers));
    }

    /// Decides on the services whose inputs have changed, and on those that soak. Returns true if a status has changed.
    pub fn advance(&mut self, compiled: &compile::Rollouts, clusters: Clusters, unix_ms: u64) -> bool {
        let are_all_outdated = self.clusters.as_ref() != Some(&clusters);
        let mut has_changed = false;
        for (name, source) in compiled.iter() {
            let known = self.answers.get(name).cloned();
            let is_current = |known: &Arc<Answer>| Arc::ptr_eq(&known.source, source) && !known.is_soaking;
            if are_all_outdated || !known.as_ref().is_some_and(is_current) {
                let answer = self.decide(name, source, &clusters, unix_ms);
                has_changed |= known.as_ref().and_then(|known| known.status.as_ref()) != answer.status.as_ref();
                self.answers.insert(name.clone(), Arc::new(answer));
            }
        }
        let gone: Vec<_> = self.answers.keys().filter(|name| !compiled.contains_key(*name)).cloned().collect();
        for name in &gone {
            self.answers.remove(name);
        }
        let is_local = |name: &ServiceName| compiled.get(name).is_some_and(|source| source.observed.is_some());
        if !self.trackers.keys().all(is_local) {
            Arc::make_mut(&mut self.trackers).retain(|name, _| is_local(name));
            self.is_unsaved = true;
        }
        self.clusters = Some(clusters);
        has_changed || !gone.is_empty()
    }

    fn decide(
        &mut self,
        name: &ServiceName,
        source: &Arc<ServiceRollout>,
        clusters: &Clusters,
        unix_ms: u64,
    ) -> Answer {
        let mut peers = BTreeMap::new();
        for (cluster, status) in &source.peers {
            let is_reachable = clusters.reachable.contains(cluster);
            let is_operator = clusters.operators.contains(cluster);
            peers.insert(cluster.clone(), Peer { status: status.as_ref(), is_reachable, is_operator });
        }
        let Some(observed) = &source.observed else { return self.only_elsewhere(name, source, &peers) };
        let inputs = Inputs { cluster: &self.cluster, observed, plan: &source.plan, peers };
        let mut tracker = self.trackers.get(name).cloned().unwrap_or_default();
        let mut decision = tracker.advance(&inputs, unix_ms);
        let mut report = tracker.report(name.clone(), &inputs, &decision.status);
        // The waves are on the ServiceExport, so without it the gate would stand open by mistake.
        if !source.is_exported {
            let reason = format!("{name} has no ServiceExport in {}; create one with the waves", self.cluster);
            decision.verdict = Verdict { must_abort: decision.verdict.must_abort, ..Verdict::hold(reason) };
        }
        let own = report.clusters.iter_mut().filter(|row| row.cluster == self.cluster);
        own.for_each(|row| row.verdict = decision.verdict.clone());
        if self.trackers.get(name) != Some(&tracker) {
            Arc::make_mut(&mut self.trackers).insert(name.clone(), tracker);
            self.is_unsaved = true;
        }
        // The status lists no waits after a success, and the verdict may still have some.
        let hides_waits = decision.status.waits.is_empty() && !decision.verdict.may_start && source.is_exported;
        Answer {
            source: Arc::clone(source),
            is_soaking: hides_waits && decision.status.obstacle.is_none()
                || decision.status.waits.iter().any(|wait| wait.cause == Cause::Soaking),
            status: Some(decision.status),
            verdict: decision.verdict,
            report: Arc::new(report),
        }
    }

    /// Returns the answer for a service that has a rollout only in other clusters.
    fn only_elsewhere(
        &self,
        name: &ServiceName,
        source: &Arc<ServiceRollout>,
        peers: &BTreeMap<ClusterName, Peer<'_>>,
    ) -> Answer {
        let remote = peers.iter().map(|(cluster, peer)| ClusterReport {
            reachable: peer.is_reachable,
            ..ClusterReport::new(cluster, peer.status)
        });
        let local = source.is_exported.then(|| ClusterReport::new(&self.cluster, None));
        Answer {
            source: Arc::clone(source),
            status: None,
            verdict: no_rollout(name),
            report: Arc::new(ServiceReport::new(name.clone(), remote.chain(local).collect())),
            is_soaking: false,
        }
    }

    /// Returns the answers. `None` until the first decision.
    #[must_use]
    pub fn answers(&self) -> Option<&Answers> {
        self.clusters.as_ref().map(|_| &self.answers)
    }

    /// Returns the rollouts of all services in all clusters.
    #[must_use]
    pub fn reports(&self) -> Vec<Arc<ServiceReport>> {
        self.answers.values().map(|answer| Arc::clone(&answer.report)).collect()
    }

    /// Puts the statuses into the exports among the statements of the local cluster.
    pub fn add_statuses(&self, contents: &mut Contents) {
        for (name, answer) in self.answers.iter() {
            let key = export_key(name);
            let Some(status) = &answer.status else { continue };
            let Some(Content::Export(export)) = contents.get(&key).map(AsRef::as_ref) else { continue };
            let mut export = export.clone();
            export.details.iter_mut().for_each(|details| details.rollout = Some(Box::new(status.clone())));
            contents.insert(key, Arc::new(Content::Export(export)));
        }
    }
}

fn no_rollout(service: &ServiceName) -> Verdict {
    Verdict::hold(format!(
        "no Canary or Rollout of this cluster belongs to a Service {service}; name the exported Service in the URL"
    ))
}
