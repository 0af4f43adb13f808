//! Adds the sidecar to a pod, and removes it.

use isthmus_mesh::ports;
use serde_json::{Value, json};

use crate::{
    ambient,
    annotation::InvalidAnnotation,
    container, copy, gateway, hook, istio,
    names::{
        CAPTURE_CONTAINER, INJECTED_LABEL, ISTIO_PROXY_CONTAINER, ISTIO_STATUS, PROXY_CONTAINER, PROXY_UID, STATUS,
        WAIT_CONTAINER,
    },
    placeholder,
    pod::{InvalidPod, Pod, name, object_at},
    probe::{self, RewrittenProbes},
    prometheus, pull_secret,
    settings::Settings,
    sidecar::SidecarSpec,
    status::{Hooks, InvalidStatus, Status, VERSION},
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
    /// It has no container but the one that customises the sidecar.
    #[error(
        "the container istio-proxy with image \"auto\" only customises the sidecar, and the pod has no other container; \
         for a gateway, add the annotation inject.istio.io/templates: gateway"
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
    // The pod may have been ambient until another webhook asked for a sidecar.
    let had_ambient_gate = ambient::remove_gate(&mut bare).is_some();
    let is_gateway = gateway::is_requested(Pod(&bare));
    // The placeholder of a gateway stays, and becomes the proxy.
    let placeholders = if is_gateway { vec![] } else { placeholder::take(&mut bare) };
    let view = Pod(&bare);
    let overrides = placeholder::of_proxy(&placeholders);
    if overrides.is_some() && bare.pointer("/spec/containers/0").is_none() {
        return Err(Error::IstioContainer);
    }
    let (mut settings, mut warnings) = Settings::from_pod(view, overrides, values).map_err(Error::Annotations)?;
    if let Some(workload) = workload {
        settings.workload = Some(workload.to_owned());
    }
    if is_gateway {
        return Ok(Injected { pod: gateway::inject(bare, &settings, values).unwrap_or_else(|| pod.clone()), warnings });
    }
    check_names(view, &settings)?;
    warnings.extend(uid_conflicts(view).chain(port_conflicts(view, values)).chain(dns_conflict(view, values)));
    let pull_secrets = pull_secret::missing(&bare, &values.image_pull_secrets);
    let made = Status::missing_fields(&bare, !pull_secrets.is_empty());
    let mut rewritten = RewrittenProbes::default();
    let mut hooks = Hooks::new();
    if settings.rewrites_probes {
        rewritten = probe::rewrite(&mut bare);
        let secret = hook::secret_for(Pod(pod));
        hooks = hook::rewrite(&mut bare, &secret, &mut rewritten.handlers, &mut rewritten.warnings);
    }
    warnings.extend(rewritten.warnings);
    let mut added = SidecarSpec {
        containers: container::containers(&settings, values, &rewritten.handlers),
        volumes: volume::volumes(&settings),
    };
    let clients = &settings.workload_api_clients;
    if !clients.is_empty() {
        workload_api::add_server(&mut added.containers, &mut added.volumes);
        workload_api::add_clients(&mut bare, clients);
    }
    if let Some(sidecar) = added.containers.last_mut() {
        warnings.extend(placeholder::apply(&placeholders, sidecar));
    }
    let prometheus = settings.metrics.map(|merge| merge.originals);
    let mut status =
        Status { prometheus, hooks, pull_secrets, placeholders, ..added.status(made, rewritten.originals) };
    if let Some(istio) = &values.istio {
        let labels = istio::workload_labels(Pod(&bare), settings.workload.as_deref(), istio);
        status.labels = istio::set_labels(&mut bare, labels);
        status.delayed = istio::delay_shutdown(&mut bare, settings.shutdown_delay_seconds);
    }
    let is_unchanged = !had_ambient_gate
        && Status::from_pod(Pod(pod))?.is_some_and(|existing| existing.adds_same_as(&status))
        && added.is_applied_to(pod)
        && status.labels.keys().all(|key| Pod(pod).label(key) == Pod(&bare).label(key))
        && pull_secret::missing(pod, &status.pull_secrets).is_empty()
        && !Pod(pod).containers().any(placeholder::is_placeholder);
    let pod = if is_unchanged && workload_api::has_clients(Pod(pod), clients, settings.container) {
        pod.clone()
    } else {
        added.apply_to(&mut bare);
        pull_secret::add(&mut bare, &status.pull_secrets);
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
    let status = Status::from_pod(Pod::parse(pod)?)?.or_else(|| copy::lost_status(Pod(pod)));
    let mut pod = pod.clone();
    if let Some(status) = status {
        probe::restore(&mut pod, &status);
        hook::restore(&mut pod, &status.hooks);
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
        if [CAPTURE_CONTAINER, WAIT_CONTAINER, PROXY_CONTAINER, settings.container].contains(&name(container)) {
            return Err(name_taken("spec.containers or spec.initContainers", container));
        }
    }
    let added = volume::volumes(settings);
    let clash = pod
        .volumes()
        .find(|volume| name(volume) == workload_api::VOLUME || added.iter().any(|item| name(item) == name(volume)));
    clash.map_or(Ok(()), |volume| Err(name_taken("spec.volumes", volume)))
}

/// Warns about containers that run as the sidecar's user or group, because their connections cannot be told from the
/// sidecar's. Further groups, such as `fsGroup`, do not matter: capture looks at the primary group.
fn uid_conflicts(pod: Pod<'_>) -> impl Iterator<Item = String> {
    let id = |object: &Value, field: &str| object.get("securityContext")?.get(field)?.as_i64();
    pod.containers().filter_map(move |container| {
        let effective = |field| id(container, field).or_else(|| id(pod.0.get("spec")?, field));
        let fields = [("user", "runAsUser"), ("group", "runAsGroup")];
        let (kind, field) = fields.into_iter().find(|(_, field)| effective(*field) == Some(PROXY_UID))?;
        Some(format!(
            "container {} runs as {kind} {PROXY_UID}, the sidecar's: its connections are not captured; set another {field}",
            name(container)
        ))
    })
}

/// Warns about containers with a port of the sidecar. Only one of both can listen on it.
fn port_conflicts<'a>(pod: Pod<'a>, values: &Values) -> impl Iterator<Item = String> + use<'a> {
    let ports = |container| Value::get(container, "ports").and_then(Value::as_array).into_iter().flatten();
    let number = |port: &Value| port.get("containerPort").and_then(Value::as_u64);
    let hbone = values.accepts_hbone().then_some(ports::HBONE);
    let is_sidecar_port =
        move |number: &u64| ports::SIDECAR.iter().chain(&hbone).any(|sidecar_port| u64::from(*sidecar_port) == *number);
    let conflicts = pod.containers().flat_map(move |container| {
        ports(container).filter_map(number).filter(is_sidecar_port).map(move |port| (container, port))
    });
    conflicts.map(|(container, port)| {
        let name = name(container);
        format!("container {name} has port {port}, on which the sidecar listens; use another port")
    })
}

/// Warns about a pod that has the nameservers of its node, which usually do not know the name of control.
fn dns_conflict(pod: Pod<'_>, values: &Values) -> Option<String> {
    (pod.0.pointer("/spec/dnsPolicy")? == "Default").then(|| {
        format!(
            "with dnsPolicy Default the sidecar starts only if the node's nameservers resolve {}; use ClusterFirst, or add \
             that name to hostAliases",
            values.control_address.rsplit_once(':').map_or(values.control_address.as_str(), |(host, _)| host)
        )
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
