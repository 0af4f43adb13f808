//! The files of a member that it does not use: each is refused with a message that names the file and a remedy. Only a
//! damaged one is given up.

mod damage;

use std::path::Path;

use isthmus_federation::{
    Error,
    raft::{log::Log, state_machine::StateMachine},
};
use redb::{Database, TableDefinition};

fn open_state(path: &Path) -> Result<StateMachine, Error> {
    StateMachine::open(path, vec![], tokio::sync::mpsc::unbounded_channel().0)
}

#[tokio::test]
async fn a_truncated_or_missing_log_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log.redb");
    drop(Log::open(&path, true).expect("a new log is created"));
    drop(Log::open(&path, false).expect("the log is opened again"));
    let whole = std::fs::read(&path).unwrap();
    for length in [0, 100, whole.len() / 2] {
        std::fs::write(&path, &whole[..length]).unwrap();
        let error = Log::open(&path, false).err().expect("a truncated file is refused");
        let text = error.to_string();
        assert!(
            matches!(error, Error::Damaged { .. }) && text.contains("log.redb") && text.contains("join again"),
            "{text}"
        );
    }
    std::fs::remove_file(&path).unwrap();
    assert!(Log::open(&path, false).is_err(), "a missing file is refused");
}

/// Checks that the message names the file and does not ask to give it up.
fn assert_kept(error: Option<Error>, file: &str, reason: &str) {
    let text = error.expect("the file is refused").to_string();
    assert!(text.contains(file) && text.contains(reason) && text.contains("no data is lost"), "{text}");
    assert!(!text.contains("damaged") && !text.contains("away"), "{text}");
}

#[tokio::test]
async fn files_that_another_process_has_open_are_not_called_damaged() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("log.redb");
    let state = folder.path().join("state.redb");
    let _other_process = (Log::open(&log, true).unwrap(), open_state(&state).unwrap());
    assert_kept(Log::open(&log, false).err(), "log.redb", "in use by another process");
    assert_kept(open_state(&state).err(), "state.redb", "in use by another process");
}

fn write(path: &Path, table: &str, key: &str, value: &[u8]) {
    let database = Database::create(path).unwrap();
    let transaction = database.begin_write().unwrap();
    transaction.open_table(TableDefinition::<&str, &[u8]>::new(table)).unwrap().insert(key, value).unwrap();
    transaction.commit().unwrap();
}

#[tokio::test]
async fn files_of_a_later_release_are_not_called_damaged() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("log.redb");
    let state = folder.path().join("state.redb");
    write(&log, "meta", "version", b"3");
    write(&state, "snapshot", "snapshot", br#"{"version":3,"applied":"in another form"}"#);
    assert_kept(Log::open(&log, false).err(), "log.redb", "from another release");
    assert_kept(open_state(&state).err(), "state.redb", "from another release");
}
