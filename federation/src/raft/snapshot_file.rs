//! The last Raft snapshot of a member, in a redb file of its own.
//!
//! openraft builds a snapshot in a task of its own, and may install a newer one from the leader meanwhile. The log then
//! begins after the newer one. So a snapshot never replaces a newer one here, whichever is written last.

use std::{io, sync::Arc};

use isthmus_base::disk::checksum;
use openraft::alias::{LogIdOf, SnapshotMetaOf, StoredMembershipOf};
use parking_lot::Mutex;
use redb::{
    Database, ReadTransaction, ReadableDatabase, ReadableTable, ReadableTableMetadata, TableDefinition,
    WriteTransaction,
};
use serde::{Deserialize, Serialize};

use super::{
    MeshTypeConfig, TypeConfig,
    log::{commit, io_error},
};

const SNAPSHOT: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("snapshot");
/// The bytes of a large snapshot. [`SNAPSHOT`] then has only its position, in a version that earlier releases refuse.
const CHUNKS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("chunks");
const CHUNKED_VERSION: u32 = 3;
/// The largest snapshot in one value. redb holds the old and the new value in memory, each rounded up to a power of two.
const MAX_WHOLE_BYTES: usize = 8_000_000;
/// A chunk fills a page of 64 KiB.
const CHUNK_BYTES: usize = 65_000;

/// The file. Clones share it.
#[derive(Clone)]
pub(super) struct SnapshotFile {
    database: Arc<Database>,
    /// The checksums of the last two snapshots, because a read may overlap a write. redb verifies its own checksums
    /// only when the file is opened, and a member may send the snapshot to another one weeks later.
    checksums: Arc<Mutex<Option<[u64; 2]>>>,
}

/// The position of a stored snapshot. The state is left out, because parsing it would verify everything in it again.
#[derive(Deserialize)]
struct Positioned {
    applied: Position,
}

#[derive(Serialize, Deserialize)]
struct Position {
    last: Option<LogIdOf<TypeConfig>>,
    membership: StoredMembershipOf<TypeConfig>,
}

fn position(bytes: &[u8]) -> io::Result<Position> {
    serde_json::from_slice(bytes).map(|Positioned { applied }| applied).map_err(io_error)
}

/// Returns the metadata of an encoded snapshot.
pub(super) fn meta<C: MeshTypeConfig>(bytes: &[u8]) -> io::Result<SnapshotMetaOf<C>> {
    position(bytes)
        .map(|Position { last, membership }| SnapshotMetaOf::<C> { last_log_id: last, last_membership: membership })
}

fn put(transaction: &WriteTransaction, bytes: Option<&[u8]>) -> io::Result<()> {
    transaction.delete_table(CHUNKS).map_err(io_error)?;
    let mut table = transaction.open_table(SNAPSHOT).map_err(io_error)?;
    match bytes {
        None => drop(table.remove("snapshot").map_err(io_error)?),
        Some(bytes) if bytes.len() <= MAX_WHOLE_BYTES => drop(table.insert("snapshot", bytes).map_err(io_error)?),
        Some(bytes) => {
            let header = serde_json::json!({ "version": CHUNKED_VERSION, "applied": position(bytes)? }).to_string();
            table.insert("snapshot", header.as_bytes()).map_err(io_error)?;
            let mut chunks = transaction.open_table(CHUNKS).map_err(io_error)?;
            for (number, chunk) in (0_u64..).zip(bytes.chunks(CHUNK_BYTES)) {
                chunks.insert(number, chunk).map_err(io_error)?;
            }
        }
    }
    Ok(())
}

impl SnapshotFile {
    pub(super) fn new(database: Database) -> Self {
        Self { database: Arc::new(database), checksums: Arc::default() }
    }

    /// Returns the stored snapshot.
    pub(super) fn read(&self) -> Result<Option<Vec<u8>>, redb::Error> {
        let transaction = self.database.begin_read()?;
        let known = *self.checksums.lock();
        let Some(bytes) = Self::read_unverified(&transaction)? else { return Ok(None) };
        match known {
            None => self.remember(&bytes),
            Some(known) if known.contains(&checksum(&bytes)) => {}
            Some(_) => return Err(redb::Error::Corrupted("the snapshot does not match its checksum".into())),
        }
        Ok(Some(bytes))
    }

    fn remember(&self, bytes: &[u8]) {
        let new = checksum(bytes);
        let mut known = self.checksums.lock();
        *known = Some([known.map_or(new, |[_, last]| last), new]);
    }

    fn read_unverified(transaction: &ReadTransaction) -> Result<Option<Vec<u8>>, redb::Error> {
        match transaction.open_table(CHUNKS) {
            Ok(chunks) => {
                let mut bytes = Vec::with_capacity(chunks.len()? as usize * CHUNK_BYTES);
                for chunk in chunks.iter()? {
                    bytes.extend_from_slice(chunk?.1.value());
                }
                return Ok(Some(bytes));
            }
            Err(redb::TableError::TableDoesNotExist(_)) => {}
            Err(error) => return Err(error.into()),
        }
        match transaction.open_table(SNAPSHOT) {
            Ok(table) => Ok(table.get("snapshot")?.map(|value| value.value().to_vec())),
            Err(redb::TableError::TableDoesNotExist(_)) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Replaces the stored snapshot by any other one, or by none.
    pub(super) fn replace(&self, bytes: Option<&[u8]>) -> io::Result<()> {
        let transaction = self.database.begin_write().map_err(io_error)?;
        put(&transaction, bytes)?;
        self.remember(bytes.unwrap_or_default());
        commit(&self.database, transaction).map_err(io_error)
    }

    /// Joins the chunks of a large snapshot, so that earlier releases can open the file.
    pub(super) fn join_chunks(&self) -> io::Result<()> {
        let transaction = self.database.begin_write().map_err(io_error)?;
        if transaction.delete_table(CHUNKS).map_err(io_error)?
            && let Some(bytes) = self.read().map_err(io_error)?
        {
            transaction
                .open_table(SNAPSHOT)
                .map_err(io_error)?
                .insert("snapshot", bytes.as_slice())
                .map_err(io_error)?;
            commit(&self.database, transaction).map_err(io_error)?;
        }
        Ok(())
    }

    /// Stores a snapshot unless the stored one is newer.
    pub(super) fn write(&self, bytes: &[u8]) -> io::Result<()> {
        let last = position(bytes)?.last;
        let transaction = self.database.begin_write().map_err(io_error)?;
        {
            let table = transaction.open_table(SNAPSHOT).map_err(io_error)?;
            let stored = table.get("snapshot").map_err(io_error)?.map(|value| position(value.value())).transpose()?;
            if stored.is_some_and(|stored| stored.last > last) {
                return Ok(());
            }
        }
        put(&transaction, Some(bytes))?;
        self.remember(bytes);
        commit(&self.database, transaction).map_err(io_error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshots_in_one_value_and_in_chunks_replace_each_other() {
        let folder = tempfile::tempdir().unwrap();
        let file = SnapshotFile::new(Database::create(folder.path().join("state.redb")).unwrap());
        for size in [MAX_WHOLE_BYTES, 10, MAX_WHOLE_BYTES + 2 * CHUNK_BYTES, MAX_WHOLE_BYTES] {
            let applied = Position { last: None, membership: Default::default() };
            let snapshot = serde_json::json!({ "applied": applied, "rest": "x".repeat(size) }).to_string().into_bytes();
            file.write(&snapshot).unwrap();
            assert!(file.read().unwrap() == Some(snapshot), "{size}");
        }
        let last = file.read().unwrap().unwrap();
        file.join_chunks().unwrap();
        let table = file.database.begin_read().unwrap().open_table(SNAPSHOT).unwrap();
        assert!(table.get("snapshot").unwrap().unwrap().value() == last, "earlier releases read this value");
    }

    #[test]
    fn a_snapshot_that_changes_while_the_file_is_open_is_not_returned() {
        let folder = tempfile::tempdir().unwrap();
        let file = SnapshotFile::new(Database::create(folder.path().join("state.redb")).unwrap());
        file.replace(Some(b"eject".as_slice())).unwrap();
        let transaction = file.database.begin_write().unwrap();
        put(&transaction, Some(b"Eject".as_slice())).unwrap();
        transaction.commit().unwrap();
        assert!(matches!(file.read(), Err(redb::Error::Corrupted(_))));
    }
}
