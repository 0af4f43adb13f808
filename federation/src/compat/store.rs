//! What earlier releases offered to read the store.

use isthmus_wire::federation::{SignedStatement, WatchEvent};
use tokio::sync::mpsc;

use crate::{
    store::{CLUSTER_INFO_KEY, StatementStore},
    watcher::internal::stream,
};

#[doc(hidden)]
impl StatementStore {
    /// Returns the latest cluster information of each cluster.
    #[must_use]
    pub fn cluster_infos(&self) -> Vec<SignedStatement> {
        self.clusters().iter().filter_map(|cluster| self.statement(cluster, CLUSTER_INFO_KEY)).collect()
    }
}

/// Sends every event after `revision`. A watcher that falls behind gets a new snapshot.
pub async fn stream_events(
    store: &StatementStore,
    revision: u64,
    history: String,
    events_out: mpsc::Sender<WatchEvent>,
) {
    stream(store, revision, history, None, events_out).await;
}
