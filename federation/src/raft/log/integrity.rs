//! Notices damage in the redb files of a member.
//!
//! redb has a checksum of each page, with its keys and values, and verifies all of them when a file is opened. It does
//! not verify a page that it reads later, and gives a damaged page a valid checksum when it writes the page again. So
//! the entries of the log, its vote and its positions have checksums of their own. Those that a release before 0.4.0
//! wrote have none, until the next snapshot or election replaces them.

use std::{io, path::Path};

use isthmus_base::disk::checksum;
use openraft::alias::LogIdOf;
use redb::{Database, ReadableDatabase, ReadableTable, WriteTransaction};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{LOG, Log, META, io_error};
use crate::{error::Error, raft::TypeConfig};

/// The position of a log entry, without its content.
#[derive(Deserialize)]
pub(super) struct Positioned {
    pub(super) log_id: LogIdOf<TypeConfig>,
}

/// Commits a transaction so that later damage cannot undo it.
///
/// After a crash, redb takes a damaged last commit for an incomplete one, and silently returns to the commit before it.
/// An empty second commit makes both the same. It costs a second sync, as redb's two-phase commit does, which one
/// flipped bit in the header can still undo.
pub(crate) fn commit(database: &Database, transaction: WriteTransaction) -> Result<(), redb::Error> {
    transaction.commit()?;
    Ok(database.begin_write()?.commit()?)
}

/// Encodes a struct with its checksum.
pub(super) fn encode(value: &impl Serialize) -> io::Result<Vec<u8>> {
    Ok(checksum::append(serde_json::to_vec(value)?))
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    checksum::verify(bytes).map_err(|_| io::Error::other("a record of the log does not match its checksum"))?;
    serde_json::from_slice(bytes).map_err(io_error)
}

impl Log {
    /// Returns what is wrong with the first record that has changed, or that is under the wrong key.
    pub(super) fn find_damage(&self) -> Result<Option<String>, redb::Error> {
        let transaction = self.0.begin_read()?;
        let meta = transaction.open_table(META)?;
        for record in meta.iter()? {
            let (key, value) = record?;
            if checksum::verify(value.value()).is_err() {
                return Ok(Some(format!("its record `{}` does not match its checksum", key.value())));
            }
        }
        let entries = transaction.open_table(LOG)?;
        for entry in entries.iter()? {
            let (index, value) = entry?;
            let index = index.value();
            if !decode::<Positioned>(value.value()).is_ok_and(|entry| entry.log_id.index == index) {
                return Ok(Some(format!("entry {index} does not match its checksum or its key")));
            }
        }
        Ok(None)
    }

    /// Checks that the snapshot in `path`, which ends at `snapshot`, has the entries that the log has dropped.
    ///
    /// # Errors
    /// Fails with [`Error::Damaged`] if that file was emptied, removed, or replaced by an older one.
    pub fn check_follows(&self, snapshot: Option<LogIdOf<TypeConfig>>, path: &Path) -> Result<(), Error> {
        let purged = self.meta::<LogIdOf<TypeConfig>>("purged").map_err(|error| Error::Raft(error.to_string()))?;
        match purged {
            Some(purged) if snapshot.is_none_or(|snapshot| snapshot.index < purged.index) => {
                let reason = format!("it lacks the snapshot of the entries up to {}", purged.index);
                Err(Error::Damaged { path: path.to_owned(), reason })
            }
            _ => Ok(()),
        }
    }
}
