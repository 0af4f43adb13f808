//! Puts the updates of the feed in force for one workload.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use isthmus_runtime::feed::Upsert;

use crate::{clock::now, snapshot::Snapshot, worker::Shared};

/// The configuration in force, for the admin port's configuration dump.
pub(crate) type ConfigDump = Arc<ArcSwapOption<Snapshot>>;

/// Passes updates to the parts of a workload.
pub(crate) struct Follower {
    pub(crate) shared: Arc<Shared>,
    pub(crate) dump: ConfigDump,
}

impl Follower {
    /// Takes note of the resources that are in no snapshot. Returns the keys of those that are refused, with the reasons.
    pub(crate) fn stage(&self, upserts: &[Upsert], removals: &[String]) -> Vec<(String, String)> {
        let shared = &self.shared;
        let refusals = shared.credentials.update(upserts, removals);
        shared.servers.stage(upserts, removals);
        shared.outputs.update(upserts, removals);
        shared.filters.update(&shared.config, shared.network().is_of_pod(), upserts, removals);
        shared.outputs.follow_filters(|| shared.filters.access_logs());
        shared.policies.stage(upserts, removals);
        shared.gates.stage(upserts, removals);
        shared.istio.update(&shared.config, upserts, removals);
        refusals
    }

    /// Puts the snapshot of a complete feed in force, with all that was staged.
    pub(crate) async fn complete(&self, snapshot: Snapshot) {
        // A port is offered only after its policies, and their JWT keys may come from one of the new services.
        let _paused = self.shared.jwt_keys.pause().await;
        self.publish_policies().await;
        self.shared.filters.prepare_keys(&self.shared.jwt_keys);
        self.publish(snapshot);
        // After the snapshot, in which the connections that a switchover has held find the new cluster.
        let common = &self.shared.config.common;
        self.shared.gates.publish(&common.cluster, &common.name, *self.shared.configured.borrow());
        self.shared.publish_servers();
        self.shared.configured.send_replace(true);
    }

    /// Puts a snapshot in force.
    pub(crate) fn publish(&self, snapshot: Snapshot) {
        let shared = &self.shared;
        // Before the snapshot, whose new generation makes open connections look at their ports again.
        if shared.config.is_sidecar() {
            shared.servers.stage_inbound(&snapshot.scope.ingress);
            shared.publish_servers();
        }
        let snapshot = Arc::new(snapshot);
        self.dump.store(Some(Arc::clone(&snapshot)));
        let previous = shared.snapshot.load_full();
        if previous.generation != snapshot.generation {
            shared.replaced.add(previous, now());
        }
        shared.publish(snapshot);
    }

    /// Puts the staged policies in force. The admin port and DNS keep answering while large ones are indexed.
    async fn publish_policies(&self) {
        let shared = Arc::clone(&self.shared);
        let is_slow = shared.policies.is_slow_to_publish();
        let publish = move || shared.policies.publish(&shared.config, &shared.jwt_keys);
        if !is_slow {
            return publish();
        }
        if let Err(Ok(panic)) =
            tokio::task::spawn_blocking(publish).await.map_err(tokio::task::JoinError::try_into_panic)
        {
            std::panic::resume_unwind(panic);
        }
    }
}
