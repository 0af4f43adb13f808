//! Carries out what the state machines of the pods decide. One task owns all state, and takes its inputs from one queue.

mod proxy;
mod publish;
mod release;
mod sandboxes;
mod start;
mod steps;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use isthmus_mesh::model::NodePod;
use isthmus_runtime::{drain::Drain, readiness::Condition};
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::Instant,
};

pub(crate) use self::start::Parts;
use self::{sandboxes::Tracked, steps::Finished};
use super::{
    generations::{Generations, Role},
    handover::Directory,
    holds::Holds,
    input::{Input, Outgoing},
    marker::Markers,
    probes::Probes,
    status::Status,
    supply::Supply,
};
use crate::{announcer::Announcer, namespace::Namespaces, pods::Pods, procfs::Procfs};

/// The longest time between two steps, and so the precision of the pods' timers.
const TICK: Duration = Duration::from_millis(250);
/// How long a terminating generation waits for a proxy that has gone. The kubelet does not restart it, but a successor can
/// still borrow the listeners with the connections that wait in them.
const PROXY_PATIENCE: Duration = Duration::from_secs(5);
/// The time that the last messages to the proxy, and the answer to `POST /retire`, get to leave.
const LINGER: Duration = Duration::from_millis(200);

/// The state of the connection to the proxy.
enum Proxy {
    /// Ambient mode is off.
    Unconfigured,
    /// It has not connected yet, so it may have instances that the agent does not know.
    Awaited,
    Connected(mpsc::UnboundedSender<Outgoing>),
    Lost,
}

/// The task.
pub(crate) struct Service {
    /// The pods without a sidecar, by UID.
    listed: BTreeMap<String, Arc<NodePod>>,
    /// The UIDs of the pods that had a marker at the last search.
    marked: BTreeSet<String>,
    sandboxes: BTreeMap<String, Tracked>,
    /// The number of sandboxes so far.
    serial: u64,
    has_feed: bool,
    has_peers: bool,
    proxy: Proxy,
    generations: Generations,
    probes: Probes,
    jobs: JoinSet<Finished>,
    search: sandboxes::Schedule,
    /// Since when this generation is terminating without a proxy.
    alone_since: Option<Duration>,
    /// When the agent learnt that it was removed.
    removed_at: Option<Duration>,
    started_at: Instant,
    kubelet_user: u32,
    procfs: Procfs,
    namespaces: Namespaces,
    markers: Markers,
    holds: Holds,
    directory: Directory,
    supply: Supply,
    announcer: Announcer,
    sidecars: Arc<Mutex<Pods>>,
    status: watch::Sender<Status>,
    proxy_is_connected: Condition,
    handover_is_done: Condition,
}

impl Service {
    /// Runs until the drain has begun and the proxy has no instance left.
    pub(crate) async fn run(mut self, mut inputs: mpsc::Receiver<Input>, drain: Drain) {
        while !self.has_ended() {
            let search_at = self.started_at + self.search.next_at();
            let is_terminating = self.generations.own.generation.is_terminating;
            tokio::select! {
                Some(input) = inputs.recv() => self.handle(input).await,
                Some(Ok(finished)) = self.jobs.join_next() => self.record(finished),
                () = tokio::time::sleep_until(search_at) => self.search().await,
                () = tokio::time::sleep(TICK) => {}
                () = drain.draining(), if !is_terminating => self.generations.own.generation.is_terminating = true,
            }
            // Whatever has happened meanwhile shares one step, so a burst does not cost a step for each pod.
            while let Some(Ok(finished)) = self.jobs.try_join_next() {
                self.record(finished);
            }
            for _ in 0..inputs.len() {
                if let Ok(input) = inputs.try_recv() {
                    self.handle(input).await;
                }
            }
            self.step();
            self.finish_release();
            self.publish();
        }
        if !matches!(self.proxy, Proxy::Unconfigured) {
            tokio::time::sleep(LINGER).await;
        }
    }

    fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    async fn handle(&mut self, input: Input) {
        match input {
            Input::Removed => self.begin_release(),
            // Control may outlast the agent's objects, and still list the pods as ambient.
            Input::Feed { .. } if self.removed_at.is_some() => {}
            Input::Feed { upserts, removals, is_complete } => {
                self.apply_feed(upserts, &removals);
                self.has_feed |= is_complete;
            }
            Input::Plugin { uid, namespace, done } => self.track_for_plugin(&uid, namespace, done),
            Input::Proxy(event) => self.handle_proxy(event).await,
            Input::Peers(peers) => {
                self.generations.peers = peers;
                self.has_peers = true;
            }
            Input::Lend { uid, sandbox, reply } => {
                let tracked = self.sandboxes.get(&uid).filter(|tracked| tracked.pod.sandbox() == sandbox);
                if let Some(listeners) = tracked.and_then(|tracked| tracked.listeners.clone()) {
                    let _ = reply.send(listeners);
                }
            }
            Input::Retire(reply) => drop(reply.send(self.retire())),
        }
    }

    fn apply_feed(&mut self, upserts: Vec<NodePod>, removals: &[String]) {
        for uid in removals {
            self.listed.remove(uid);
        }
        for pod in upserts {
            if self.listed.get(&pod.uid).is_some_and(|known| **known == pod) {
                continue;
            }
            if sandboxes::needs_rules(&pod) && !self.sandboxes.contains_key(&pod.uid) {
                self.search.hurry(self.now());
            }
            self.listed.insert(pod.uid.clone(), Arc::new(pod));
        }
    }

    /// Works out what this generation may do now.
    fn update_role(&mut self) -> Role {
        let has_proxy = matches!(self.proxy, Proxy::Connected(_));
        let is_working = self.has_feed && self.has_peers && (has_proxy || matches!(self.proxy, Proxy::Unconfigured));
        self.generations.own.generation.is_working = is_working;
        Role {
            is_working,
            has_proxy,
            is_leader: self.has_peers && self.generations.is_leader(),
            is_terminating: self.generations.own.generation.is_terminating,
        }
    }

    fn has_ended(&mut self) -> bool {
        if !self.generations.own.generation.is_terminating {
            return false;
        }
        let has_instances = self.sandboxes.values().any(|tracked| tracked.pod.instances().next().is_some());
        // A job may be deleting the last rules.
        let is_busy = self.probes.is_busy() || self.sandboxes.values().any(|tracked| tracked.pod.is_busy());
        match self.proxy {
            Proxy::Unconfigured => true,
            Proxy::Connected(_) => {
                self.alone_since = None;
                !has_instances && !is_busy
            }
            Proxy::Lost if !has_instances => !is_busy,
            Proxy::Awaited | Proxy::Lost => {
                let now = self.now();
                now >= *self.alone_since.get_or_insert(now) + PROXY_PATIENCE
            }
        }
    }
}
