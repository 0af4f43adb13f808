//! What the reconciler knows of the stored records, which a task of its own reads and writes.

use std::collections::BTreeMap;

use isthmus_mesh::{name::ServiceName, statement::single_active::Record};
use tokio::sync::watch;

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

#[derive(Debug, Default)]
pub(crate) struct Store {
    pub(crate) requests: watch::Sender<StoreRequest>,
    /// The records of the last response, which may be outdated.
    pub(super) records: Records,
    pub(super) error: Option<String>,
    tenure: u64,
    is_leading: bool,
    /// True if this replica has been active ever since the records were read.
    is_current: bool,
}

impl Store {
    pub(crate) fn set_leading(&mut self, is_leading: bool) {
        if std::mem::replace(&mut self.is_leading, is_leading) != is_leading {
            self.tenure += 1;
            self.is_current = false;
        }
    }

    /// Asks for these records to be stored. They replace all records, so the store is read first.
    pub(crate) fn request(&self, wanted: Option<Records>) {
        let request = StoreRequest { tenure: self.tenure, wanted: wanted.filter(|_| self.is_current) };
        if *self.requests.borrow() != request {
            self.requests.send_replace(request);
        }
    }

    /// Takes a response. Returns true if any record is stored.
    pub(crate) fn receive(&mut self, response: StoreResponse) -> bool {
        self.error = response.records.as_ref().err().cloned();
        if let Ok(records) = response.records {
            self.records = records;
            self.is_current = self.is_leading && response.tenure == self.tenure;
        }
        !self.records.is_empty()
    }

    /// Returns the stored record of a service, unless another replica may have changed it.
    pub(super) fn current(&self, service: &ServiceName) -> Option<&Record> {
        self.records.get(service).filter(|_| self.is_current)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_becomes_active_reads_the_store_before_it_trusts_or_writes_it() {
        let service: ServiceName = "shop/db".parse().unwrap();
        let records = Records::from([(service.clone(), Record::initial("east".parse().unwrap()))]);
        let mut store = Store::default();
        store.set_leading(true);
        for (tenure, is_current) in [(0, false), (1, true)] {
            store.receive(StoreResponse { tenure, records: Ok(records.clone()) });
            store.request(Some(Records::new()));
            assert_eq!(store.current(&service).is_some(), is_current);
            assert_eq!(store.requests.borrow().wanted.is_some(), is_current);
        }
        store.set_leading(false);
        assert_eq!(store.current(&service), None);
    }
}
