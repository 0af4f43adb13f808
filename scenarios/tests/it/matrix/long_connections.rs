//! Connections that stay open: they outlive what plain TCP outlives, and those that stall hold up nothing else.

use std::time::Duration;

use futures_util::future::join_all;
use isthmus_localmesh::wan::settings::LinkChange;
use rustix::process::{Pid, Signal, kill_process};

use crate::matrix::{
    echo_connection::EchoConnection,
    measurement::Measurement,
    network::{FALLBACK, NEAREST},
    scenario::Results,
    test_mesh::{CLIENT_CLUSTER, TestMesh},
};

/// Twice as many as filled all tunnels when streams shared their windows.
const STALLED_READERS: usize = 32;

/// A connection that sends during an event, and one that is idle.
pub struct Connections {
    pub busy: EchoConnection,
    idle: EchoConnection,
}

impl Connections {
    pub async fn open(test: &TestMesh) -> Self {
        Self { busy: EchoConnection::open(test).await, idle: EchoConnection::open(test).await }
    }

    /// Checks that both go on. The busy one must have sent.
    pub async fn assert_alive(&mut self) -> String {
        self.busy.expect_echo().await;
        self.idle.send().await;
        self.idle.expect_echo().await;
        "a busy and an idle TCP connection went on".into()
    }
}

/// The link is away for 20 s. Requests leave the cluster as fast as without open connections.
pub async fn outage(test: &TestMesh) -> Results {
    let measurement = Measurement::ratings(test).await;
    let mut connections = Connections::open(test).await;
    let event_at = measurement.now();
    test.mesh.cut(CLIENT_CLUSTER, NEAREST);
    connections.busy.send().await;
    measurement.run_for(20).await;
    let healed_at = measurement.now();
    test.mesh.heal();
    let note = connections.assert_alive().await;
    test.wait_until_served_by(NEAREST, 1.0).await;
    let result = measurement.finish().await.assert_unharmed();
    Results { note, ..result.assert_ejected(NEAREST, event_at, Some(healed_at)) }
}

/// A stopped process. It continues when this is dropped, also if the scenario fails.
struct Frozen(Pid);

impl Frozen {
    fn gateway_of(test: &TestMesh, cluster: &str) -> Self {
        let processes = test.mesh.supervisor.processes();
        let gateway = processes.iter().find(|process| process.cluster.as_str() == cluster && process.name == "gateway");
        let pid =
            gateway.and_then(|gateway| Pid::from_raw(i32::try_from(gateway.pid?).ok()?)).expect("the gateway runs");
        kill_process(pid, Signal::STOP).expect("the gateway is stopped");
        Self(pid)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        let _ = kill_process(self.0, Signal::CONT);
    }
}

/// The gateway of the nearest cluster does not run for 5 s, while its kernel still acknowledges TCP.
pub async fn frozen_gateway(test: &TestMesh) -> Results {
    let measurement = Measurement::ratings(test).await;
    let mut connections = Connections::open(test).await;
    let event_at = measurement.now();
    let frozen = Frozen::gateway_of(test, NEAREST);
    connections.busy.send().await;
    measurement.run_for(5).await;
    let thawed_at = measurement.now();
    drop(frozen);
    let note = connections.assert_alive().await;
    test.wait_until_served_by(NEAREST, 1.0).await;
    let result = measurement.finish().await.assert_unharmed();
    Results { note, ..result.assert_ejected(NEAREST, event_at, Some(thawed_at)) }
}

/// The round trip rises from 30 to 600 ms without loss. Requests have no other cluster, so they must wait.
pub async fn round_trip_jumps(test: &TestMesh) -> Results {
    test.apply_policy(CLIENT_CLUSTER, &format!("  constraints: {{never: [{FALLBACK}]}}\n")).await;
    let measurement = Measurement::ratings(test).await;
    let mut connections = Connections::open(test).await;
    let slow = LinkChange { delay_us: Some(300_000), ..LinkChange::default() };
    test.mesh.change_links_between(CLIENT_CLUSTER, NEAREST, slow);
    connections.busy.send().await;
    measurement.run_for(10).await;
    let note = connections.assert_alive().await;
    let result = measurement.finish().await.assert_no_failures();
    assert!(!result.health.any_ejected(), "a slow cluster was ejected");
    Results { note, ..result.results() }
}

/// Clients of another service stop reading, beside the load. The figures are those of the time after they have stalled.
pub async fn stalled_readers(test: &TestMesh) -> Results {
    let measurement = Measurement::ratings(test).await;
    let mut readers = join_all((0..STALLED_READERS).map(|_| EchoConnection::open(test))).await;
    join_all(readers.iter_mut().map(EchoConnection::stall)).await;
    let stalled_at = measurement.now();
    measurement.run_for(10).await;
    let result = measurement.finish().await.assert_no_failures().within(stalled_at, Duration::MAX).assert_unharmed();
    assert!(!result.health.any_ejected(), "the cluster of the stalled streams was ejected");
    let share = result.traffic_share(NEAREST, stalled_at, Duration::MAX);
    assert!(share > 0.9, "{NEAREST} answered only {share:.2} of the requests");
    Results { note: format!("{:.0} % of the requests stayed on the same link", share * 100.0), ..result.results() }
}
