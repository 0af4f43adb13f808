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
    /// The encoded events of the last revisions.
    events: VecDeque<Vec<u8>>,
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
        if id != self.id || revision == 0 {
            return None;
        }
        let missed = usize::try_from(self.revision.checked_sub(revision)?).ok()?;
        let first = self.events.len().checked_sub(missed)?;
        self.events.range(first..).map(|event| WatchEvent::decode(event.as_slice()).ok()).collect()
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
        let encoded = event.encode_to_vec();
        self.bytes += encoded.len();
        self.events.push_back(encoded);
        while self.bytes > MAX_HISTORY_BYTES
            && let Some(oldest) = self.events.pop_front()
        {
            self.bytes -= oldest.len();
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

#[cfg(test)]
mod tests {
    use isthmus_wire::federation::SignedStatement;

    use super::*;

    #[test]
    fn a_watcher_resumes_only_if_all_its_missed_events_are_kept() {
        let mut history = History::default();
        let statement = SignedStatement { content: vec![0; MAX_HISTORY_BYTES / 3], ..SignedStatement::default() };
        (0..5).for_each(|_| history.record(Event::Statement(statement.clone())));
        let missed = |revision| {
            let events = history.since(revision, &history.id)?;
            Some(Vec::from_iter(events.iter().map(|event| event.revision)))
        };
        assert_eq!([3, 4, 5].map(missed), [Some(vec![4, 5]), Some(vec![5]), Some(vec![])]);
        assert_eq!([0, 2, 6].map(missed), [None, None, None]);
        assert_eq!(history.since(4, "another"), None);
    }
}
