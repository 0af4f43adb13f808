//! Records beside the federation key that the cluster belongs to a mesh with other clusters. A member that has lost its
//! state finds the record there, and refuses to start a second mesh or to restore an ejected cluster.

use std::{sync::Arc, time::Duration};

use isthmus_runtime::{drain::Drain, federation_key::KnownMembers, membership::Blob};
use tokio::time::sleep;

pub use super::key_store::KeyStore;
use super::{
    exchange::Exchange,
    key_store::{StoreError, entry},
};
use crate::remote_clusters::RemoteClusters;

const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// So many keys take a fifth of the megabyte that a Secret may have.
const MAX_EJECTED_KEYS: usize = 4096;

impl KeyStore {
    /// Keeps the record current until the drain.
    pub async fn record_members(self, exchange: Exchange, drain: Drain) {
        let mut remote = exchange.remote_clusters.subscribe();
        remote.mark_changed();
        let mut recorded = RemoteClusters::default();
        while let Some(Ok(())) = drain.unless_draining(remote.changed()).await {
            let current = Arc::clone(&remote.borrow_and_update());
            // Both are empty just when the record is needed: after control and the member have lost their files.
            let is_empty = current.memberships.is_empty() && current.ejected_keys.is_empty();
            if is_empty
                || (current.memberships.keys().eq(recorded.memberships.keys())
                    && current.ejected_keys == recorded.ejected_keys)
            {
                continue;
            }
            match self.write(&current).await {
                Ok(()) => {
                    recorded.memberships.clone_from(&current.memberships);
                    recorded.ejected_keys.clone_from(&current.ejected_keys);
                }
                Err(error) => {
                    tracing::warn!(%error, "the members of the mesh are not recorded beside the federation key");
                    drain.unless_draining(sleep(RETRY_INTERVAL)).await;
                    remote.mark_changed();
                }
            }
        }
    }

    async fn write(&self, remote: &RemoteClusters) -> Result<(), StoreError> {
        self.update(|stored| {
            let key = Blob(stored.ring.current.public());
            entry(KnownMembers::FILE, KnownMembers::VERSION, &updated(stored.members, key, remote))
        })
        .await
    }
}

/// Returns the next record. It keeps earlier ejections, which the member no longer lists once their names are used again.
fn updated(earlier: Option<KnownMembers>, key: Blob, remote: &RemoteClusters) -> KnownMembers {
    let mut ejected_keys = earlier.map(|known| known.ejected_keys).unwrap_or_default();
    // An ejection without a quorum ends if the log later refuses it.
    let is_member = |key: &Blob| remote.memberships.values().any(|member| member.key == key.0);
    ejected_keys.retain(|key| !is_member(key) && !remote.ejected_keys.contains(&key.0));
    ejected_keys.extend(remote.ejected_keys.iter().cloned().map(Blob));
    ejected_keys.drain(..ejected_keys.len().saturating_sub(MAX_EJECTED_KEYS));
    KnownMembers { key, clusters: remote.memberships.keys().map(ToString::to_string).collect(), ejected_keys }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ejection_stays_recorded_once_when_the_member_no_longer_lists_it() {
        let mut known = None;
        for ejected_keys in [vec![vec![1]], vec![vec![1], vec![2]], vec![vec![2]]] {
            let remote = RemoteClusters { ejected_keys, ..RemoteClusters::default() };
            known = Some(updated(known, Blob(vec![0]), &remote));
        }
        assert_eq!(known.unwrap().ejected_keys, [Blob(vec![1]), Blob(vec![2])]);
    }
}
