//! Streams a member's statements to a watcher. Every event from a revision on arrives once and in order. If the history
//! no longer reaches back that far, the watcher gets a snapshot and everything after it.

use std::time::Duration;

use isthmus_wire::federation::{WatchEvent, watch_event::Event};
use tokio::{
    sync::{broadcast, mpsc},
    time::{Instant, timeout_at},
};

use crate::store::{StatementStore, history::Missed};

/// A heartbeat waits this long for each member of the mesh, so that a large mesh does not wake control for each one.
const HEARTBEAT_DELAY_PER_MEMBER: Duration = Duration::from_millis(1);
/// The longest wait. A cluster counts as silent only after 4 s.
const MAX_HEARTBEAT_DELAY: Duration = Duration::from_millis(100);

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
        while let Some(batch) = next_batch(store, &mut events).await {
            for event in batch {
                if send(event).await.is_err() {
                    return;
                }
            }
        }
    }
}

/// Returns the next events in their order. Heartbeats wait for further heartbeats, and any other event ends the wait.
async fn next_batch(store: &StatementStore, events: &mut broadcast::Receiver<WatchEvent>) -> Option<Vec<WatchEvent>> {
    let is_heartbeat = |event: &WatchEvent| matches!(event.event, Some(Event::Heartbeat(_)));
    let mut batch = vec![events.recv().await.ok()?];
    let mut deadline = None;
    while batch.last().is_some_and(is_heartbeat) {
        let deadline = *deadline.get_or_insert_with(|| {
            let members = u32::try_from(store.clusters().len()).unwrap_or(u32::MAX);
            Instant::now() + HEARTBEAT_DELAY_PER_MEMBER.saturating_mul(members).min(MAX_HEARTBEAT_DELAY)
        });
        let Ok(next) = timeout_at(deadline, events.recv()).await else { break };
        batch.push(next.ok()?);
    }
    Some(batch)
}

#[cfg(test)]
mod tests {
    use isthmus_wire::federation::{MemberRecord, SignedStatement};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_stream_of_a_silent_store_ends_with_its_watcher() {
        let (sender, mut events) = mpsc::channel(8);
        let stream =
            tokio::spawn(async move { stream_events(&StatementStore::default(), 0, String::new(), sender).await });
        events.recv().await.unwrap();
        drop(events);
        tokio::time::timeout(Duration::from_secs(1), stream).await.unwrap().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn heartbeats_wait_for_each_other_and_hold_up_no_statement() {
        let store = StatementStore::default();
        for number in 0..250 {
            store.update_member("mesh", MemberRecord { cluster: format!("c{number}"), ..MemberRecord::default() });
        }
        let heartbeat = Event::Heartbeat(SignedStatement::default());
        let statement = Event::Statement(SignedStatement::default());
        let (sender, mut events) = broadcast::channel(8);
        for event in [&heartbeat, &statement, &heartbeat, &heartbeat] {
            sender.send(WatchEvent { event: Some(event.clone()), ..WatchEvent::default() }).unwrap();
        }
        let began = Instant::now();
        assert_eq!(next_batch(&store, &mut events).await.unwrap().len(), 2);
        assert_eq!(began.elapsed(), Duration::ZERO);
        assert_eq!(next_batch(&store, &mut events).await.unwrap().len(), 2);
        assert_eq!(began.elapsed(), MAX_HEARTBEAT_DELAY);
    }
}
