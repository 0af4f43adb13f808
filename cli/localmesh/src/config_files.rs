//! Writes the files that the processes of a plan need: keys, enrolments and configuration. Existing keys and edited
//! files are kept.

#[cfg(target_os = "linux")]
mod access;
mod host;
pub mod process_config;
pub mod prometheus;

use std::{
    fs,
    net::SocketAddr,
    path::Path,
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result};
use isthmus_ca::{
    Ca, CaError, PluginCa,
    enrol::{self, EnrolmentRequest},
};
use isthmus_mesh::{name::SYSTEM_NAMESPACE, ports};
use isthmus_runtime::enrolment::Enrolment;
use serde::Serialize;

use crate::{
    plan::{
        ClusterPlan, Plan,
        bookinfo::{EXAMPLES, INGRESS_EXAMPLES},
        process::{Process, Role},
    },
    state::StateDir,
};

/// Enrolments stay valid for long, so that a cluster that was killed can be started again days later.
const ENROLMENT_TTL: Duration = Duration::from_secs(30 * 24 * 3600);

/// Writes all files for the processes of `plan`.
///
/// # Errors
/// Fails if a file cannot be written or a key cannot be created.
pub fn write(plan: &Plan, state: &StateDir) -> Result<()> {
    plan.clusters.iter().try_for_each(|cluster| write_cluster(plan, cluster, state))?;
    let rules = state.path().join(prometheus::RULES_FILE);
    fs::write(&rules, prometheus::RULES).with_context(|| format!("cannot write {}", rules.display()))?;
    write_yaml(&state.path().join(prometheus::CONFIG_FILE), &prometheus::build(plan))
}

fn write_cluster(plan: &Plan, cluster: &ClusterPlan, state: &StateDir) -> Result<()> {
    let name = &cluster.name;
    for dir in [
        state.config_dir(name),
        state.cacerts_dir(name),
        state.cluster_dir(name).join("run"),
        state.cluster_dir(name).join("enrol"),
    ] {
        fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    }
    if let Some(settings) = &plan.host {
        #[cfg(target_os = "linux")]
        for dir in [state.config_dir(name), state.cacerts_dir(name)] {
            access::keep_readable(&dir);
        }
        write_yaml(&state.config_dir(name).join(host::CLUSTER_FILE), &host::mesh_cluster(settings, cluster))?;
    }
    isthmus_runtime::federation_key::load_or_create(state.federation_key(name))
        .with_context(|| format!("the cluster {name} has no federation key"))?;
    for process in cluster.processes() {
        let dir = state.process_dir(name, &process.name);
        fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        if let Some(config) = process_config::build(plan, state, &process) {
            write_yaml(&state.process_config(name, &process.name), &config)?;
        }
        if process.role != Role::App {
            write_enrolment(plan, cluster, state, &process)?;
        }
    }
    // The examples would refer to services that do not exist.
    if !plan.clusters.iter().any(ClusterPlan::has_demo) {
        return Ok(());
    }
    write_examples(cluster, &state.config_dir(name))
}

/// Writes the enrolments of a cluster again, for processes that were down while its root was rotated.
pub(crate) fn renew_enrolments(plan: &Plan, cluster: &ClusterPlan, state: &StateDir) -> Result<()> {
    let mut enrolled = cluster.processes().into_iter().filter(|process| process.role != Role::App);
    enrolled.try_for_each(|process| write_enrolment(plan, cluster, state, &process))
}

pub(crate) fn write_enrolment(plan: &Plan, cluster: &ClusterPlan, state: &StateDir, process: &Process) -> Result<()> {
    let path = state.enrolment(&cluster.name, &process.name);
    let workload = process.name.strip_suffix(".sidecar").and_then(|name| cluster.workload(name));
    let (namespace, account, name) = match workload {
        Some(workload) => (workload.namespace.as_str(), workload.service_account.as_str(), workload.name.clone()),
        None => (SYSTEM_NAMESPACE, process.role.subcommand(), process.full_name()),
    };
    let ca_dir = state.process_dir(&cluster.name, "control").join("ca");
    let request = EnrolmentRequest {
        trust_domain: cluster.name.trust_domain(&plan.mesh),
        namespace,
        service_account: account,
        workload: &name,
        ttl: ENROLMENT_TTL,
        control: &SocketAddr::new(cluster.addresses().control(), ports::CONTROL).to_string(),
    };
    let enrolment = mint(&ca_dir, &state.cacerts_dir(&cluster.name), &request)
        .with_context(|| format!("{} of {} has no enrolment token", process.name, cluster.name))?;
    let bytes = serde_json::to_vec_pretty(&enrolment)?;
    isthmus_runtime::disk::write_atomic(&path, &bytes).with_context(|| format!("cannot write {}", path.display()))
}

fn mint(ca_dir: &Path, cacerts: &Path, request: &EnrolmentRequest<'_>) -> Result<Enrolment, CaError> {
    let now = SystemTime::now();
    // Without a signer, control takes the CA in `cacerts` without an announcement, so no root must be created here.
    let lacks_signer = match PluginCa::load(ca_dir, &request.trust_domain, now) {
        Ok(stored) => stored.is_none() && !Ca::exists_in(ca_dir),
        // It may have expired while the machine was off.
        Err(_) => true,
    };
    if lacks_signer && let Ok(successor) = PluginCa::read_dir(cacerts, &request.trust_domain, now) {
        return enrol::mint_with_plugin(ca_dir, &successor, request);
    }
    enrol::mint(ca_dir, request)
}

pub(crate) fn write_yaml(path: &Path, value: &impl Serialize) -> Result<()> {
    let text = serde_saphyr::to_string(value)?;
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

/// Writes the configuration of the demo. Files that exist are kept, since people edit them.
fn write_examples(cluster: &ClusterPlan, dir: &Path) -> Result<()> {
    let has_app = |app: &str| cluster.workloads.iter().any(|workload| workload.app.as_deref() == Some(app));
    let of_ingress = INGRESS_EXAMPLES.iter().filter(|_| cluster.ingress().is_some());
    for example in EXAMPLES.iter().chain(of_ingress).filter(|example| example.app.is_none_or(has_app)) {
        let path = dir.join(example.file);
        if !path.exists() {
            // Written atomically: an existing file is never replaced, so half a file would stay.
            let result = isthmus_runtime::disk::write_atomic(&path, example.text.as_bytes());
            result.with_context(|| format!("cannot write {}", path.display()))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::bookinfo;

    #[test]
    fn a_new_cluster_with_a_ca_in_cacerts_gets_no_root_of_its_own() {
        let dir = tempfile::tempdir().unwrap();
        let plan = bookinfo::plan(2, 1).unwrap();
        let state = StateDir::new(dir.path()).unwrap();
        let cacerts = state.cacerts_dir(&plan.clusters[0].name);
        fs::create_dir_all(&cacerts).unwrap();
        let script = "
            ca='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -addext keyUsage=keyCertSign'
            $ca -subj /CN=root -keyout root-key.pem -out root-cert.pem
            $ca -subj /CN=us-east -CA root-cert.pem -CAkey root-key.pem -keyout ca-key.pem -out ca-cert.pem
            cat ca-cert.pem root-cert.pem > cert-chain.pem";
        let output = std::process::Command::new("sh").args(["-ec", script]).current_dir(cacerts).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        write(&plan, &state).unwrap();
        let has_root = |cluster: &ClusterPlan| Ca::exists_in(&state.process_dir(&cluster.name, "control").join("ca"));
        assert!(!has_root(&plan.clusters[0]));
        assert!(has_root(&plan.clusters[1]));
    }

    #[test]
    fn all_files_are_written_and_edited_ones_kept() {
        let dir = tempfile::tempdir().unwrap();
        let (plan, state) = (bookinfo::plan(2, 1).unwrap(), StateDir::new(dir.path()).unwrap());
        write(&plan, &state).unwrap();
        for process in plan.processes() {
            assert!(state.process_config(&process.cluster, &process.name).exists(), "{}", process.name);
            assert_eq!(state.enrolment(&process.cluster, &process.name).exists(), process.role != Role::App);
        }
        let west = state.config_dir(&plan.clusters[1].name);
        assert!(!state.config_dir(&plan.clusters[0].name).join("details.yaml").exists(), "details is only in us-west");
        fs::write(west.join("details.yaml"), "edited").unwrap();
        let key = fs::read(state.federation_key(&plan.clusters[0].name)).unwrap();
        write(&plan, &state).unwrap();
        assert_eq!(fs::read_to_string(west.join("details.yaml")).unwrap(), "edited");
        assert_eq!(fs::read(state.federation_key(&plan.clusters[0].name)).unwrap(), key);
    }
}
