//! Records beside the federation key that the cluster belongs to a mesh with other clusters. A member that has lost its
//! state finds the record there, and refuses to start a second mesh.

use std::{error::Error, path::PathBuf, time::Duration};

use isthmus_kubernetes::shared_secret::{Entries, SharedSecret};
use isthmus_runtime::{
    disk,
    drain::Drain,
    federation_key::{self, KnownMembers},
    membership::Blob,
};
use tokio::time::sleep;

use super::exchange::Exchange;

const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Where the federation key is kept.
pub struct KeyStore {
    /// Its file.
    pub file: PathBuf,
    /// Its Secret on Kubernetes, which the member mounts.
    pub secret: Option<SharedSecret>,
}

impl KeyStore {
    /// Keeps the record current until the drain.
    pub async fn record_members(self, exchange: Exchange, drain: Drain) {
        let mut remote = exchange.remote_clusters.subscribe();
        remote.mark_changed();
        let mut recorded = vec![];
        while let Some(Ok(())) = drain.unless_draining(remote.changed()).await {
            let clusters: Vec<_> = remote.borrow_and_update().memberships.keys().map(ToString::to_string).collect();
            // The list is empty just when the record is needed: after control and the member have lost their files.
            if clusters.is_empty() || clusters == recorded {
                continue;
            }
            match self.write(clusters.clone()).await {
                Ok(()) => recorded = clusters,
                Err(error) => {
                    tracing::warn!(%error, "the members of the mesh are not recorded beside the federation key");
                    drain.unless_draining(sleep(RETRY_INTERVAL)).await;
                    remote.mark_changed();
                }
            }
        }
    }

    async fn write(&self, clusters: Vec<String>) -> Result<(), Box<dyn Error + Send + Sync>> {
        let key = Blob(federation_key::load_or_create(&self.file)?.public());
        let path = self.file.with_file_name(KnownMembers::FILE);
        let bytes = disk::encode_versioned(&path, KnownMembers::VERSION, &KnownMembers { key, clusters })?;
        let Some(secret) = &self.secret else { return Ok(disk::write_atomic(&path, &bytes)?) };
        loop {
            let current = secret.fetch().await?.ok_or("the Secret of the key does not exist")?;
            if secret.write(Some(&current), Entries::from([(KnownMembers::FILE.to_owned(), bytes.clone())])).await? {
                return Ok(());
            }
        }
    }
}
