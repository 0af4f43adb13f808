//! The state of the log that a member states to the others, and the check that a log still has what it stated before.
//!
//! A copy of the log, such as a backup or the snapshot of a volume, lacks what was added later: entries, votes, and
//! stamps. Stamps are random numbers that the member adds at each start and every hour. So a copy is recognised even if
//! nothing was written in between.

use std::io;

use isthmus_wire::federation::LogState;
use openraft::{alias::LogIdOf, impls::Vote};
use redb::ReadableDatabase;
use serde::{Deserialize, Serialize};

use super::{
    LOG, Log, META,
    integrity::{Positioned, commit, decode, encode},
    io_error,
};
use crate::raft::{LeaderId, TypeConfig};

/// The number of stamps that the log keeps: those of the last 40 days, if the member does not start often.
const MAX_STAMPS: usize = 1000;

/// The stamps of a log.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Stamps {
    /// The number of the last one. The first is 1.
    last: u64,
    /// The random ids of the latest ones, the last one at the end.
    ids: Vec<u64>,
}

impl Stamps {
    /// Returns the id of a stamp, unless it is too old or does not exist yet.
    fn id(&self, number: u64) -> Option<u64> {
        let from_end = usize::try_from(self.last.checked_sub(number)?).ok()?;
        self.ids.iter().rev().nth(from_end).copied()
    }

    fn add(&mut self, id: u64) {
        self.last += 1;
        self.ids.push(id);
        let surplus = self.ids.len().saturating_sub(MAX_STAMPS);
        self.ids.drain(..surplus);
    }

    fn has(&self, number: u64, id: u64) -> bool {
        number <= self.last && self.id(number).is_none_or(|known| known == id)
    }
}

impl Log {
    /// Adds a stamp with a random id.
    ///
    /// # Errors
    /// Fails if the disk does.
    pub(crate) fn add_stamp(&self, id: u64) -> io::Result<()> {
        let mut stamps = self.stamps()?;
        stamps.add(id);
        self.set_checked_meta("stamps", &stamps)
    }

    /// Deletes everything in the log. The new one begins after `start`, if it is given.
    ///
    /// # Errors
    /// Fails if the disk does.
    pub(crate) fn reset(&self, start: Option<LogIdOf<TypeConfig>>, raft_id: u64) -> io::Result<()> {
        let transaction = self.0.begin_write().map_err(io_error)?;
        {
            transaction.open_table(LOG).map_err(io_error)?.retain(|_, _| false).map_err(io_error)?;
            let mut meta = transaction.open_table(META).map_err(io_error)?;
            meta.retain(|key, _| key == "version").map_err(io_error)?;
            if let Some(start) = start {
                let vote = Vote::<LeaderId>::new(start.leader_id.term + 1, raft_id);
                let start = encode(&start)?;
                let vote = encode(&vote)?;
                meta.insert("purged", start.as_slice()).map_err(io_error)?;
                meta.insert("vote", vote.as_slice()).map_err(io_error)?;
            }
        }
        commit(&self.0, transaction).map_err(io_error)
    }

    fn stamps(&self) -> io::Result<Stamps> {
        Ok(self.meta("stamps")?.unwrap_or_default())
    }

    fn voted_term(&self) -> io::Result<u64> {
        Ok(self.meta::<Vote<LeaderId>>("vote")?.map_or(0, |vote| vote.leader_id.term))
    }

    /// Returns the term of the entry at `index`. Returns `None` if the log does not have it, or not any more.
    pub(crate) fn term_at(&self, index: u64) -> io::Result<Option<u64>> {
        let transaction = self.0.begin_read().map_err(io_error)?;
        let table = transaction.open_table(LOG).map_err(io_error)?;
        let entry = table.get(index).map_err(io_error)?;
        let entry: Option<Positioned> = entry.map(|entry| decode(entry.value())).transpose()?;
        let purged = || self.meta::<LogIdOf<TypeConfig>>("purged");
        let log_id = entry.map_or_else(purged, |entry| Ok(Some(entry.log_id)))?;
        Ok(log_id.filter(|log_id| log_id.index == index).map(|log_id| log_id.leader_id.term))
    }

    /// Returns the state of the log. `applied` is the last entry that the state machine has applied; it counts once it is
    /// on the disk.
    ///
    /// # Errors
    /// Fails if the disk does.
    pub(crate) fn state(&self, applied: Option<LogIdOf<TypeConfig>>) -> io::Result<LogState> {
        let stamps = self.stamps()?;
        let voted_term = self.voted_term()?;
        let mut state = LogState {
            stamp: stamps.last,
            stamp_id: stamps.id(stamps.last).unwrap_or_default(),
            voted_term,
            ..LogState::default()
        };
        if let Some(applied) = applied
            && self.term_at(applied.index)? == Some(applied.leader_id.term)
        {
            state.term = applied.leader_id.term;
            state.index = applied.index;
        }
        Ok(state)
    }

    /// Returns what the log lacks of a state that it had earlier. Snapshots have replaced entries up to `applied`.
    ///
    /// # Errors
    /// Fails if the disk does.
    pub(crate) fn find_loss(&self, earlier: &LogState, applied: u64) -> io::Result<Option<String>> {
        let LogState { term, index, voted_term, .. } = *earlier;
        let has_entry = term == 0 || self.term_at(index)?.map_or(index <= applied, |known| known == term);
        if !has_entry {
            return Ok(Some(format!("entry {index} of term {term}, which it had acknowledged, is missing")));
        }
        if self.voted_term()? < voted_term {
            return Ok(Some(format!("its vote in term {voted_term} is missing")));
        }
        let has_stamp = self.stamps()?.has(earlier.stamp, earlier.stamp_id);
        Ok((!has_stamp).then(|| "it was in use after the copy was made".into()))
    }
}

#[cfg(test)]
mod tests {
    use openraft::{
        Entry, EntryPayload,
        storage::{IOFlushed, RaftLogStorage},
        vote::RaftLeaderIdExt,
    };

    use super::*;
    use crate::state::Command;

    fn at(term: u64, index: u64) -> LogIdOf<TypeConfig> {
        LogIdOf::<TypeConfig>::new(LeaderId::new_committed(term, 1), index)
    }

    async fn append(log: &mut Log, ids: impl IntoIterator<Item = LogIdOf<TypeConfig>>) {
        let payload = || EntryPayload::Normal(Command::Statements { statements: vec![] });
        let entries: Vec<_> = ids.into_iter().map(|log_id| Entry { log_id, payload: payload() }).collect();
        RaftLogStorage::<TypeConfig>::append(log, entries, IOFlushed::noop()).await.unwrap();
    }

    #[tokio::test]
    async fn a_copy_lacks_the_entries_votes_and_stamps_that_came_later() {
        let folder = tempfile::tempdir().unwrap();
        let mut log = Log::open(&folder.path().join("log.redb"), true).unwrap();
        log.add_stamp(7).unwrap();
        append(&mut log, (0..10).map(|index| at(1, index))).await;
        let state = log.state(Some(at(1, 9))).unwrap();
        assert_eq!((state.stamp, state.stamp_id, state.term, state.index), (1, 7, 1, 9));
        let loss = |earlier: LogState| log.find_loss(&earlier, 9).unwrap();
        assert_eq!(loss(state.clone()), None);
        assert_eq!(loss(LogState::default()), None, "nothing is known");
        for (earlier, expected) in [
            (LogState { index: 10, ..state.clone() }, "entry 10 of term 1"),
            (LogState { term: 2, ..state.clone() }, "entry 9 of term 2"),
            (LogState { voted_term: 3, ..state.clone() }, "vote in term 3"),
            (LogState { stamp_id: 8, ..state.clone() }, "in use after the copy"),
            (LogState { stamp: 2, ..state.clone() }, "in use after the copy"),
        ] {
            let found = loss(earlier.clone()).unwrap_or_default();
            assert!(found.contains(expected), "{earlier:?}: {found:?}");
        }
    }

    #[tokio::test]
    async fn entries_that_a_snapshot_replaced_are_not_missing() {
        let folder = tempfile::tempdir().unwrap();
        let mut log = Log::open(&folder.path().join("log.redb"), true).unwrap();
        append(&mut log, (0..10).map(|index| at(1, index))).await;
        let earlier = log.state(Some(at(1, 5))).unwrap();
        RaftLogStorage::<TypeConfig>::purge(&mut log, at(1, 9)).await.unwrap();
        assert_eq!(log.find_loss(&earlier, 9).unwrap(), None);
        let state = log.state(Some(at(1, 9))).unwrap();
        assert_eq!((state.term, state.index), (1, 9), "the last purged entry is known");
        assert_eq!(log.state(Some(at(1, 12))).unwrap().index, 0, "it is applied and not on the disk yet");
    }

    #[test]
    fn old_stamps_are_forgotten_and_count_as_known() {
        let mut stamps = Stamps::default();
        (1..=MAX_STAMPS as u64 + 5).for_each(|id| stamps.add(id));
        assert_eq!((stamps.ids.len(), stamps.id(5), stamps.id(6)), (MAX_STAMPS, None, Some(6)));
        assert!(stamps.has(5, 99) && stamps.has(6, 6) && !stamps.has(6, 99) && !stamps.has(stamps.last + 1, 0));
    }
}
