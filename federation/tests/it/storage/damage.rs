//! A damaged file gives the same content or a refusal, also if an earlier release wrote it.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use isthmus_federation::{
    Error,
    raft::{TypeConfig, log::Log},
};
use openraft::{
    alias::EntryOf,
    storage::{IOFlushed, RaftLogReader, RaftLogStorage},
};
use redb::{Database, ReadableTable, TableDefinition};

use super::open_state;

/// Unpacks the files of a released member, and returns their directory.
fn released_files(release: &str, folder: &Path) -> PathBuf {
    let archive = format!("{}/../scenarios/tests/releases/data/{release}/state.tar.xz", env!("CARGO_MANIFEST_DIR"));
    assert!(Command::new("tar").args(["-xf", &archive, "-C"]).arg(folder).status().unwrap().success());
    folder.join("state/clusters/us-east/federation")
}

async fn entries(log: &mut Log) -> Vec<EntryOf<TypeConfig>> {
    RaftLogReader::<TypeConfig>::try_get_log_entries(log, ..).await.unwrap()
}

/// Appends a copy of the last entry, and returns its index.
async fn append_entry(log: &mut Log) -> u64 {
    let mut entry = entries(log).await.pop().unwrap();
    entry.log_id.index += 1;
    let index = entry.log_id.index;
    RaftLogStorage::<TypeConfig>::append(log, [entry], IOFlushed::noop()).await.unwrap();
    index
}

async fn log_content(path: &Path) -> Result<String, Error> {
    let mut log = Log::open(path, false)?;
    let vote = RaftLogReader::<TypeConfig>::read_vote(&mut log).await.unwrap();
    let committed = RaftLogStorage::<TypeConfig>::read_committed(&mut log).await.unwrap();
    Ok(serde_json::to_string(&(vote, committed, entries(&mut log).await)).unwrap())
}

/// Flips each bit of the byte that selects redb's last commit, and seeded bits of the header and of all bytes in use.
async fn assert_same_or_refused(path: &Path, original: &[u8], case: &str) {
    std::fs::write(path, original).unwrap();
    let expected = log_content(path).await.unwrap();
    let used: Vec<_> = (0..original.len()).filter(|at| ![0, 0xff].contains(&original[*at])).collect();
    let mut random = fastrand::Rng::with_seed(7);
    let mut bits: Vec<usize> = (72..80).collect();
    bits.extend((0..16).map(|_| random.usize(..320 * 8)));
    bits.extend((0..40).map(|_| used[random.usize(..used.len())] * 8 + random.usize(..8)));
    let mut refused = 0;
    for bit in bits {
        let mut bytes = original.to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        std::fs::write(path, bytes).unwrap();
        match log_content(path).await {
            Ok(content) => assert!(content == expected, "{case}: bit {bit} changes the log"),
            Err(Error::Damaged { .. }) => refused += 1,
            Err(error) => panic!("{case}: bit {bit} gives the wrong remedy: {error}"),
        }
    }
    assert!(refused > 0, "{case}");
}

#[tokio::test]
async fn a_flipped_bit_never_changes_the_log_of_any_release() {
    for release in ["0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0"] {
        let folder = tempfile::tempdir().unwrap();
        let path = released_files(release, folder.path()).join("log.redb");
        let mut log = Log::open(&path, false).unwrap();
        append_entry(&mut log).await;
        let killed = std::fs::read(&path).unwrap();
        drop(log);
        let stopped = std::fs::read(&path).unwrap();
        assert_same_or_refused(&path, &killed, &format!("{release}, killed")).await;
        assert_same_or_refused(&path, &stopped, &format!("{release}, stopped")).await;
    }
}

#[tokio::test]
async fn a_changed_entry_or_key_is_refused_although_its_page_has_a_valid_checksum() {
    for changes_key in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let path = released_files("0.3.0", folder.path()).join("log.redb");
        let index = append_entry(&mut Log::open(&path, false).unwrap()).await;
        let database = Database::open(&path).unwrap();
        let transaction = database.begin_write().unwrap();
        let mut table = transaction.open_table(TableDefinition::<u64, &[u8]>::new("log")).unwrap();
        let mut entry = table.get(index).unwrap().unwrap().value().to_vec();
        serde_json::from_slice::<EntryOf<TypeConfig>>(&entry).expect("earlier releases skip the checksum");
        if !changes_key {
            *entry.iter_mut().find(|byte| byte.is_ascii_digit()).unwrap() ^= 1;
        }
        table.insert(index + u64::from(changes_key), entry.as_slice()).unwrap();
        drop(table);
        transaction.commit().unwrap();
        drop(database);
        assert!(matches!(Log::open(&path, false), Err(Error::Damaged { .. })));
    }
}

#[tokio::test]
async fn an_emptied_snapshot_file_is_refused_once_the_log_has_dropped_entries() {
    let folder = tempfile::tempdir().unwrap();
    let dir = released_files("0.3.0", folder.path());
    let mut log = Log::open(&dir.join("log.redb"), false).unwrap();
    let first = entries(&mut log).await[0].log_id;
    RaftLogStorage::<TypeConfig>::purge(&mut log, first).await.unwrap();
    let path = dir.join("state.redb");
    log.check_follows(Some(first), &path).unwrap();
    std::fs::write(&path, "").unwrap();
    let text = log.check_follows(open_state(&path).unwrap().applied(), &path).unwrap_err().to_string();
    assert!(text.contains("state.redb is damaged") && text.contains("join again"), "{text}");
}
