//! The recent events of the store, from which a watcher resumes, and the snapshot for a watcher that cannot.

use std::{
    collections::{BTreeMap, VecDeque},
    iter::once,
    sync::Arc,
};

use isthmus_wire::federation::{FederationStatus, MemberRecord, Snapshot, WatchEvent, watch_event::Event};
use prost::Message;
use tokio::sync::broadcast;

use crate::state::{ClusterStatements, Verified};

/// The bytes of events that a watcher may have missed and still continue. An event that is larger by itself empties the
/// history, and a watcher that has missed it gets a snapshot.
const MAX_HISTORY_BYTES: usize = 512 << 10;
/// The number of events that can wait for a slow watcher. If there are more, it gets a new snapshot.
const WATCHER_QUEUE: usize = 4096;

pub(super) struct History {
    id: String,
    revision: u64,
    events: VecDeque<WatchEvent>,
    bytes: usize,
    status: Option<FederationStatus>,
    watchers: broadcast::Sender<WatchEvent>,
}

impl Default for History {
    fn default() -> Self {
        Self {
            id: format!("{:016x}", fastrand::u64(..)),
            revision: 0,
            events: VecDeque::new(),
            bytes: 0,
            status: None,
            watchers: broadcast::Sender::new(WATCHER_QUEUE),
        }
    }
}

impl History {
    pub(super) fn revision(&self) -> u64 {
        self.revision
    }

    pub(super) fn subscribe(&self) -> broadcast::Receiver<WatchEvent> {
        self.watchers.subscribe()
    }

    /// Begins another history, so that every watcher gets a snapshot.
    pub(super) fn restart(&mut self) {
        *self = Self { revision: self.revision, ..Self::default() };
    }

    /// Returns the events after a revision, if this history reaches back that far.
    pub(super) fn since(&self, revision: u64, id: &str) -> Option<Vec<WatchEvent>> {
        let oldest = self.events.front().map_or(self.revision + 1, |event| event.revision);
        let is_resumable = id == self.id && (1..=self.revision).contains(&revision) && revision + 1 >= oldest;
        is_resumable.then(|| self.events.iter().filter(|event| event.revision > revision).cloned().collect())
    }

    /// Sends an event that does not count as a revision.
    pub(super) fn send(&self, event: Event) {
        let _ = self.watchers.send(self.stamp(event));
    }

    pub(super) fn set_status(&mut self, status: FederationStatus) {
        if self.status.as_ref() != Some(&status) {
            self.status = Some(status);
            self.repeat_status();
        }
    }

    pub(super) fn repeat_status(&self) {
        if let Some(status) = &self.status {
            self.send(Event::Status(status.clone()));
        }
    }

    /// Sends an event as the next revision, and keeps it.
    pub(super) fn record(&mut self, event: Event) {
        self.revision += 1;
        let event = self.stamp(event);
        self.events.push_back(event.clone());
        self.bytes += event.encoded_len();
        while self.bytes > MAX_HISTORY_BYTES
            && let Some(oldest) = self.events.pop_front()
        {
            self.bytes -= oldest.encoded_len();
        }
        let _ = self.watchers.send(event);
    }

    fn stamp(&self, event: Event) -> WatchEvent {
        WatchEvent { revision: self.revision, history: self.id.clone(), event: Some(event) }
    }
}

/// What brings a watcher up to date.
pub(crate) enum Missed {
    Events(Vec<WatchEvent>),
    Snapshot(Frozen),
}

impl Missed {
    /// Returns the events. A snapshot is one event.
    pub(crate) fn whole(self) -> Vec<WatchEvent> {
        match self {
            Self::Events(events) => events,
            Self::Snapshot(Frozen { revision, history, members, statements }) => {
                let in_force = statements.values().flatten().filter(|statement| !statement.is_deletion);
                let statements = in_force.filter_map(|statement| statement.decode()).collect();
                let snapshot = Snapshot { statements, members, ..Snapshot::default() };
                vec![WatchEvent { revision, history, event: Some(Event::Snapshot(snapshot)) }]
            }
        }
    }
}

/// The content of the store at one revision. It shares the statements with the store.
pub(crate) struct Frozen {
    revision: u64,
    history: String,
    members: Vec<MemberRecord>,
    /// The statements in force of each cluster, and its latest statement even if that is a deletion. A watcher keeps what
    /// is newer than all statements of a snapshot, so it would miss that deletion.
    statements: BTreeMap<String, Vec<Arc<Verified>>>,
}

impl Frozen {
    pub(super) fn new(
        history: &History,
        members: Vec<MemberRecord>,
        statements: &BTreeMap<String, ClusterStatements>,
    ) -> Self {
        let share = |latest: &ClusterStatements| -> Vec<_> {
            let highest = latest.highest_version();
            let needed = latest.all().filter(|(version, statement)| !statement.is_deletion || *version == highest);
            needed.map(|(_, statement)| Arc::clone(statement)).collect()
        };
        Self {
            revision: history.revision,
            history: history.id.clone(),
            members,
            statements: statements.iter().map(|(cluster, latest)| (cluster.clone(), share(latest))).collect(),
        }
    }

    /// Returns the snapshot in parts, each of which is decoded when it is needed. The control of `local_cluster` compares
    /// its own keys with those in the snapshot, so it gets no deletion of its own.
    pub(crate) fn into_parts(self, local_cluster: String) -> impl Iterator<Item = WatchEvent> + Send {
        let Self { revision, history, members, statements } = self;
        let first = Snapshot { members, more: true, ..Snapshot::default() };
        let clusters = statements.into_iter().map(move |(cluster, statements)| {
            let needed = statements.iter().filter(|statement| !statement.is_deletion || cluster != local_cluster);
            let statements = needed.filter_map(|statement| statement.decode()).collect();
            Snapshot { statements, more: true, ..Snapshot::default() }
        });
        once(first).chain(clusters).chain([Snapshot::default()]).map(move |part| WatchEvent {
            // A watcher whose stream breaks between two parts must not resume.
            revision: if part.more { 0 } else { revision },
            history: history.clone(),
            event: Some(Event::Snapshot(part)),
        })
    }
}
