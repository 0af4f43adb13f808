//! Tells each control plane which programs its cluster has, and which of them fail. From there the status, the metrics
//! and the dashboards of all clusters know it.
//!
//! The report is a file in control's state directory, with the JSON of `isthmus_dashboard::summary::Inventory`.

use std::{collections::BTreeMap, time::Duration};

use isthmus_runtime::disk::internal::{Options, replace};
use serde_json::{Value, json};

use crate::{
    mesh::Mesh,
    plan::{
        ClusterPlan,
        process::Role,
        sidecar_name,
        workload_spec::{AddedWorkload, WorkloadKind},
    },
    status::{ProcessState, ProcessStatus},
};

const FILE: &str = "programs.json";
/// Control reads the file as often.
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs for ever, and writes the report of a cluster whenever it has changed.
pub async fn run(mesh: &Mesh) {
    let mut written = BTreeMap::new();
    loop {
        let processes = mesh.supervisor.processes();
        let workloads = mesh.workloads().list();
        for cluster in &mesh.plan.clusters {
            let programs = programs(mesh, cluster, &processes, &workloads);
            let report = json!({ "is_machine": mesh.plan.host.is_some(), "programs": programs }).to_string();
            if written.get(&cluster.name) == Some(&report) {
                continue;
            }
            // Each start writes the report anew, so it needs no sync.
            let file = mesh.state.process_dir(&cluster.name, "control").join(FILE);
            match replace(&file, report.as_bytes(), Options::PRIVATE.unsynced()) {
                Ok(()) => written.insert(&cluster.name, report),
                // The next round tries again, and control reports a full disk itself.
                Err(_) => written.remove(&cluster.name),
            };
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

fn programs(
    mesh: &Mesh,
    cluster: &ClusterPlan,
    processes: &[ProcessStatus],
    workloads: &[AddedWorkload],
) -> Vec<Value> {
    let workloads: Vec<_> = workloads.iter().filter(|workload| workload.spec.cluster == cluster.name).collect();
    // A program of `isthmus run` is not supervised, and runs for as long as it has its workload.
    let running = workloads.iter().filter(|workload| workload.kind == WorkloadKind::Program);
    let mut states: BTreeMap<_, _> = running.map(|workload| (&workload.name, ProcessState::Running)).collect();
    let applications = processes.iter().filter(|process| process.cluster == cluster.name && process.role == Role::App);
    // The applications of the plan are those of the demo.
    let supervised = applications.filter(|process| cluster.workload(&process.name).is_none());
    states.extend(supervised.map(|process| (&process.name, process.state)));
    let rows = states.into_iter().map(|(name, state)| {
        let spec = workloads.iter().find(|workload| workload.name == *name).map(|workload| &workload.spec);
        let service =
            spec.filter(|spec| !spec.ports.is_empty()).map(|spec| format!("{}/{}", spec.namespace, spec.name));
        let of_sidecar = mesh.supervisor.failure(&cluster.name, &sidecar_name(name));
        let of_sidecar = of_sidecar.map(|exit| format!("its sidecar has ended with {exit}"));
        let failure = of_sidecar.or_else(|| mesh.supervisor.failure(&cluster.name, name));
        json!({ "name": name, "service": service, "state": state_name(state, failure.is_some()), "failure": failure })
    });
    rows.collect()
}

fn state_name(state: ProcessState, has_failure: bool) -> &'static str {
    match state {
        ProcessState::Killed => "stopped",
        ProcessState::Stopped if has_failure => "failed",
        ProcessState::Stopped => "completed",
        _ if has_failure => "crashing",
        ProcessState::Starting | ProcessState::Restarting => "starting",
        ProcessState::Running => "running",
    }
}
