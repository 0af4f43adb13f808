//! Applies the Raft log to the [`State`], builds and installs snapshots, and reports every change.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
    sync::Arc,
};

use futures_util::{Stream, TryStreamExt};
use openraft::{
    EntryPayload, Membership, OptionalSend,
    alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf},
    storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine},
    vote::RaftLeaderIdExt,
};
use parking_lot::{Mutex, RwLock};
use redb::Database;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use super::{
    LeaderId, MeshTypeConfig, Node, TypeConfig, log,
    log::io_error,
    snapshot_file::{self, SnapshotFile},
};
use crate::{
    blocking,
    error::Error,
    state::{Change, Command, CommandResponse, State, history},
};

/// The format of the snapshot.
const FORMAT_VERSION: u32 = 2;
/// The bytes of commands in the log below which no snapshot is taken for their sake.
const MIN_LOG_BYTES: usize = 128 << 10;
/// A new member gets a new snapshot if the log after the last one is larger than that one divided by this number.
const REPLAY_DIVISOR: usize = 8;

/// What decides when the next snapshot is due.
#[derive(Debug, Default)]
struct Sizes {
    /// The bytes of the last snapshot, which may still be on its way to the disk.
    last_snapshot: usize,
    /// The index of its last entry.
    snapshot_index: Option<u64>,
    /// The bytes of the statements and changes of the membership that were applied after it.
    log: usize,
}

impl Sizes {
    fn after_snapshot(bytes: usize, last: Option<LogIdOf<TypeConfig>>) -> Self {
        Self { last_snapshot: bytes, snapshot_index: last.map(|id| id.index), log: 0 }
    }
}

/// The applied state and its position in the log.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Applied {
    last: Option<LogIdOf<TypeConfig>>,
    membership: StoredMembershipOf<TypeConfig>,
    state: State,
}

#[derive(Serialize, Deserialize)]
struct StoredSnapshot {
    version: u32,
    applied: Applied,
}

/// The format of a stored snapshot, which another release may have written.
#[derive(Deserialize)]
struct Version {
    version: u32,
}

/// A change of the state.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all events are changes")]
pub enum StateEvent {
    /// A command made this change.
    Changed(Change),
    /// A snapshot from the leader replaced the state.
    SnapshotInstalled,
}

/// The state machine of a member. Clones share it.
#[derive(Clone)]
pub struct StateMachine {
    applied: Arc<RwLock<Applied>>,
    snapshots: SnapshotFile,
    sizes: Arc<Mutex<Sizes>>,
    /// The membership history that this member learned when it joined. The history in the log must begin with it.
    known_history: Arc<[Command]>,
    events: mpsc::UnboundedSender<StateEvent>,
}

/// Decodes the snapshot on disk.
fn decode_stored(path: &Path, bytes: &[u8]) -> Result<Applied, Error> {
    let damaged = |error: serde_json::Error| Error::Damaged { path: path.to_owned(), reason: error.to_string() };
    let Version { version } = serde_json::from_slice(bytes).map_err(damaged)?;
    Error::check_version(path, version, FORMAT_VERSION)?;
    serde_json::from_slice(bytes).map(|StoredSnapshot { applied, .. }| applied).map_err(damaged)
}

/// Reports a history that cannot belong to this mesh, or that is older than the known one. It stops Raft and the
/// member.
fn foreign_history(reason: String) -> io::Error {
    io::Error::other(format!("the leader sent data that does not continue the history of this mesh: {reason}"))
}

impl StateMachine {
    /// Opens the state machine with the last snapshot on disk. Raft then applies the log after it. The membership
    /// history must begin with `known_history`.
    ///
    /// # Errors
    /// Fails if the file is damaged, inaccessible or in use.
    pub fn open(
        path: &Path,
        known_history: Vec<Command>,
        events: mpsc::UnboundedSender<StateEvent>,
    ) -> Result<Self, Error> {
        Self::from_database(log::open_database(path)?, path, known_history, events)
    }

    /// Uses an open database for the snapshots. `path` is used in messages only.
    ///
    /// # Errors
    /// Fails if the snapshot is damaged or from another release.
    pub fn from_database(
        database: Database,
        path: &Path,
        known_history: Vec<Command>,
        events: mpsc::UnboundedSender<StateEvent>,
    ) -> Result<Self, Error> {
        let snapshots = SnapshotFile::new(database);
        let stored = snapshots.read().map_err(|error| Error::from_redb(path, error))?;
        let stored_bytes = stored.as_ref().map_or(0, Vec::len);
        let applied = stored.map_or_else(|| Ok(Applied::default()), |bytes| decode_stored(path, &bytes))?;
        let sizes = Arc::new(Mutex::new(Sizes::after_snapshot(stored_bytes, applied.last)));
        Ok(Self {
            applied: Arc::new(RwLock::new(applied)),
            snapshots,
            sizes,
            known_history: known_history.into(),
            events,
        })
    }

    /// Calls `read` with the current state.
    pub fn with_state<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        read(&self.applied.read().state)
    }

    /// Returns the position of the last applied log entry.
    #[must_use]
    pub fn applied(&self) -> Option<LogIdOf<TypeConfig>> {
        self.applied.read().last
    }

    /// Returns the index of the last applied log entry, and the digest of the state at that entry.
    pub(crate) fn digest(&self) -> (u64, u64) {
        let applied = self.applied.read();
        (applied.last.map_or(0, |id| id.index), applied.state.digest())
    }

    /// Returns true if the log after the last snapshot is larger than that snapshot. So snapshots cost no more than the
    /// changes between them, and the log is a small multiple of the state.
    pub(crate) fn is_snapshot_due(&self) -> bool {
        let sizes = self.sizes.lock();
        sizes.log > sizes.last_snapshot.max(MIN_LOG_BYTES)
    }

    /// Returns the lowest index that a snapshot must reach, so that a new member need not replay much of the log after it.
    /// A small mesh needs none.
    pub(crate) fn min_snapshot_index(&self) -> Option<u64> {
        let sizes = self.sizes.lock();
        let is_replay_long = sizes.log > (sizes.last_snapshot / REPLAY_DIVISOR).max(MIN_LOG_BYTES);
        if is_replay_long { Some(sizes.snapshot_index.map_or(0, |index| index + 1)) } else { sizes.snapshot_index }
    }

    /// Writes an encoded snapshot that ends at the entry `last` to the disk, and returns it.
    async fn store(&self, snapshot: Vec<u8>, last: Option<LogIdOf<TypeConfig>>) -> io::Result<Vec<u8>> {
        *self.sizes.lock() = Sizes::after_snapshot(snapshot.len(), last);
        let file = self.snapshots.clone();
        blocking::run(move || file.write(&snapshot).map(|()| snapshot)).await
    }

    /// Leaves the file in the form that earlier releases read, after Raft has stopped.
    pub(crate) fn close(&self) {
        if let Err(error) = self.snapshots.join_chunks() {
            tracing::warn!(%error, "the Raft snapshot stays in a form that releases before 0.4.0 refuse");
        }
    }

    /// Deletes the state, before Raft starts.
    pub(crate) fn clear(&self) -> io::Result<()> {
        *self.applied.write() = Applied::default();
        *self.sizes.lock() = Sizes::default();
        self.snapshots.replace(None)
    }

    /// Makes `state` the start of a new log, before Raft starts. This member is its only voter. Returns the position of
    /// the state, which the log begins after.
    pub(crate) fn restore(&self, state: State, raft_id: u64, node: Node) -> io::Result<LogIdOf<TypeConfig>> {
        let position = LogIdOf::<TypeConfig>::new(LeaderId::new_committed(1, raft_id), 1);
        let membership = Membership::new(vec![BTreeSet::from([raft_id])], BTreeMap::from([(raft_id, node)]));
        let membership = StoredMembershipOf::<TypeConfig>::new(Some(position), membership.map_err(io_error)?);
        *self.applied.write() = Applied { last: Some(position), membership, state };
        let snapshot = self.encode_snapshot::<TypeConfig>()?.snapshot;
        *self.sizes.lock() = Sizes::after_snapshot(snapshot.len(), Some(position));
        self.snapshots.replace(Some(&snapshot))?;
        Ok(position)
    }

    /// Returns a snapshot of the current state.
    fn encode_snapshot<C: MeshTypeConfig>(&self) -> io::Result<SnapshotOf<C, Vec<u8>>> {
        let applied = self.applied.read().clone();
        let meta = SnapshotMetaOf::<C> { last_log_id: applied.last, last_membership: applied.membership.clone() };
        // A buffer that has to grow is in memory twice. Base64 adds a third to the statements, and unused pages cost nothing.
        let Sizes { last_snapshot, log, .. } = *self.sizes.lock();
        let mut bytes = Vec::with_capacity(last_snapshot + log * 3 / 2 + MIN_LOG_BYTES);
        serde_json::to_writer(&mut bytes, &StoredSnapshot { version: FORMAT_VERSION, applied }).map_err(io_error)?;
        Ok(SnapshotOf::<C, Vec<u8>> { meta, snapshot: bytes })
    }

    fn notify(&self, event: StateEvent) {
        let _ = self.events.send(event);
    }
}

impl<C: MeshTypeConfig> RaftSnapshotBuilder<C> for StateMachine {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<C, Vec<u8>>, io::Error> {
        let machine = self.clone();
        let SnapshotOf::<C, _> { meta, snapshot } = blocking::run(move || machine.encode_snapshot::<C>()).await?;
        let snapshot = self.store(snapshot, meta.last_log_id).await?;
        Ok(SnapshotOf::<C, _> { meta, snapshot })
    }
}

impl<C: MeshTypeConfig> RaftStateMachine<C> for StateMachine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogIdOf<C>>, StoredMembershipOf<C>), io::Error> {
        let applied = self.applied.read();
        Ok((applied.last, applied.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<C>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.sizes.lock().log += match &entry.payload {
                EntryPayload::Normal(Command::Statements { statements }) => {
                    statements.iter().map(|statement| statement.0.len()).sum()
                }
                EntryPayload::Normal(Command::ChangeMembership { change }) => change.0.len(),
                _ => 0,
            };
            let mut applied = self.applied.write();
            applied.last = Some(entry.log_id);
            let known_changes = history::length(applied.state.membership_history());
            let (response, changes) = match entry.payload {
                EntryPayload::Blank => (CommandResponse::Applied, vec![]),
                EntryPayload::Normal(command) => applied.state.apply(command),
                EntryPayload::Membership(membership) => {
                    applied.membership = StoredMembershipOf::<C>::new(Some(entry.log_id), membership);
                    (CommandResponse::Applied, vec![])
                }
            };
            // Most commands are statements, which do not change the membership history.
            if history::length(applied.state.membership_history()) > known_changes {
                applied.state.check_common_history_from(&self.known_history, known_changes).map_err(foreign_history)?;
            }
            drop(applied);
            changes.into_iter().for_each(|change| self.notify(StateEvent::Changed(change)));
            if let Some(responder) = responder {
                responder.send(response);
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Self> {
        Some(self.clone())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMetaOf<C>, snapshot: Vec<u8>) -> Result<(), io::Error> {
        // Verifying the statements of a large mesh takes seconds.
        let decode = move || Ok((serde_json::from_slice::<StoredSnapshot>(&snapshot).map_err(io_error)?, snapshot));
        let (stored, snapshot) = blocking::run(decode).await?;
        if stored.version != FORMAT_VERSION {
            return Err(io::Error::other("the leader's snapshot is from another release"));
        }
        // Raft deletes the log up to the position in `meta`.
        if stored.applied.last != meta.last_log_id {
            return Err(foreign_history("its snapshot ends at another log entry than it says".into()));
        }
        stored.applied.state.check_common_history(&self.known_history).map_err(foreign_history)?;
        stored.applied.state.check_takeovers(&self.known_history).map_err(foreign_history)?;
        stored.applied.state.check_follows(&self.applied.read().state).map_err(foreign_history)?;
        self.store(snapshot, meta.last_log_id).await?;
        *self.applied.write() = stored.applied;
        self.notify(StateEvent::SnapshotInstalled);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<SnapshotOf<C, Vec<u8>>>, io::Error> {
        let Some(bytes) = self.snapshots.read().map_err(io_error)? else { return Ok(None) };
        Ok(Some(SnapshotOf::<C, Vec<u8>> { meta: snapshot_file::meta::<C>(&bytes)?, snapshot: bytes }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(index: u64) -> Option<LogIdOf<TypeConfig>> {
        Some(LogIdOf::<TypeConfig>::new(LeaderId::new_committed(1, 1), index))
    }

    fn open(path: &Path) -> StateMachine {
        StateMachine::open(path, vec![], mpsc::unbounded_channel().0).unwrap()
    }

    fn snapshot_at(index: u64) -> SnapshotOf<TypeConfig, Vec<u8>> {
        let folder = tempfile::tempdir().unwrap();
        let machine = open(&folder.path().join("state.redb"));
        let membership = Membership::new_with_defaults(vec![[1].into()], []);
        let membership = StoredMembershipOf::<TypeConfig>::new(at(index), membership);
        *machine.applied.write() = Applied { last: at(index), membership, state: State::default() };
        machine.encode_snapshot::<TypeConfig>().unwrap()
    }

    #[tokio::test]
    async fn a_snapshot_is_due_by_the_bytes_of_the_log() {
        let folder = tempfile::tempdir().unwrap();
        let mut machine = open(&folder.path().join("state.redb"));
        for (index, is_due) in [(1, false), (2, true)] {
            let statements = vec![crate::state::Blob(vec![0; MIN_LOG_BYTES / 2 + 1])];
            let payload = EntryPayload::Normal(Command::Statements { statements });
            let entry = openraft::Entry { log_id: at(index).unwrap(), payload };
            let entries = futures_util::stream::iter([Ok((entry, None))]);
            RaftStateMachine::<TypeConfig>::apply(&mut machine, entries).await.unwrap();
            assert_eq!(machine.is_snapshot_due(), is_due);
            assert_eq!(machine.min_snapshot_index().is_some(), is_due);
        }
        RaftSnapshotBuilder::<TypeConfig>::build_snapshot(&mut machine).await.unwrap();
        assert!(!machine.is_snapshot_due());
        assert_eq!(machine.min_snapshot_index(), Some(2), "a new member waits until Raft knows of this snapshot");
    }

    #[tokio::test]
    async fn a_snapshot_that_was_built_while_a_newer_one_was_installed_does_not_replace_it() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state.redb");
        let mut machine = open(&path);
        let SnapshotOf::<TypeConfig, _> { meta, snapshot } = snapshot_at(10);
        RaftStateMachine::<TypeConfig>::install_snapshot(&mut machine, &meta, snapshot).await.unwrap();

        let building = machine.encode_snapshot::<TypeConfig>().unwrap();
        let SnapshotOf::<TypeConfig, _> { meta, snapshot } = snapshot_at(20);
        RaftStateMachine::<TypeConfig>::install_snapshot(&mut machine, &meta, snapshot).await.unwrap();
        machine.snapshots.write(&building.snapshot).unwrap();

        let current = RaftStateMachine::<TypeConfig>::get_current_snapshot(&mut machine).await.unwrap();
        assert_eq!(current.unwrap().meta.last_log_id, at(20));
        drop(machine);
        assert_eq!(open(&path).applied.read().last, at(20), "the log begins after entry 20");
    }
}
