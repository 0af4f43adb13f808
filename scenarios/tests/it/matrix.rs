//! The failover matrix: scenarios in which a cluster fails completely or in part, each with real processes under load.
//! A control load on a local service measures the machine itself.
//!
//! `./test.sh --all` checks the outcomes of the fast scenarios. `benches/failover/measure` runs all of them with a release
//! build, and also judges their times. `ISTHMUS_ROWS=word,word` selects scenarios by words of their names; it is an error if
//! none matches.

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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fast_rows_on_loopback_hold() {
    scenario::run(
        scenarios().into_iter().filter(|scenario| scenario.fast && scenario.environment == Environment::Processes),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fast_rows_on_the_emulated_network_hold() {
    scenario::run(
        scenarios().into_iter().filter(|scenario| scenario.fast && scenario.environment == Environment::Network),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a benchmark; see docs/development/benchmarks.md"]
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
