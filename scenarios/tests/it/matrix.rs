//! The failover matrix: scenarios in which a cluster fails completely or in part, each with real processes under load.
//! A control load on a local service measures the machine itself.
//!
//! `benches/failover/measure` runs all scenarios several times with a release build and writes `benches/failover/RESULTS.md`. The
//! fast ones run with every `cargo test`. `ISTHMUS_ROWS=word,word` selects scenarios by words of their names; it is an
//! error if none matches.

mod clock;
mod cluster_failure;
mod echo_connection;
mod federation;
mod health;
mod health_recorder;
mod long_connections;
mod measurement;
mod network;
mod operations;
mod scenario;
mod test_mesh;
mod transport;

use scenario::{Environment, Scenario, scenarios};

/// Two meshes at the same time would affect each other's latencies.
static MESH_LOCK: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fast_rows_on_loopback_hold() {
    let _alone = MESH_LOCK.lock().await;
    scenario::run(
        scenarios().into_iter().filter(|scenario| scenario.fast && scenario.environment == Environment::Processes),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fast_rows_on_the_emulated_network_hold() {
    let _alone = MESH_LOCK.lock().await;
    scenario::run(
        scenarios().into_iter().filter(|scenario| scenario.fast && scenario.environment == Environment::Network),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes many minutes and needs an idle machine; benches/failover/measure runs it"]
async fn every_row_holds() {
    scenario::run(scenarios().into_iter()).await;
}

#[test]
fn row_names_are_unique() {
    let mut names: Vec<_> = scenarios().iter().map(|scenario: &Scenario| scenario.name).collect();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), scenarios().len());
}
