//! Keeps the records of single-active services where every later run of control finds them: in a file, or on Kubernetes,
//! where each pod has files of its own, in a ConfigMap.

use std::{error::Error, path::PathBuf, time::Duration};

use isthmus_kubernetes::state_configmap::StateConfigMap;
use isthmus_runtime::{disk, drain::Drain};
use tokio::{sync::watch, task::spawn_blocking};

use crate::{
    config::Config,
    failover::single_active::store::{Records, StoreRequest, StoreResponse},
    kubernetes::Kubernetes,
    reconciler::{Handle, Input},
};

/// The version of the stored format.
const VERSION: u32 = 1;
const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

type Failure = Box<dyn Error + Send + Sync>;

pub(super) enum RecordStore {
    File(PathBuf),
    ConfigMap(Box<StateConfigMap>),
}

impl RecordStore {
    pub(super) fn new(config: &Config, cluster: Option<&Kubernetes>) -> Self {
        match cluster {
            Some(cluster) => Self::ConfigMap(Box::new(cluster.active_clusters())),
            None => Self::File(config.common.state_dir.join("active-clusters.json")),
        }
    }

    /// Serves the reconciler until the drain.
    pub(super) async fn run(mut self, reconciler: Handle, drain: Drain) {
        let (sender, mut requests) = watch::channel(StoreRequest::default());
        reconciler.send_local(Input::RecordStore(sender)).await;
        let serving = async {
            loop {
                let StoreRequest { tenure, wanted } = requests.borrow_and_update().clone();
                let synced = tokio::time::timeout(TIMEOUT, self.sync(wanted)).await;
                let records = synced.unwrap_or_else(|late| Err(late.into())).map_err(|error| error.to_string());
                let has_failed = records.is_err();
                reconciler.send_local(Input::StoredRecords(StoreResponse { tenure, records })).await;
                if has_failed {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                } else if requests.changed().await.is_err() {
                    return;
                }
            }
        };
        drain.unless_draining(Box::pin(serving)).await;
    }

    /// Stores the wanted records, and returns what the store has then. No record replaces a greater record.
    async fn sync(&mut self, wanted: Option<Records>) -> Result<Records, Failure> {
        let found = self.read().await?.unwrap_or_default();
        let Some(mut records) = wanted else { return Ok(found) };
        for (service, record) in &mut records {
            if let Some(greater) = found.get(service).filter(|stored| **stored > *record) {
                record.clone_from(greater);
            }
        }
        if records != found {
            self.write(records.clone()).await?;
        }
        Ok(records)
    }

    async fn read(&mut self) -> Result<Option<Records>, Failure> {
        match self {
            Self::File(path) => {
                let path = path.clone();
                Ok(spawn_blocking(move || disk::load_cache::<Records>(path, VERSION)).await??)
            }
            Self::ConfigMap(configmap) => {
                let parse = |text: String| disk::parse_versioned::<Records>("the ConfigMap", VERSION, text.as_bytes());
                Ok(configmap.read().await?.map(parse).transpose()?)
            }
        }
    }

    async fn write(&self, records: Records) -> Result<(), Failure> {
        match self {
            Self::File(path) => {
                let path = path.clone();
                Ok(spawn_blocking(move || disk::store_versioned(path, VERSION, &records)).await??)
            }
            Self::ConfigMap(configmap) => {
                let text = String::from_utf8(disk::encode_versioned("the ConfigMap", VERSION, &records)?)?;
                Ok(configmap.write(&text).await?)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::statement::single_active::{Record, Term};

    use super::*;

    #[tokio::test]
    async fn a_stored_record_is_replaced_only_by_a_greater_record() {
        let directory = tempfile::tempdir().unwrap();
        let mut store = RecordStore::File(directory.path().join("records"));
        let records = |step| {
            let record = Record { term: Term { forced: 0, step }, ..Record::initial("east".parse().unwrap()) };
            Records::from([("shop/db".parse().unwrap(), record)])
        };
        for (wanted, kept) in [(2, 2), (1, 2), (3, 3)] {
            assert_eq!(store.sync(Some(records(wanted))).await.unwrap(), records(kept));
            assert_eq!(store.sync(None).await.unwrap(), records(kept));
        }
    }
}
