//! Writes and deletes the files of added workloads.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use isthmus_runtime::disk::{
    internal::{Options, Transaction},
    make_dir,
};
use serde_json::{Value, json};

use crate::{
    config_files::{self, process_config},
    plan::{
        Plan,
        process::{Process, Role},
        sidecar_name,
        workload_spec::{APP_LABEL, AddedWorkload, DEFAULT_NAMESPACE, PortSpec, WorkloadKind, WorkloadSpec},
    },
    state::StateDir,
};

/// Lists the workloads for other commands, for the next start, and for Prometheus.
pub(super) fn stage_list(
    change: &mut Transaction,
    plan: &Plan,
    state: &StateDir,
    workloads: &[AddedWorkload],
) -> Result<()> {
    let file = state.workloads_file();
    if !workloads.is_empty() || file.exists() {
        change.write(&file, &state.encode_workloads(workloads)?, Options::PRIVATE)?;
    }
    super::unbound_services::stage(change, plan, state, workloads)?;
    config_files::stage_prometheus(change, &plan.clone().with_added(workloads), state)
}

pub(super) fn sidecar_of(workload: &AddedWorkload) -> Process {
    let name = sidecar_name(&workload.name);
    Process { cluster: workload.spec.cluster.clone(), name, role: Role::Proxy, address: workload.address }
}

/// Adds the configuration and the enrolment of a workload's sidecar.
pub(super) fn stage_sidecar(
    change: &mut Transaction,
    plan: &Plan,
    state: &StateDir,
    workload: &AddedWorkload,
) -> Result<()> {
    stage_settings(change, plan, state, workload)?;
    stage_enrolment(change, plan, state, workload)
}

pub(super) fn stage_settings(
    change: &mut Transaction,
    plan: &Plan,
    state: &StateDir,
    workload: &AddedWorkload,
) -> Result<()> {
    let spec = &workload.spec;
    let plan = plan.clone().with_added(std::slice::from_ref(workload));
    let cluster = plan.find_cluster(spec.cluster.as_str())?;
    let process = sidecar_of(workload);
    let mut config = process_config::build(&plan, state, &process);
    let config = config.as_mut().and_then(Value::as_object_mut).context("the sidecar is not in the plan")?;
    config.insert("workload".into(), json!(spec.name));
    config.insert("probe".into(), json!(spec.ports.first().map(|port| port.target)));
    if workload.kind == WorkloadKind::Program {
        config.insert("application_socket".into(), serde_json::to_value(state.application_socket(workload.address))?);
        config.insert("service_listeners".into(), false.into());
    }
    config.extend(spec.sidecar.clone());
    make_dir(&state.process_dir(&cluster.name, &process.name))?;
    config_files::stage_yaml(change, &state.process_config(&cluster.name, &process.name), config)
}

pub(super) fn stage_enrolment(
    change: &mut Transaction,
    plan: &Plan,
    state: &StateDir,
    workload: &AddedWorkload,
) -> Result<()> {
    let plan = plan.clone().with_added(std::slice::from_ref(workload));
    let cluster = plan.find_cluster(workload.spec.cluster.as_str())?;
    config_files::stage_enrolment(change, &plan, cluster, state, &sidecar_of(workload))
}

/// Deletes what a sidecar has stored. The directory stays, because a full disk would refuse a new one.
pub(super) fn clear_state(state: &StateDir, sidecar: &Process) -> Result<()> {
    let entries = fs::read_dir(state.process_dir(&sidecar.cluster, &sidecar.name));
    entries.into_iter().flatten().flatten().try_for_each(|entry| remove(&entry.path()))
}

pub(super) fn remove_sidecar(state: &StateDir, workload: &AddedWorkload) -> Result<()> {
    let cluster = &workload.spec.cluster;
    let sidecar = sidecar_name(&workload.name);
    let paths = [
        state.enrolment(cluster, &sidecar),
        state.process_dir(cluster, &sidecar),
        state.process_config(cluster, &sidecar),
        state.application_socket(workload.address),
        state.log_file(cluster, &sidecar),
        state.log_file(cluster, &sidecar).with_extension("log.1"),
        state.access_log(cluster, &workload.name),
    ];
    paths.iter().try_for_each(|path| remove(path))
}

/// Adds the Service and the ServiceExport of a workload that has ports, except those that the user has written.
pub(super) fn stage_service(change: &mut Transaction, state: &StateDir, spec: &WorkloadSpec) -> Result<()> {
    if spec.ports.is_empty() {
        return Ok(());
    }
    let mut text = String::from("# The mesh deletes this file with the last copy of the workload.\n");
    let file = service_file(state, spec);
    let existing = kinds_with_name(&state.config_dir(&spec.cluster), &file, spec);
    for object in service_objects(spec).filter(|object| object.get("kind").is_none_or(|kind| !existing.contains(kind)))
    {
        text.push_str("---\n");
        text.push_str(&serde_saphyr::to_string(&object)?);
    }
    Ok(change.write(&file, text.as_bytes(), Options::KEEP_MODE)?)
}

pub(super) fn remove_service(state: &StateDir, spec: &WorkloadSpec) -> Result<()> {
    remove(&service_file(state, spec))
}

fn service_file(state: &StateDir, spec: &WorkloadSpec) -> PathBuf {
    state.config_dir(&spec.cluster).join(format!("workload.{}.{}.yaml", spec.name, spec.namespace))
}

/// Returns the kinds of the objects below a directory that are named as the workload. Invalid files are left to control,
/// which reports them.
fn kinds_with_name(directory: &Path, own_file: &Path, spec: &WorkloadSpec) -> Vec<Value> {
    let has_name = |object: &&Value| {
        let text = |pointer| object.pointer(pointer).and_then(Value::as_str);
        text("/metadata/name") == Some(&spec.name)
            && text("/metadata/namespace").unwrap_or(DEFAULT_NAMESPACE) == spec.namespace
    };
    let mut kinds = vec![];
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.')) {
        let path = entry.path();
        let is_yaml = path.is_file() && path.extension().is_some_and(|ending| ending == "yaml" || ending == "yml");
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            kinds.extend(kinds_with_name(&path, own_file, spec));
        } else if is_yaml
            && path != own_file
            && let Ok(text) = fs::read_to_string(&path)
            && text.contains(&spec.name)
            && let Ok(objects) = serde_saphyr::from_multiple::<Value>(&text)
        {
            kinds.extend(objects.iter().filter(has_name).filter_map(|object| object.get("kind").cloned()));
        }
    }
    kinds
}

fn service_objects(spec: &WorkloadSpec) -> impl Iterator<Item = Value> {
    let port = |port: &PortSpec| {
        // The first word of a port's name declares its protocol.
        let name = format!("{}-{}", port.protocol.as_deref().unwrap_or("port"), port.port);
        json!({ "name": name, "port": port.port, "targetPort": port.target })
    };
    let metadata = json!({ "name": spec.name, "namespace": spec.namespace });
    let service = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata,
        "spec": { "selector": { APP_LABEL: spec.name }, "ports": spec.ports.iter().map(port).collect::<Vec<_>>() },
    });
    let export =
        json!({ "apiVersion": "multicluster.x-k8s.io/v1alpha1", "kind": "ServiceExport", "metadata": metadata });
    std::iter::once(service).chain(spec.export.then_some(export))
}

/// Deletes a file or a directory, if it exists.
pub(super) fn remove(path: &Path) -> Result<()> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot delete {}", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_that_the_user_has_written_is_not_defined_again() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDir::new(dir.path()).unwrap();
        let client = WorkloadSpec::new("east".parse().unwrap(), "shop");
        let spec = WorkloadSpec { ports: vec!["80".parse().unwrap()], export: true, ..client };
        let folder = state.config_dir(&spec.cluster).join("mine");
        fs::create_dir_all(&folder).unwrap();
        for (metadata, is_written) in [("{name: shop, namespace: other}", true), ("{name: shop}", false)] {
            fs::write(folder.join("shop.yaml"), format!("kind: Service\nmetadata: {metadata}\n")).unwrap();
            Transaction::default().apply(|change| stage_service(change, &state, &spec)).unwrap();
            let text = fs::read_to_string(service_file(&state, &spec)).unwrap();
            assert_eq!(text.contains("kind: Service\n"), is_written, "{text}");
            assert!(text.contains("kind: ServiceExport\n"), "{text}");
        }
    }
}
