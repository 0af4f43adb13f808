//! Clusters with a wrong clock, simulated with libfaketime.

use std::{path::PathBuf, process::Child};

use isthmus_client::admin;
use isthmus_localmesh::plan::process::Process;
use serde_json::Value;

use crate::{
    matrix::{
        measurement::Measurement,
        scenario::Results,
        test_mesh::{CLIENT_CLUSTER, NEAREST, TIMEOUT, TestMesh},
    },
    support::{binary, eventually},
};

/// The cluster restarts with its clock an hour ahead, then an hour behind: certificates are not valid yet, so it gets
/// no traffic. With the correct clock it recovers. When the clock changes while it runs, nothing happens: heartbeats do
/// not depend on it.
pub async fn wrong_clock(test: &TestMesh) -> Results {
    let measurement = Measurement::ratings(test).await;
    let died_at = measurement.now();
    test.mesh.kill(NEAREST, &[]).await;
    let killed_at = measurement.now();
    test.mesh.wait_for_health(CLIENT_CLUSTER, NEAREST, "dead", TIMEOUT).await;
    restart_with_wrong_clock(test, &measurement, "+1h", CLIENT_CLUSTER).await;
    // With its clock an hour behind, this cluster rejects the certificates of the others.
    restart_with_wrong_clock(test, &measurement, "-1h", NEAREST).await;
    let corrected_at = measurement.now();
    let clock = SkewedCluster::start(test, "+0");
    test.wait_until_served_by(NEAREST, 1.0).await;
    for offset in ["+1h", "-1h"] {
        clock.set_offset(offset);
        measurement.run_for(8).await;
        let status = test.mesh.cluster_status(CLIENT_CLUSTER, NEAREST).await.expect("control responds");
        assert_eq!(status["standing"], "alive", "heartbeats do not depend on the clock, {offset}: {status}");
        assert!(status["lease_age_ms"].as_u64() < Some(4_000), "{offset}: {status}");
    }
    let result = measurement.finish().await.assert_unharmed();
    drop(clock);
    test.mesh.start(NEAREST, &[]);
    let early_share = result.traffic_share(NEAREST, killed_at, corrected_at);
    assert!(early_share.abs() < f64::EPSILON, "the cluster got {early_share:.3} of the requests with a wrong clock");
    let note = "certificates were rejected with a clock an hour ahead and an hour behind; heartbeats of the running \
         cluster continued with both"
        .into();
    Results { note, ..result.assert_ejected(NEAREST, died_at, Some(corrected_at)) }
}

/// Restarts the cluster with a wrong clock for a while: a gateway logs why it rejects connections, both clusters report
/// why there is no path, and no traffic returns.
async fn restart_with_wrong_clock(
    test: &TestMesh,
    measurement: &Measurement<'_>,
    offset: &str,
    rejecting_cluster: &str,
) {
    let log = test.mesh.state.log_file(&test.mesh.cluster(rejecting_cluster).name, "gateway");
    let before = std::fs::read_to_string(&log).map_or(0, |text| text.len());
    let clock = SkewedCluster::start(test, offset);
    eventually(&format!("the gateway of {rejecting_cluster} reports a wrong clock, {offset}"), TIMEOUT, || async {
        let text = std::fs::read_to_string(&log)?;
        let new_text = text.get(before..).unwrap_or_default();
        let mentions_clock =
            |line: &str| line.contains("is not valid yet, for another") && line.contains("is a clock wrong?");
        anyhow::ensure!(new_text.lines().any(mentions_clock), "{}", new_text.lines().last().unwrap_or_default());
        Ok(())
    })
    .await;
    wait_for_clock_hint(test, offset, CLIENT_CLUSTER, NEAREST).await;
    wait_for_clock_hint(test, offset, NEAREST, CLIENT_CLUSTER).await;
    measurement.run_for(3).await;
    let status = test.mesh.cluster_status(CLIENT_CLUSTER, NEAREST).await.expect("control responds");
    assert!(["dead", "cutOff"].contains(&status["standing"].as_str().unwrap()), "{offset}: {status}");
    drop(clock);
}

/// Waits until `isthmus clusters` and `isthmus failover status` mention the clock.
async fn wait_for_clock_hint(test: &TestMesh, offset: &str, from: &str, of: &str) {
    eventually(&format!("{from} reports a wrong clock of {of}, {offset}"), TIMEOUT, || async {
        let status = test.mesh.cluster_status(from, of).await?;
        let rows = admin::get_json(test.mesh.control(from), "/api/failover").await?;
        let rows = rows.as_array().map(Vec::as_slice).unwrap_or_default();
        let mut clusters = rows.iter().flat_map(|row| row["places"].as_array().into_iter().flatten());
        let mentions_clock =
            |reason: &Value| reason.as_str().is_some_and(|reason| reason.contains("is a clock wrong?"));
        anyhow::ensure!(mentions_clock(&status["why"]), "{status}");
        anyhow::ensure!(clusters.any(|row| row["cluster"] == of && mentions_clock(&row["why"])), "{rows:?}");
        Ok(())
    })
    .await;
}

/// The processes of the first cluster, with a wrong clock.
struct SkewedCluster {
    processes: Vec<Child>,
    offset: PathBuf,
}

impl SkewedCluster {
    /// Starts the processes. Saved certificates are valid for hours, so they are deleted to force new ones.
    fn start(test: &TestMesh, offset: &str) -> Self {
        let library = ["x86_64", "aarch64"].map(|arch| format!("/usr/lib/{arch}-linux-gnu/faketime/libfaketime.so.1"));
        let library = library.into_iter().find(|path| std::path::Path::new(path).exists());
        let library = library.expect("this scenario needs libfaketime (Debian package libfaketime)");
        let mut cluster = Self { processes: vec![], offset: test.mesh.dir.path().join("clock") };
        cluster.set_offset(offset);
        let all = test.mesh.plan.processes().into_iter();
        let processes = all.filter(|process| process.cluster.as_str() == NEAREST);
        cluster.processes = processes.map(|process| cluster.spawn(test, &library, &process)).collect();
        cluster
    }

    fn spawn(&self, test: &TestMesh, library: &str, process: &Process) -> Child {
        let state = &test.mesh.state;
        let _ = std::fs::remove_file(state.process_dir(&process.cluster, &process.name).join("identity.json"));
        let log = state.log_file(&process.cluster, &process.name);
        let log = std::fs::OpenOptions::new().append(true).create(true).open(log).expect("the log can be written");
        std::process::Command::new(binary())
            .arg(process.role.subcommand())
            .arg("--config")
            .arg(state.process_config(&process.cluster, &process.name))
            .env("LD_PRELOAD", library)
            .env("FAKETIME_TIMESTAMP_FILE", &self.offset)
            .env("FAKETIME_CACHE_DURATION", "1")
            .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
            .env("DONT_FAKE_MONOTONIC", "1")
            .stdout(log.try_clone().expect("the log can be written"))
            .stderr(log)
            .spawn()
            .expect("the process starts")
    }

    /// Sets the clock of all processes; it takes effect within a second.
    fn set_offset(&self, offset: &str) {
        std::fs::write(&self.offset, offset).expect("the clock is set");
    }
}

impl Drop for SkewedCluster {
    fn drop(&mut self) {
        for child in &mut self.processes {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
