//! Wraps the production log to inject bugs.

use std::{fmt::Debug, io, ops::RangeBounds, sync::Arc};

use isthmus_federation::raft::log::Log;
use openraft::{
    OptionalSend,
    alias::{EntryOf, LogIdOf, VoteOf},
    entry::RaftEntry,
    storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage},
};

use parking_lot::Mutex;

use crate::simulation::{bug::Bug, types::SimTypeConfig};

/// The production log with an injected bug.
#[derive(Clone)]
pub struct FaultyLog {
    /// The production log.
    pub log: Log,
    /// The injected bug.
    pub bug: Option<Bug>,
    /// For [`Bug::LogWriteDelayed`]: entries that were acknowledged and are not written yet.
    pub unwritten: Arc<Mutex<Vec<EntryOf<SimTypeConfig>>>>,
}

impl FaultyLog {
    /// Writes the delayed entries.
    async fn write_delayed(&mut self) -> io::Result<()> {
        let entries = std::mem::take(&mut *self.unwritten.lock());
        if entries.is_empty() {
            return Ok(());
        }
        RaftLogStorage::<SimTypeConfig>::append(&mut self.log, entries, IOFlushed::noop()).await
    }
}

impl RaftLogReader<SimTypeConfig> for FaultyLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<EntryOf<SimTypeConfig>>, io::Error> {
        let unwritten: Vec<_> =
            self.unwritten.lock().iter().filter(|entry| range.contains(&entry.index())).cloned().collect();
        let written = RaftLogReader::<SimTypeConfig>::try_get_log_entries(&mut self.log, range).await;
        Ok(written?.into_iter().chain(unwritten).collect())
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<EntryOf<SimTypeConfig>>, io::Error> {
        if self.unwritten.lock().is_empty() {
            return RaftLogReader::<SimTypeConfig>::limited_get_log_entries(&mut self.log, start, end).await;
        }
        self.try_get_log_entries(start..end).await
    }

    async fn read_vote(&mut self) -> Result<Option<VoteOf<SimTypeConfig>>, io::Error> {
        RaftLogReader::<SimTypeConfig>::read_vote(&mut self.log).await
    }
}

impl RaftLogStorage<SimTypeConfig> for FaultyLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<SimTypeConfig>, io::Error> {
        self.write_delayed().await?;
        RaftLogStorage::<SimTypeConfig>::get_log_state(&mut self.log).await
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<SimTypeConfig>) -> Result<(), io::Error> {
        if self.bug == Some(Bug::VoteNotPersisted) {
            return Ok(());
        }
        RaftLogStorage::<SimTypeConfig>::save_vote(&mut self.log, vote).await
    }

    async fn save_committed(&mut self, committed: Option<LogIdOf<SimTypeConfig>>) -> Result<(), io::Error> {
        RaftLogStorage::<SimTypeConfig>::save_committed(&mut self.log, committed).await
    }

    async fn read_committed(&mut self) -> Result<Option<LogIdOf<SimTypeConfig>>, io::Error> {
        RaftLogStorage::<SimTypeConfig>::read_committed(&mut self.log).await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<SimTypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = EntryOf<SimTypeConfig>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.write_delayed().await?;
        if self.bug == Some(Bug::LogWriteDelayed) {
            self.unwritten.lock().extend(entries);
            callback.io_completed(Ok(()));
            return Ok(());
        }
        RaftLogStorage::<SimTypeConfig>::append(&mut self.log, entries, callback).await
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<SimTypeConfig>>) -> Result<(), io::Error> {
        self.write_delayed().await?;
        RaftLogStorage::<SimTypeConfig>::truncate_after(&mut self.log, last).await
    }

    async fn purge(&mut self, upto: LogIdOf<SimTypeConfig>) -> Result<(), io::Error> {
        self.write_delayed().await?;
        RaftLogStorage::<SimTypeConfig>::purge(&mut self.log, upto).await
    }
}
