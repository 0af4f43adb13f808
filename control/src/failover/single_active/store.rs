//! What is stored of single-active services. A program that runs the reconciler itself can attach a store of bare records.

use std::collections::BTreeMap;

use isthmus_mesh::{name::ServiceName, single_active::Memory, statement::single_active::Record};
use serde::{Deserialize, Serialize};

use crate::durable::Durable;

/// The record of each single-active service.
pub type Records = BTreeMap<ServiceName, Record>;

/// What the reconciler asks of the store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreRequest {
    /// Counts the changes between active and standby. Another replica may have written before each change.
    pub tenure: u64,
    /// `None`: the store is only read.
    pub wanted: Option<Records>,
}

/// What the store has after a request.
#[derive(Debug)]
pub struct StoreResponse {
    /// The tenure of the request.
    pub tenure: u64,
    /// The records, or why they cannot be read or written.
    pub records: Result<Records, String>,
}

/// What outlives control. Release 0.4.0 reads and writes it as [`Records`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ActiveClusters(pub(crate) BTreeMap<ServiceName, Memory>);

impl Durable for ActiveClusters {
    const FILE: &str = "active-clusters.json";
    const CONFIG_MAP: &str = "isthmus-active-clusters";
    const VERSION: u32 = 1;

    fn keep_later(&mut self, stored: &Self) {
        for (service, memory) in &mut self.0 {
            let term = memory.decision.record.term;
            if let Some(later) = stored.0.get(service).filter(|stored| stored.decision.record.term > term) {
                memory.clone_from(later);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::statement::single_active::Term;
    use isthmus_runtime::disk;

    use super::*;
    use crate::durable::{Backend, Request};

    fn records(step: u64) -> Records {
        let record = Record { term: Term { forced: 0, step }, ..Record::initial("east".parse().unwrap()) };
        Records::from([("shop/db".parse().unwrap(), record)])
    }

    fn active_clusters(step: u64) -> ActiveClusters {
        ActiveClusters(records(step).into_iter().map(|(service, record)| (service, record.into())).collect())
    }

    #[tokio::test]
    async fn a_stored_record_is_replaced_only_by_a_greater_record() {
        let directory = tempfile::tempdir().unwrap();
        let mut backend = Backend::File(directory.path().join("records"));
        for (wanted, kept) in [(2, 2), (1, 2), (3, 3)] {
            assert_eq!(backend.sync(Some(active_clusters(wanted))).await.unwrap(), active_clusters(kept));
            assert_eq!(backend.sync::<ActiveClusters>(None).await.unwrap(), active_clusters(kept));
        }
    }

    #[tokio::test]
    async fn this_release_and_the_last_read_the_records_of_each_other() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("records");
        disk::store_versioned(&path, 1, &records(1)).unwrap();
        let mut backend = Backend::File(path.clone());
        assert_eq!(backend.sync::<ActiveClusters>(None).await.unwrap(), active_clusters(1));
        backend.sync(Some(active_clusters(2))).await.unwrap();
        assert_eq!(disk::load_cache::<Records>(&path, 1).unwrap(), Some(records(2)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_store_that_is_deleted_is_written_again() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("records");
        let (_sender, requests) = tokio::sync::watch::channel(Request { tenure: 0, wanted: Some(active_clusters(1)) });
        let (respond, mut responses) = tokio::sync::mpsc::unbounded_channel();
        let respond = move |response| std::future::ready(respond.send(response).is_ok());
        tokio::spawn(Backend::File(path.clone()).run(requests, respond));
        for _ in 0..2 {
            assert_eq!(responses.recv().await.unwrap().value, Ok(active_clusters(1)));
            std::fs::remove_file(&path).unwrap();
        }
    }
}
