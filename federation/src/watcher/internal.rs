//! Streams a member's statements to a watcher. Every event from a revision on arrives once and in order. If the history
//! no longer reaches back that far, the watcher gets a snapshot and everything after it.

use isthmus_wire::federation::{WatchEvent, watch_event::Event};
use tokio::sync::mpsc;

use crate::store::{StatementStore, history::Missed};

/// Sends every event after `revision`. A watcher that falls behind gets a new snapshot. If `parts_for` names the watcher's
/// cluster, snapshots come in parts.
pub async fn stream(
    store: &StatementStore,
    revision: u64,
    history: String,
    parts_for: Option<String>,
    events_out: mpsc::Sender<WatchEvent>,
) {
    tokio::select! {
        biased;
        () = send_events(store, revision, history, parts_for, &events_out) => {}
        // After a takeover or a restore, the store of the earlier member has no further event whose sending could fail.
        // This task would keep that member in memory, and its deleted log on the disk.
        () = events_out.closed() => {}
    }
}

async fn send_events(
    store: &StatementStore,
    mut revision: u64,
    mut history: String,
    parts_for: Option<String>,
    events_out: &mpsc::Sender<WatchEvent>,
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
            let has_more_parts = matches!(&event.event, Some(Event::Snapshot(part)) if part.more);
            if send(event).await.is_err() {
                return;
            }
            // A part has all statements of a cluster, decoded. So the next part is made only once the queue is empty.
            if has_more_parts && events_out.reserve_many(events_out.max_capacity()).await.is_err() {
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_stream_of_a_silent_store_ends_with_its_watcher() {
        let (sender, mut events) = mpsc::channel(8);
        let streaming =
            tokio::spawn(async move { stream(&StatementStore::default(), 0, String::new(), None, sender).await });
        events.recv().await.unwrap();
        drop(events);
        tokio::time::timeout(Duration::from_secs(1), streaming).await.unwrap().unwrap();
    }
}
