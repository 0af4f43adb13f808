//! Adds the sidecar to a pod, and removes it.

use isthmus_core::ports;
use serde_json::{Value, json};

use crate::{
    annotation::InvalidAnnotation,
    container, gateway,
    names::{
        CAPTURE_CONTAINER, INJECTED_LABEL, ISTIO_PROXY_CONTAINER, ISTIO_STATUS, PROXY_CONTAINER, PROXY_UID, STATUS,
    },
    pod::{InvalidPod, Pod, name, object_at},
    probe::{self, RewrittenProbes},
    prometheus,
    settings::Settings,
    sidecar::SidecarSpec,
    status::{InvalidStatus, Status, VERSION},
    values::Values,
    volume, workload_api,
};

/// A pod with its sidecar.
#[derive(Clone, Debug, PartialEq)]
pub struct Injected {
    /// The pod.
    pub pod: Value,
    /// Settings of the pod that are not supported, in a sentence each.
    pub warnings: Vec<String>,
}

/// The reason why a pod cannot be injected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// It is not a valid pod.
    #[error(transparent)]
    InvalidPod(#[from] InvalidPod),
    /// It is already injected, but its status annotation is invalid.
    #[error(transparent)]
    InvalidStatus(#[from] InvalidStatus),
    /// One of its own containers or volumes has a reserved name.
    #[error("{list} has an item {name}, a name that injection needs; give it another")]
    NameTaken {
        /// The path of the list, such as `spec.volumes`.
        list: &'static str,
        /// The reserved name.
        name: String,
    },
    /// It has a container that customises Istio's sidecar.
    #[error(
        "the container istio-proxy with image \"auto\" changes Istio's sidecar, which is not added here; remove it, and \
         configure the sidecar with annotations"
    )]
    IstioContainer,
    /// Annotations have invalid values.
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    Annotations(Vec<InvalidAnnotation>),
}

/// Adds the sidecar to a pod, or to the template of one. An existing sidecar is replaced. If it is already the right
/// one, the pod stays as it is, including later changes by others (limit ranges, defaults).
///
/// # Errors
/// Fails if an annotation or the pod itself is invalid.
pub fn inject(pod: &Value, values: &Values) -> Result<Injected, Error> {
    inject_template(pod, None, values)
}

/// Adds the sidecar to the template of a `workload`. The template itself does not have the name of the workload.
///
/// # Errors
/// The same as [`inject`].
pub fn inject_template(pod: &Value, workload: Option<&str>, values: &Values) -> Result<Injected, Error> {
    let mut bare = remove(pod)?;
    let view = Pod(&bare);
    let (mut settings, mut warnings) = Settings::from_pod(view, values).map_err(Error::Annotations)?;
    if let Some(workload) = workload {
        settings.workload = Some(workload.to_owned());
    }
    if gateway::is_requested(view) {
        return Ok(Injected { pod: gateway::inject(bare, &settings, values).unwrap_or_else(|| pod.clone()), warnings });
    }
    check_names(view, &settings)?;
    warnings.extend(uid_conflicts(view).chain(port_conflicts(view)));
    let made = Status::missing_fields(&bare);
    let rewritten = if settings.rewrites_probes { probe::rewrite(&mut bare) } else { RewrittenProbes::default() };
    warnings.extend(rewritten.warnings);
    let mut added = SidecarSpec {
        containers: container::containers(&settings, values, &rewritten.handlers),
        volumes: volume::volumes(&settings.user_volumes),
    };
    let clients = &settings.workload_api_clients;
    if !clients.is_empty() {
        workload_api::add_server(&mut added.containers, &mut added.volumes);
        workload_api::add_clients(&mut bare, clients);
    }
    let prometheus = settings.metrics.map(|merge| merge.originals);
    let status = Status { prometheus, ..added.status(made, rewritten.originals) };
    let is_unchanged =
        Status::from_pod(Pod(pod))?.is_some_and(|existing| existing.adds_same_as(&status)) && added.is_applied_to(pod);
    let pod = if is_unchanged && workload_api::has_clients(Pod(pod), clients, settings.container) {
        pod.clone()
    } else {
        added.apply_to(&mut bare);
        set_status(&mut bare, &status);
        bare
    };
    Ok(Injected { pod, warnings })
}

/// Removes the sidecar, whatever release added it. A pod without one stays as it is.
///
/// # Errors
/// Fails if the pod or its status annotation is invalid.
pub fn remove(pod: &Value) -> Result<Value, Error> {
    let status = Status::from_pod(Pod::parse(pod)?)?;
    let mut pod = pod.clone();
    if let Some(status) = status {
        probe::restore(&mut pod, &status);
        status.remove_from(&mut pod);
        if status.volumes.contains(workload_api::VOLUME) {
            workload_api::remove_clients(&mut pod);
        }
    }
    Ok(pod)
}

fn check_names(pod: Pod<'_>, settings: &Settings) -> Result<(), Error> {
    let name_taken = |list, item| Error::NameTaken { list, name: name(item).to_owned() };
    for container in pod.containers() {
        if name(container) == ISTIO_PROXY_CONTAINER && container.get("image").and_then(Value::as_str) == Some("auto") {
            return Err(Error::IstioContainer);
        }
        if [CAPTURE_CONTAINER, PROXY_CONTAINER, settings.container].contains(&name(container)) {
            return Err(name_taken("spec.containers or spec.initContainers", container));
        }
    }
    let added = volume::volumes(&settings.user_volumes);
    let clash = pod
        .volumes()
        .find(|volume| name(volume) == workload_api::VOLUME || added.iter().any(|item| name(item) == name(volume)));
    clash.map_or(Ok(()), |volume| Err(name_taken("spec.volumes", volume)))
}

/// Warns about containers that run as the sidecar's user, because their connections cannot be told from the sidecar's.
fn uid_conflicts(pod: Pod<'_>) -> impl Iterator<Item = String> {
    let user = |object: &Value| object.get("securityContext")?.get("runAsUser")?.as_i64();
    let pod_user = pod.0.get("spec").and_then(user);
    let same = pod.containers().filter(move |container| user(container).or(pod_user) == Some(PROXY_UID));
    same.map(|container| {
        let name = name(container);
        format!("container {name} runs as user {PROXY_UID}, the sidecar's: its connections are not captured")
    })
}

/// Warns about containers with a port of the sidecar. Only one of both can listen on it.
fn port_conflicts(pod: Pod<'_>) -> impl Iterator<Item = String> {
    let ports = |container| Value::get(container, "ports").and_then(Value::as_array).into_iter().flatten();
    let number = |port: &Value| port.get("containerPort").and_then(Value::as_u64);
    let is_sidecar_port = |number: &u64| ports::SIDECAR.iter().any(|sidecar_port| u64::from(*sidecar_port) == *number);
    let conflicts = pod.containers().flat_map(move |container| {
        ports(container).filter_map(number).filter(is_sidecar_port).map(move |port| (container, port))
    });
    conflicts.map(|(container, port)| {
        let name = name(container);
        format!("container {name} has port {port}, on which the sidecar listens; use another port")
    })
}

fn set_status(pod: &mut Value, status: &Status) {
    if object_at(pod, "metadata").is_none() {
        return;
    }
    let Some(metadata) = pod.get_mut("metadata") else { return };
    if let Some(labels) = object_at(metadata, "labels") {
        labels.insert(INJECTED_LABEL.into(), VERSION.into());
    }
    if let Some(annotations) = object_at(metadata, "annotations") {
        if status.prometheus.is_some() {
            prometheus::redirect(annotations);
        }
        if status.has_istio_names() {
            // Kiali knows a sidecar by this list.
            annotations
                .insert(ISTIO_STATUS.into(), json!({ "containers": [ISTIO_PROXY_CONTAINER] }).to_string().into());
        }
        annotations.insert(STATUS.into(), status.to_annotation().into());
    }
}
