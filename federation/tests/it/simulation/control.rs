//! The control of a simulated cluster: it publishes statements through its member, repeats them after the member
//! restarted, and watches the member.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use isthmus_federation::{store::StatementStore, watcher::internal::stream};
use isthmus_types::statement::{Content, Version};
use isthmus_wire::federation::{SignedStatement, Snapshot, WatchEvent, watch_event::Event};
use tokio::sync::mpsc;

use crate::simulation::{
    bug::Bug,
    checker::TraceEvent,
    fixtures::{self, MESH},
    member::Member,
    mesh::SimulatedMesh,
    network::Endpoint,
    types::{now, sleep_ms, spawn, timeout},
};

/// The statements of a cluster by key, including deletions.
#[derive(Default)]
pub struct ControlState {
    version: Version,
    contents: BTreeMap<String, (Content, SignedStatement)>,
    sequence: u64,
    /// The run of the member that has all statements.
    published_to: Option<Arc<Member>>,
}

impl ControlState {
    /// Returns the statements in force.
    pub fn active_statements(&self) -> impl Iterator<Item = &SignedStatement> {
        self.contents.values().filter(|(content, _)| is_active(content)).map(|(_, statement)| statement)
    }

    /// Returns true if this run of the member has been given all statements and deletions.
    pub fn has_published_to(&self, member: &Arc<Member>) -> bool {
        self.published_to.as_ref().is_some_and(|earlier| Arc::ptr_eq(earlier, member))
    }

    fn publish(&mut self, member: &Member, content: Content) {
        self.version.number += 1;
        let statement = fixtures::statement(member.cluster(), &content, self.version, &member.key);
        member.context.checker.record(&TraceEvent::StatementSigned(&statement));
        member.publish(&statement);
        self.contents.insert(content.key(), (content, statement));
    }

    /// Starts an epoch as a restarted control does: it publishes the list of keys, then all statements again.
    fn start_epoch(&mut self, member: &Member) {
        let known = member.store.highest_version(member.cluster()).epoch;
        self.version = Version { epoch: known.max(self.version.epoch) + 1, number: 0 };
        let old = std::mem::take(&mut self.contents);
        let keys = active_keys(&old);
        self.publish(member, Content::Epoch { keys: keys.clone() });
        for (key, (content, _)) in old {
            if keys.contains(&key) {
                self.publish(member, content);
            }
        }
    }
}

fn is_active(content: &Content) -> bool {
    !matches!(content, Content::Deleted { .. } | Content::Epoch { .. })
}

fn active_keys(contents: &BTreeMap<String, (Content, SignedStatement)>) -> Vec<String> {
    contents.iter().filter(|(_, (content, _))| is_active(content)).map(|(key, _)| key.clone()).collect()
}

/// Publishes a statement at random intervals. With `has_endpoints`, most statements are summaries.
pub async fn publish_statements(mesh: Arc<SimulatedMesh>, at: usize, has_endpoints: bool) {
    while mesh.is_running() {
        sleep_ms(if mesh.is_healed() { 100 } else { 100 + mesh.random_below(700) }).await;
        let Some(member) = mesh.member(at) else { continue };
        let mut control = mesh.clusters[at].control.lock();
        if control.version.epoch == 0 || !mesh.is_healed() && mesh.random_below(12) == 0 {
            control.start_epoch(&member);
        }
        if !control.has_published_to(&member) {
            control.contents.values().for_each(|(_, statement)| member.publish(statement));
            control.published_to = Some(Arc::clone(&member));
        }
        if !mesh.is_healed() || control.contents.len() < 2 {
            control.sequence += 1;
            let content = if has_endpoints && mesh.random_below(4) > 0 {
                fixtures::random_endpoints(&mut mesh.rng.lock())
            } else {
                fixtures::random_content(&mut mesh.rng.lock(), control.sequence)
            };
            control.publish(&member, content);
        }
    }
}

/// The members and statements that a watcher has received.
pub struct WatcherState {
    store: StatementStore,
    /// The last revision that it received.
    pub revision: u64,
    history: String,
}

impl WatcherState {
    /// Creates a watcher that has received nothing.
    pub fn new() -> Self {
        Self { store: StatementStore::default(), revision: 0, history: String::new() }
    }

    fn apply(&mut self, event: WatchEvent) {
        self.revision = event.revision;
        self.history = event.history;
        match event.event {
            Some(Event::Snapshot(snapshot)) => {
                self.store = StatementStore::default();
                snapshot.members.into_iter().for_each(|record| self.store.update_member(MESH, record));
                for statement in &snapshot.statements {
                    self.store.ingest(statement);
                }
            }
            Some(Event::Member(record)) => self.store.update_member(MESH, record),
            Some(Event::Statement(statement)) => {
                self.store.ingest(&statement);
            }
            _ => {}
        }
    }

    /// Returns everything that the watcher has.
    pub fn snapshot(&self) -> Snapshot {
        snapshot(&self.store)
    }
}

/// Returns the content of a statement store.
pub fn snapshot(store: &StatementStore) -> Snapshot {
    match store.watch(0, "").0.pop().and_then(|event| event.event) {
        Some(Event::Snapshot(snapshot)) => snapshot,
        other => panic!("a new watcher must get a snapshot, not {other:?}"),
    }
}

/// Watches the member of a cluster. The connection breaks at random, and the watcher is slow at times.
pub async fn watch(mesh: Arc<SimulatedMesh>, at: usize, watcher: Arc<parking_lot::Mutex<WatcherState>>) {
    while mesh.is_running() {
        sleep_ms(20 + mesh.random_below(100)).await;
        let Some(member) = mesh.member(at) else { continue };
        let (sender, mut events) = mpsc::channel(4);
        let (revision, history) = {
            let watcher = watcher.lock();
            (watcher.revision, watcher.history.clone())
        };
        let watched = Arc::clone(&member);
        spawn(async move { stream(&watched.store, revision, history, None, sender).await });
        let deadline = now() + Duration::from_millis(300 + mesh.random_below(3000));
        while let Some(Some(event)) = timeout(deadline.saturating_sub(now()), events.recv()).await {
            if !member.is_up() {
                break;
            }
            if member.context.bug == Some(Bug::EventDropped) && mesh.random_below(10) == 0 {
                continue;
            }
            mesh.checker.record(&TraceEvent::Watched { cluster: member.cluster(), event: &event });
            let revision = event.revision + 1;
            let history = event.history.clone();
            watcher.lock().apply(event);
            if let Some(stale) = member.stale_statements.lock().pop() {
                let event = WatchEvent { revision, history, event: Some(Event::Statement(stale)) };
                mesh.checker.record(&TraceEvent::Watched { cluster: member.cluster(), event: &event });
            }
            if mesh.random_below(10) == 0 {
                sleep_ms(mesh.random_below(200)).await;
            }
        }
    }
}
