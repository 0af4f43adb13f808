//! Streams a member's statements to a watcher. Every event from a revision on arrives once and in order. If the history
//! no longer reaches back that far, the watcher gets a snapshot and everything after it.

use isthmus_wire::federation::WatchEvent;
use tokio::sync::mpsc;

use crate::store::{StatementStore, history::Missed};

/// Sends every event after `revision`. A watcher that falls behind gets a new snapshot.
pub async fn stream_events(
    store: &StatementStore,
    revision: u64,
    history: String,
    events_out: mpsc::Sender<WatchEvent>,
) {
    stream(store, revision, history, None, events_out).await;
}

/// As [`stream_events`]. If `parts_for` names the watcher's cluster, snapshots come in parts.
pub(crate) async fn stream(
    store: &StatementStore,
    mut revision: u64,
    mut history: String,
    parts_for: Option<String>,
    events_out: mpsc::Sender<WatchEvent>,
) {
    loop {
        let (missed, mut events) = store.subscribe(revision, &history);
        store.repeat_status();
        let missed: Box<dyn Iterator<Item = WatchEvent> + Send> = match (missed, &parts_for) {
            (Missed::Snapshot(snapshot), Some(cluster)) => Box::new(snapshot.into_parts(cluster.clone())),
            (missed, _) => Box::new(missed.whole().into_iter()),
        };
        let mut send = |event: WatchEvent| {
            revision = event.revision;
            history.clone_from(&event.history);
            events_out.send(event)
        };
        for event in missed {
            if send(event).await.is_err() {
                return;
            }
        }
        // This ends when the watcher has fallen behind, or the store has begun another history.
        while let Ok(event) = events.recv().await {
            if send(event).await.is_err() {
                return;
            }
        }
    }
}
