//! The scenarios: how they are defined, run and printed.

use std::{future::Future, panic::AssertUnwindSafe, pin::Pin, time::Duration};

use futures_util::FutureExt;

use crate::matrix::{
    clock, cluster_failure, federation, health, long_connections, network, operations, test_mesh::TestMesh, transport,
};

/// Where a scenario runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Environment {
    /// Processes on loopback addresses.
    Processes,
    /// Clusters in network namespaces, with the emulated network.
    Network,
    /// The same, and eu-west offers transit.
    Transit,
}

/// Results of a scenario.
#[derive(Clone, Debug, Default)]
pub struct Results {
    /// Number of requests.
    pub requests: usize,
    /// Number of failed requests.
    pub failed: usize,
    /// Maximum latency.
    pub max_latency: Duration,
    /// Maximum latency of the control load, which is not affected by the event.
    pub control_latency: Duration,
    /// Total time in which requests failed or were slow.
    pub disturbed_time: Duration,
    /// From the event until the last byte was sent to the cluster.
    pub last_sent_after: Option<Duration>,
    /// From the event until the cluster was ejected.
    pub ejected_after: Option<Duration>,
    /// From the end of the event until the cluster answered a request again.
    pub returned_after: Option<Duration>,
    /// Further results, as text.
    pub note: String,
}

type ScenarioFuture<'a> = Pin<Box<dyn Future<Output = Results> + Send + 'a>>;

/// A scenario.
#[derive(Clone, Copy)]
pub struct Scenario {
    /// What happens.
    pub name: &'static str,
    /// Where it runs.
    pub environment: Environment,
    /// True if it is fast enough for every test run.
    pub fast: bool,
    function: for<'a> fn(&'a TestMesh) -> ScenarioFuture<'a>,
}

macro_rules! scenario {
    ($environment:ident, $fast:literal, $name:literal, $function:path) => {
        Scenario {
            name: $name,
            environment: Environment::$environment,
            fast: $fast,
            function: |test| Box::pin($function(test)),
        }
    };
}

/// All scenarios.
pub fn scenarios() -> Vec<Scenario> {
    vec![
        scenario!(Processes, true, "every process of a cluster dies", cluster_failure::all_processes_die),
        scenario!(
            Processes,
            true,
            "the applications of one's own cluster die, their sidecars live",
            cluster_failure::local_applications_die
        ),
        scenario!(
            Processes,
            false,
            "a survivor dies while it carries another's load",
            cluster_failure::fallback_cluster_dies
        ),
        scenario!(Processes, false, "a cluster comes back empty-handed", cluster_failure::restart_without_endpoints),
        scenario!(Processes, false, "a cluster comes back with its clock an hour off", clock::wrong_clock),
        scenario!(
            Processes,
            false,
            "the machine stalls for a second, three clusters look dead at once",
            cluster_failure::machine_stalls
        ),
        scenario!(Processes, false, "a reinstalled cluster takes its old name", cluster_failure::cluster_reinstalled),
        scenario!(
            Processes,
            true,
            "its control and federation member die, its workloads live",
            federation::control_unreachable
        ),
        scenario!(Processes, false, "the same for a minute", federation::control_unreachable_for_a_minute),
        scenario!(Processes, false, "only its federation member dies", federation::federation_member_down),
        scenario!(Processes, true, "the federation loses its quorum", federation::no_quorum),
        scenario!(Processes, false, "all its members die", federation::no_members),
        scenario!(Processes, false, "two thirds of a cluster's endpoints become unready", health::partly_unready),
        scenario!(Processes, true, "a cluster answers with errors", health::errors),
        scenario!(Processes, false, "a cluster answers ten times slower", health::slow),
        scenario!(
            Processes,
            false,
            "a cluster is drained, and dies in the middle of it",
            operations::drained_cluster_dies
        ),
        scenario!(Network, true, "UDP dies under load, and returns", transport::udp_dies),
        scenario!(Network, true, "it falls silent: packets lost both ways", network::all_packets_lost),
        scenario!(
            Network,
            false,
            "the network between two clusters is cut, both still see the third",
            network::cut_between_two
        ),
        scenario!(Network, false, "one direction only is cut", network::cut_one_way),
        scenario!(Network, false, "a link flaps every 3 s", network::link_flaps),
        scenario!(Network, false, "UDP is dead from the start", transport::udp_dead_from_start),
        scenario!(Network, false, "TCP is blocked", transport::tcp_blocked),
        scenario!(Network, false, "an outage of 20 s under open connections", long_connections::outage),
        scenario!(Network, false, "the gateway of a cluster is frozen for 5 s", long_connections::frozen_gateway),
        scenario!(
            Network,
            false,
            "the round trip to the only cluster jumps to 600 ms",
            long_connections::round_trip_jumps
        ),
        scenario!(Network, false, "32 clients stop reading", long_connections::stalled_readers),
        scenario!(Transit, false, "a link is cut, and a third cluster gives transit", transport::transit),
        scenario!(Transit, false, "a link is cut, and a constraint forbids transit", transport::transit_forbidden),
    ]
}

/// Runs the scenarios, one environment after the other, and prints their results. Fails at the end if one of them did.
pub async fn run(scenarios: impl Iterator<Item = Scenario>) {
    let filters = std::env::var("ISTHMUS_ROWS").unwrap_or_default();
    let filters: Vec<_> = filters.split(',').filter(|filter| !filter.is_empty()).collect();
    let is_selected =
        |scenario: &Scenario| filters.is_empty() || filters.iter().any(|filter| scenario.name.contains(filter));
    let mut selected: Vec<_> = scenarios.filter(is_selected).collect();
    assert!(!selected.is_empty(), "no scenario of this test has any of {filters:?} in its name");
    selected.sort_by_key(|scenario| scenario.environment);
    let mut failed = vec![];
    for environment in [Environment::Processes, Environment::Network, Environment::Transit] {
        let selected: Vec<_> = selected.iter().filter(|scenario| scenario.environment == environment).collect();
        if selected.is_empty() {
            continue;
        }
        let test = TestMesh::start(environment).await;
        for scenario in selected {
            println!("-- {}", scenario.name);
            // A failed scenario does not stop the others.
            let outcome = AssertUnwindSafe(async {
                test.reset().await;
                (scenario.function)(&test).await
            });
            match outcome.catch_unwind().await {
                Ok(results) => print_results(scenario, &results),
                Err(_) => {
                    println!("-- {} FAILED", scenario.name);
                    failed.push(scenario.name);
                    test.record_ejection(true);
                    test.start_all();
                }
            }
        }
        test.stop().await;
    }
    assert!(failed.is_empty(), "failed scenarios: {failed:?}");
}

/// Prints one line, which `benches/failover/measure` parses.
fn print_results(scenario: &Scenario, results: &Results) {
    let millis = |time: Option<Duration>| time.map_or_else(|| "-".into(), |time| time.as_millis().to_string());
    println!(
        "ROW|{}|{}|{}|{}|{}|{}|{}|{}|{}|{}",
        scenario.name,
        results.requests,
        results.failed,
        results.max_latency.as_millis(),
        results.control_latency.as_millis(),
        results.disturbed_time.as_millis(),
        millis(results.last_sent_after),
        millis(results.ejected_after),
        millis(results.returned_after),
        results.note,
    );
}
