//! A mesh of three clusters whose processes can get a full disk, simulated by a limit on the file size (setrlimit(2),
//! RLIMIT_FSIZE). This needs neither privileges nor a mount. Writes then fail like on a full disk, in every file, even
//! in the middle of an append.

use std::{os::unix::fs::PermissionsExt, path::PathBuf, time::Duration};

use isthmus_client::federation;
use isthmus_localmesh::{
    plan::{Plan, bookinfo},
    state::StateDir,
    status::ProcessStatus,
};
use rustix::process::{Pid, Resource, Rlimit, prlimit};

use crate::support::{
    RunningMesh, binary, eventually,
    load::{Load, Target},
    read_lossy, url,
};

pub const TIMEOUT: Duration = Duration::from_secs(60);
/// Requests per second of each of the two loads.
const RATE: u32 = 20;

/// A running mesh.
pub struct TestMesh {
    pub mesh: RunningMesh,
    _script_dir: tempfile::TempDir,
}

/// Starts each process: ignores the signal that comes with the limit, sends logs through another process so that they
/// stay complete, and applies the limit from the start if the cluster's disk is marked as full.
const START_SCRIPT: &str = r#"#!/bin/bash
exec 2> >(exec cat >&2)
trap '' XFSZ
[ -e "$(dirname "$3")/full" ] && ulimit -S -f 0
exec "BINARY" "$@"
"#;

/// The demo with one workload of each application that the tests call.
fn plan(first_number: u8) -> Plan {
    let mut plan = bookinfo::plan(3, first_number).expect("the demo's plan");
    let workloads = [["curl", "ratings"], ["curl", "details-v1-a"], ["curl", "ratings"]];
    for (cluster, names) in plan.clusters.iter_mut().zip(workloads) {
        let mut apps = std::collections::BTreeSet::new();
        cluster.workloads.retain(|workload| {
            names.iter().any(|name| workload.name.starts_with(name)) && apps.insert(workload.app.clone())
        });
    }
    plan
}

impl TestMesh {
    pub async fn start(first_number: u8) -> Self {
        let script_dir = tempfile::tempdir().expect("a temporary directory");
        let script = script_dir.path().join("start");
        std::fs::write(&script, START_SCRIPT.replace("BINARY", &binary().display().to_string())).expect("a script");
        std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755)).expect("an executable script");
        let mesh = RunningMesh::start_with_binary(plan(first_number), script).await;
        let test = Self { mesh, _script_dir: script_dir };
        for (cluster, service) in [("us-west", "ratings"), ("eu-west", "details")] {
            test.wait_for_service(cluster, service).await;
        }
        test
    }

    /// Waits until a service responds in a cluster.
    pub async fn wait_for_service(&self, cluster: &str, service: &str) {
        self.mesh.wait_for_response(cluster, &url(service, &format!("/{service}/0"))).await;
    }

    /// Starts load across clusters, which must succeed during all tests.
    pub fn traffic(&self) -> Traffic {
        let start_load = |cluster: &str, service: &str| {
            let proxy = self.mesh.client_proxy(cluster);
            Load::start(Target { proxy, url: url(service, &format!("/{service}/0")), rate: RATE })
        };
        Traffic([
            ("ratings from us-west", start_load("us-west", "ratings")),
            ("details from eu-west", start_load("eu-west", "details")),
        ])
    }

    /// Returns the cluster whose member is the Raft leader; waits if there is an election.
    pub async fn leader(&self) -> String {
        let leader = std::cell::RefCell::default();
        eventually("somebody leads", TIMEOUT, || async {
            let status = federation::status(self.mesh.member("us-west")).await?;
            let cluster = status["leader"].as_str().filter(|cluster| !cluster.is_empty());
            leader.replace(cluster.ok_or_else(|| anyhow::anyhow!("{status}"))?.to_owned());
            Ok(())
        })
        .await;
        leader.into_inner()
    }

    fn state(&self) -> &StateDir {
        &self.mesh.state
    }

    /// State directory of a process.
    pub fn process_dir(&self, cluster: &str, process: &str) -> PathBuf {
        self.state().process_dir(&self.mesh.cluster(cluster).name, process)
    }

    /// Current content of a process's log.
    pub fn log(&self, cluster: &str, process: &str) -> String {
        read_lossy(&self.state().log_file(&self.mesh.cluster(cluster).name, process))
    }

    pub fn processes(&self) -> Vec<ProcessStatus> {
        self.mesh.supervisor.processes()
    }

    pub fn process(&self, cluster: &str, name: &str) -> ProcessStatus {
        let mut all = self.processes().into_iter();
        all.find(|process| process.cluster.as_str() == cluster && process.name == name).expect("the plan has it")
    }

    /// Makes the disk of a cluster full, or normal again.
    pub fn set_disk_writable(&self, cluster: &str, is_writable: bool) {
        let marker = self.state().process_config(&self.mesh.cluster(cluster).name, "x").with_file_name("full");
        if is_writable {
            std::fs::remove_file(&marker).expect("the disk was full");
        } else {
            std::fs::write(&marker, "").expect("the test's own disk is not full");
        }
        for pid in self
            .processes()
            .iter()
            .filter(|process| process.cluster.as_str() == cluster)
            .filter_map(|process| process.pid)
        {
            let limit = Rlimit { current: (!is_writable).then_some(0), maximum: None };
            let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
            // If the process has exited meanwhile, the script applies the limit to the next one.
            if let Err(error) = prlimit(pid, Resource::Fsize, limit) {
                assert_eq!(error, rustix::io::Errno::SRCH, "the limit of a process cannot be set");
            }
        }
    }

    /// Checks the logs of all processes for panics.
    pub fn assert_no_panics(&self) {
        for log in self.mesh.logs() {
            let text = read_lossy(&log);
            let panics: Vec<_> = text.lines().filter(|line| line.contains("panicked at")).collect();
            assert!(panics.is_empty(), "{}: {panics:?}", log.display());
        }
    }
}

/// Load that runs during all tests.
pub struct Traffic([(&'static str, Load); 2]);

impl Traffic {
    /// Checks that no request failed.
    pub async fn finish_without_failures(self) {
        for (name, load) in self.0 {
            let samples = load.finish().await;
            let failed: Vec<_> = samples.iter().filter(|sample| sample.is_failure()).collect();
            println!("{name}: {} requests, {} failed", samples.len(), failed.len());
            assert!(
                failed.is_empty(),
                "{name}: {} of {} failed, such as {:?}",
                failed.len(),
                samples.len(),
                failed.first()
            );
            assert!(samples.len() > 100, "too few requests");
        }
    }
}
