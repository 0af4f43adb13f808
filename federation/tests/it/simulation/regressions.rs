//! Defects of production code that the simulation found. Each test has seeds that fail without the correction.

use std::path::Path;

use isthmus_federation::{
    raft::{LeaderId, log::Log},
    state::Command,
};
use openraft::{
    Entry, EntryPayload,
    alias::LogIdOf,
    rt::AsyncRuntime,
    storage::{IOFlushed, LogState, RaftLogStorage},
    vote::RaftLeaderIdExt,
};
use openraft_rt_sim::SimRuntime;

use crate::simulation::{
    disk::Disk,
    report,
    scenario::{DEFAULT_SCENARIO, run},
    types::SimTypeConfig,
};

fn assert_no_violation(seeds: &[u64]) {
    for seed in seeds {
        let outcome = run(*seed, DEFAULT_SCENARIO, false);
        assert!(outcome.violation.is_none(), "{}", report(*seed, &outcome).unwrap_or_default());
    }
}

#[test]
fn a_raft_call_to_a_wiped_member_is_not_answered_by_its_replacement() {
    assert_no_violation(&[3, 5, 9]);
}

#[test]
fn a_member_cannot_replace_another_with_its_own_token() {
    assert_no_violation(&[2, 4, 7]);
}

#[test]
fn a_member_that_catches_up_ignores_older_keys_of_a_cluster() {
    assert_no_violation(&[10, 29, 78]);
}

#[test]
fn statements_relayed_back_to_a_restarted_member_are_still_committed() {
    assert_no_violation(&[1552, 1969]);
}

#[test]
fn statements_of_a_reinstalled_cluster_are_committed_while_its_member_catches_up() {
    assert_no_violation(&[1070]);
}

fn open(disk: &Disk) -> Log {
    let database = redb::Builder::new().create_with_backend(disk.open("log.redb")).unwrap();
    Log::from_database(database, Path::new("log.redb")).unwrap()
}

fn at(term: u64, index: u64) -> LogIdOf<SimTypeConfig> {
    LogIdOf::<SimTypeConfig>::new(LeaderId::new_committed(term, 1), index)
}

/// Seeds 107 and 211 found this when a purge took two transactions.
#[test]
fn a_power_cut_during_a_purge_leaves_a_usable_log() {
    let empty = || EntryPayload::Normal(Command::Statements { statements: vec![] });
    SimRuntime::with_seed(0).block_on(async {
        for syncs in 0..8 {
            let disk = Disk::new(u64::from(syncs));
            let mut log = open(&disk);
            let entries = (0..30).map(|index| Entry { log_id: at(1, index), payload: empty() });
            RaftLogStorage::<SimTypeConfig>::append(&mut log, entries, IOFlushed::noop()).await.unwrap();
            disk.cut_after(syncs);
            // After the installation of a snapshot, the purge goes beyond the end of the log.
            let _ = RaftLogStorage::<SimTypeConfig>::purge(&mut log, at(2, 50)).await;
            drop(log);
            disk.cut();
            let state: LogState<SimTypeConfig> = open(&disk).get_log_state().await.unwrap();
            assert!(state.last_log_id >= state.last_purged_log_id, "cut at sync {syncs}: {state:?}");
        }
    });
}
