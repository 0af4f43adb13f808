//! Streams a member's statements to a watcher. Every event from a revision on arrives once and in order. If the history
//! no longer reaches back that far, the watcher gets a snapshot and everything after it.

use isthmus_wire::federation::WatchEvent;
use tokio::sync::{broadcast, mpsc};

use crate::store::StatementStore;

/// Sends every event after `revision`. A watcher that falls behind gets a new snapshot.
pub async fn stream_events(
    store: &StatementStore,
    mut revision: u64,
    mut history: String,
    events_out: mpsc::Sender<WatchEvent>,
) {
    loop {
        let (missed, mut events) = store.watch(revision, &history);
        for event in missed {
            revision = event.revision;
            history = event.history.clone();
            if events_out.send(event).await.is_err() {
                return;
            }
        }
        loop {
            match events.recv().await {
                Ok(event) => {
                    revision = event.revision;
                    history = event.history.clone();
                    if events_out.send(event).await.is_err() {
                        return;
                    }
                }
                Err(broadcast::error::RecvError::Lagged(_)) => break,
                Err(broadcast::error::RecvError::Closed) => return,
            }
        }
    }
}
