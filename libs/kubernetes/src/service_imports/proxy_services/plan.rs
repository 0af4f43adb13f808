//! Decides which Services of the cluster proxy exist, within their limit. It does no I/O, and its work for a change is that
//! of the import which has changed.
//!
//! A whole import comes before any pod, and may take a pod's place. Otherwise a Service that exists stays, because clients
//! have its address.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use isthmus_config::compile::Imports;
use isthmus_mesh::{
    model::cluster_proxy::LISTENER_PORTS,
    name::{ClusterName, ServiceName},
    persistent_map::PersistentMap,
};
use tokio::time::Instant;

use super::{
    listener_ports::ListenerPorts,
    manifest::{self, Listed, Listeners, Ports, Target},
};
use crate::service_imports::{
    Settings,
    queue::{Priority, Queue},
};

/// How long a pod's Service outlasts the pod, so that the pod has the same address after a restart.
const LINGER: Duration = Duration::from_secs(600);

/// The first reason, for each import, why one of its Services is not as it should be.
pub(in crate::service_imports) type Problems = PersistentMap<ServiceName, Arc<String>>;

/// A request for one Service.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) target: Target,
    /// `None`: the Service is deleted.
    pub(super) listeners: Option<Listeners>,
}

/// The result of a [`Job`].
pub(super) enum Outcome {
    /// The Service has this `resourceVersion`.
    Written(String),
    Deleted,
    Failed(String),
}

/// Why a Service stays, the weakest reason first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    /// Its pod left at this time.
    Lingering(Instant),
    Pod,
    Import,
}

impl Claim {
    fn of_needed(target: &Target) -> Self {
        if target.pod.is_some() { Self::Pod } else { Self::Import }
    }
}

/// A Service that exists or is being created. It counts towards the limit until it is deleted.
#[derive(Default)]
struct Slot {
    /// `None`: it is to be deleted.
    claim: Option<Claim>,
    listeners: Listeners,
    /// Its `resourceVersion` after the last write, if that write is known to be the current content.
    version: Option<String>,
}

/// The Services that are needed, and those that exist.
pub(super) struct Plan {
    local_cluster: ClusterName,
    /// `None` if the proxy is off.
    max_services: Option<usize>,
    imports: Imports,
    needed: BTreeMap<Target, Ports>,
    slots: BTreeMap<Target, Slot>,
    /// The slots that have a claim, in the order in which they give way.
    claims: BTreeSet<(Claim, Target)>,
    /// Needed targets without a slot.
    waiting_imports: BTreeSet<Target>,
    waiting_pods: BTreeSet<Target>,
    listener_ports: ListenerPorts,
    problems: BTreeMap<Target, String>,
    problems_by_import: Problems,
    queue: Queue<Target>,
}

impl Plan {
    /// Call [`Self::follow`] and then [`Self::on_listed`] before the first job.
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            local_cluster: settings.local_cluster.clone(),
            max_services: settings.cluster_proxy.map(|proxy| proxy.max_services),
            imports: Imports::default(),
            needed: BTreeMap::new(),
            slots: BTreeMap::new(),
            claims: BTreeSet::new(),
            waiting_imports: BTreeSet::new(),
            waiting_pods: BTreeSet::new(),
            listener_ports: ListenerPorts::default(),
            problems: BTreeMap::new(),
            problems_by_import: Problems::default(),
            queue: Queue::new(),
        }
    }

    /// Takes over a new version of the imports.
    pub(super) fn follow(&mut self, imports: Imports, now: Instant) {
        if self.max_services.is_none() {
            return;
        }
        let previous = std::mem::replace(&mut self.imports, imports.clone());
        for (name, import) in imports.slot_changes_since(&previous, Arc::ptr_eq) {
            let needed = import.map(|import| manifest::needed(name, &import.to_value(), &self.local_cluster));
            let needed = needed.unwrap_or_default();
            let known = of_import(&self.needed, name).map(|(target, _)| target);
            let known = known.chain(of_import(&self.slots, name).map(|(target, _)| target));
            let unneeded: BTreeSet<_> = known.filter(|target| !needed.contains_key(target)).cloned().collect();
            unneeded.iter().for_each(|target| self.release(target, now));
            needed.into_iter().for_each(|(target, ports)| self.require(target, ports));
        }
    }

    /// Takes the Services that exist, the oldest first. It also ends the lingering of pods that did not come back.
    pub(super) fn on_listed(&mut self, listed: Vec<Listed>, now: Instant) {
        let mut in_use: BTreeSet<_> = self.slots.values().flat_map(|slot| slot.listeners.values().copied()).collect();
        let mut versions = BTreeMap::new();
        for Listed { target, mut listeners, version } in listed {
            let count = listeners.len();
            // Two leaders may have given one number to two Services. The older Service keeps it.
            listeners.retain(|_, number| LISTENER_PORTS.contains(number) && in_use.insert(*number));
            let Some(target) = target else { continue };
            if !self.slots.contains_key(&target) {
                let is_intact = listeners.len() == count;
                self.adopt(&target, listeners, is_intact, now);
            }
            versions.insert(target, version);
        }
        self.listener_ports.on_listed(in_use);
        for (claim, target) in self.claims.clone() {
            let listed = versions.get(&target);
            let written = self.slots.get(&target).and_then(|slot| slot.version.as_ref());
            match claim {
                Claim::Lingering(since) if now >= since + LINGER => self.set_claim(&target, None),
                Claim::Lingering(_) => {}
                _ if listed.is_none() || listed != written => self.queue.add(&target, Priority::Check),
                _ => {}
            }
        }
    }

    /// Returns true if [`Self::on_listed`] has work although no Service has changed: a Service lingers, or the number of a
    /// listener waits to become free.
    pub(super) fn has_something_to_expire(&self) -> bool {
        matches!(self.claims.first(), Some((Claim::Lingering(_), _))) || self.listener_ports.has_unused()
    }

    /// Returns the next request. The caller must [`Self::finish`] it.
    pub(super) fn next_job(&mut self, now: Instant) -> Option<Job> {
        self.apply_limit();
        loop {
            let target = self.queue.pop(now)?;
            let ports = self.needed.get(&target);
            match self.slots.get_mut(&target).map(|slot| (slot, ports)) {
                Some((Slot { claim: None, .. }, _)) => return Some(Job { target, listeners: None }),
                Some((slot, Some(ports))) => {
                    slot.version = None;
                    match self.listener_ports.assign(&target, ports, &mut slot.listeners) {
                        Ok(()) => return Some(Job { target, listeners: Some(slot.listeners.clone()) }),
                        Err(reason) => self.finish(&target, Outcome::Failed(reason), now),
                    }
                }
                // A lingering Service stays as it is.
                Some((_, None)) | None => self.queue.finish(&target),
            }
        }
    }

    pub(super) fn finish(&mut self, target: &Target, outcome: Outcome, now: Instant) {
        match outcome {
            Outcome::Failed(reason) => {
                self.set_problem(target, self.needed.contains_key(target).then_some(reason));
                return self.queue.fail(target, now);
            }
            Outcome::Written(version) => {
                self.set_problem(target, None);
                // A Service that is to be deleted may be gone when it is needed again.
                if let Some(slot) = self.slots.get_mut(target).filter(|slot| slot.claim.is_some()) {
                    slot.version = Some(version);
                }
            }
            // If it was needed again during the request, it keeps its slot, and is due already.
            Outcome::Deleted if self.slots.get(target).is_some_and(|slot| slot.claim.is_some()) => {}
            Outcome::Deleted => {
                self.slots.remove(target);
                if self.needed.contains_key(target) {
                    self.wait(target);
                }
            }
        }
        self.queue.finish(target);
    }

    pub(super) fn next_retry(&self) -> Option<Instant> {
        self.queue.next_retry()
    }

    pub(super) fn problems(&self) -> &Problems {
        &self.problems_by_import
    }

    fn require(&mut self, target: Target, ports: Ports) {
        if self.needed.insert(target.clone(), Arc::clone(&ports)).as_ref() == Some(&ports) {
            return;
        }
        let Some(slot) = self.slots.get(&target) else { return self.wait(&target) };
        if slot.version.is_none() || !slot.listeners.keys().eq(ports.iter()) {
            self.queue.add(&target, Priority::Change);
        }
        self.set_claim(&target, Some(Claim::of_needed(&target)));
    }

    fn release(&mut self, target: &Target, now: Instant) {
        self.needed.remove(target);
        self.stop_waiting(target);
        match self.slots.get(target).and_then(|slot| slot.claim) {
            None => {}
            Some(_) if !self.may_linger(target) => self.set_claim(target, None),
            Some(Claim::Lingering(_)) => {}
            Some(_) => self.set_claim(target, Some(Claim::Lingering(now))),
        }
    }

    /// Takes over a Service of an earlier leader. When its pod has left is unknown, so its lingering begins now.
    fn adopt(&mut self, target: &Target, listeners: Listeners, is_intact: bool, now: Instant) {
        self.stop_waiting(target);
        self.slots.insert(target.clone(), Slot { listeners, ..Slot::default() });
        let claim = match self.needed.contains_key(target) {
            true => Some(Claim::of_needed(target)),
            false => (is_intact && self.may_linger(target)).then_some(Claim::Lingering(now)),
        };
        self.set_claim(target, claim);
    }

    fn may_linger(&self, target: &Target) -> bool {
        target.pod.is_some() && self.imports.get(&target.import).is_some_and(|import| import.properties.headless)
    }

    /// Deletes the Services that have to give way, and gives free slots to those that wait.
    fn apply_limit(&mut self) {
        let max = self.max_services.unwrap_or(0);
        while let Some((claim, target)) = self.claims.first().cloned() {
            let stronger = if claim == Claim::Import { 0 } else { self.waiting_imports.len() };
            if self.claims.len() + stronger <= max {
                break;
            }
            self.set_claim(&target, None);
        }
        while self.slots.len() < max {
            let Some(target) = self.waiting_imports.first().or(self.waiting_pods.first()).cloned() else { break };
            self.stop_waiting(&target);
            self.slots.insert(target.clone(), Slot::default());
            self.set_claim(&target, Some(Claim::of_needed(&target)));
            self.queue.add(&target, Priority::Change);
        }
    }

    fn set_claim(&mut self, target: &Target, claim: Option<Claim>) {
        let Some(slot) = self.slots.get_mut(target) else { return };
        if let Some(previous) = std::mem::replace(&mut slot.claim, claim) {
            self.claims.remove(&(previous, target.clone()));
        }
        if let Some(claim) = claim {
            self.claims.insert((claim, target.clone()));
        } else {
            slot.version = None;
            self.queue.add(target, Priority::Change);
        }
    }

    fn wait(&mut self, target: &Target) {
        let waiting = if target.pod.is_some() { &mut self.waiting_pods } else { &mut self.waiting_imports };
        waiting.insert(target.clone());
        let max = self.max_services.unwrap_or(0);
        let reason = format!(
            "{target} has no address, because the cluster proxy has its {max} Services; raise the value \
             clusterProxy.maxServices"
        );
        self.set_problem(target, Some(reason));
    }

    fn stop_waiting(&mut self, target: &Target) {
        self.waiting_imports.remove(target);
        self.waiting_pods.remove(target);
        self.set_problem(target, None);
    }

    fn set_problem(&mut self, target: &Target, problem: Option<String>) {
        match problem {
            Some(problem) => self.problems.insert(target.clone(), problem),
            None => self.problems.remove(target),
        };
        let first = of_import(&self.problems, &target.import).next().map(|(_, problem)| problem.clone());
        self.problems_by_import.set(target.import.clone(), first);
    }
}

fn of_import<'a, V>(
    map: &'a BTreeMap<Target, V>,
    import: &'a ServiceName,
) -> impl Iterator<Item = (&'a Target, &'a V)> {
    map.range(Target::whole(import)..).take_while(move |(target, _)| target.import == *import)
}

#[cfg(test)]
mod tests;
