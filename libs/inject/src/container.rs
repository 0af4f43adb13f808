//! The two containers of an injected pod. The first one exits once the pod's traffic is redirected, before the others
//! start: the capture container installs the rules itself, and the gate waits for the node agent. The sidecar starts
//! before the application and stops after it.

use isthmus_mesh::{interception::InterceptionMode, model::node_pod::GATE_COMMAND, name::ClusterDomain, ports};
use serde_json::{Map, Value, json};

use crate::{
    names::{CAPTURE_CONTAINER, PROXY_UID, READY_PATH, WAIT_CONTAINER},
    settings::Settings,
    values::{Capture, Values},
    volume,
};

/// The sidecar's variable with the probes and hooks of the application.
pub(crate) const PROBES_VARIABLE: &str = "ISTHMUS_PROBES";

/// The startup probe runs every second for ten minutes, because a node may be slow or control unavailable.
const STARTUP_FAILURE_THRESHOLD: u32 = 600;
/// The readiness probe runs every 5 s. After three failures the pod is removed from its Services.
const READINESS_PERIOD: u32 = 5;
const READINESS_FAILURE_THRESHOLD: u32 = 3;
/// Timeout of the probes, in seconds.
const PROBE_TIMEOUT: u32 = 3;

/// The part of the pod's termination grace period that is left after the sidecar's drain, in seconds.
const SHUTDOWN_RESERVE: u64 = 5;

/// Returns the init containers, in order. They go before the pod's own.
pub(crate) fn containers(settings: &Settings, values: &Values, probes: &Map<String, Value>) -> Vec<Value> {
    let captured = settings.traffic.interception_mode.0.is_some();
    let capture = captured.then(|| capture(settings, values));
    capture.into_iter().chain([proxy(settings, values, probes)]).collect()
}

fn capture(settings: &Settings, values: &Values) -> Value {
    let container = |name: &str, command: &str, security_context: Value| {
        let args: Vec<_> = [command.to_owned()].into_iter().chain(settings.capture_options()).collect();
        json!({
            "name": name,
            "image": settings.image,
            "imagePullPolicy": values.image_pull_policy,
            "args": args,
            // The same as the sidecar's. A namespace with a quota requires them for each container, and init containers add
            // nothing to the sum.
            "resources": settings.resources.to_json(),
            "securityContext": security_context,
            "terminationMessagePolicy": "FallbackToLogsOnError",
        })
    };
    match settings.capture {
        Capture::InitContainer => container(CAPTURE_CONTAINER, "capture", capture_security_context()),
        Capture::Node => container(WAIT_CONTAINER, GATE_COMMAND, security_context(None)),
    }
}

fn capture_security_context() -> Value {
    json!({
        "runAsUser": 0,
        "runAsGroup": 0,
        "runAsNonRoot": false,
        "privileged": false,
        "allowPrivilegeEscalation": false,
        "readOnlyRootFilesystem": true,
        "capabilities": { "drop": ["ALL"], "add": ["NET_ADMIN", "NET_RAW"] },
        "seccompProfile": { "type": "RuntimeDefault" },
    })
}

pub(crate) fn proxy(settings: &Settings, values: &Values, probes: &Map<String, Value>) -> Value {
    let mut container = json!({
        "name": settings.container,
        "image": settings.image,
        "imagePullPolicy": values.image_pull_policy,
        "args": ["proxy", "--pod"],
        "restartPolicy": "Always",
        "env": environment(settings, values, probes),
        "ports": [
            { "name": "isthmus-metrics", "containerPort": ports::METRICS, "protocol": "TCP" },
            { "name": "http-envoy-prom", "containerPort": ports::PROXY_METRICS, "protocol": "TCP" },
        ],
        "resources": settings.resources.to_json(),
        "securityContext": security_context(settings.traffic.interception_mode.0),
        "readinessProbe": probe(READINESS_PERIOD, READINESS_FAILURE_THRESHOLD),
        "volumeMounts": volume::mounts(settings),
        "terminationMessagePolicy": "FallbackToLogsOnError",
    });
    // Containers after a sidecar wait for its startup probe only.
    if let Some(fields) = container.as_object_mut().filter(|_| settings.holds_application) {
        fields.insert("startupProbe".into(), probe(1, STARTUP_FAILURE_THRESHOLD));
    }
    container
}

fn probe(period: u32, failure_threshold: u32) -> Value {
    json!({
        "httpGet": { "path": READY_PATH, "port": ports::HEALTH },
        "periodSeconds": period,
        "timeoutSeconds": PROBE_TIMEOUT,
        "failureThreshold": failure_threshold,
    })
}

/// Follows the `restricted` Pod Security Standard, except for transparent proxying. A socket that accepts connections
/// for foreign addresses needs NET_ADMIN, and in a container only root gets capabilities. The group is always the
/// sidecar's.
pub(crate) fn security_context(mode: Option<InterceptionMode>) -> Value {
    let transparent = mode == Some(InterceptionMode::Tproxy);
    let mut capabilities = json!({ "drop": ["ALL"] });
    if let Some(fields) = capabilities.as_object_mut().filter(|_| transparent) {
        fields.insert("add".into(), json!(["NET_ADMIN"]));
    }
    json!({
        "runAsUser": if transparent { 0 } else { PROXY_UID },
        "runAsGroup": PROXY_UID,
        "runAsNonRoot": !transparent,
        "privileged": false,
        "allowPrivilegeEscalation": false,
        "readOnlyRootFilesystem": true,
        "capabilities": capabilities,
        "seccompProfile": { "type": "RuntimeDefault" },
    })
}

fn environment(settings: &Settings, values: &Values, probes: &Map<String, Value>) -> Vec<Value> {
    let field = |name: &str, path: &str| json!({ "name": name, "valueFrom": { "fieldRef": { "fieldPath": path } } });
    let plain = |name: &str, value: String| json!({ "name": name, "value": escape_references(&value) });
    // Always set. Otherwise the sidecar would read the annotation, which may say `NONE`.
    let mode =
        if settings.traffic.interception_mode.0 == Some(InterceptionMode::Tproxy) { "TPROXY" } else { "REDIRECT" };
    let mut environment = vec![
        field("POD_NAME", "metadata.name"),
        field("POD_NAMESPACE", "metadata.namespace"),
        field("POD_UID", "metadata.uid"),
        field("POD_IP", "status.podIP"),
        field("NODE_NAME", "spec.nodeName"),
        field("SERVICE_ACCOUNT", "spec.serviceAccountName"),
        plain("ISTHMUS_MESH", values.mesh.to_string()),
        plain("ISTHMUS_CLUSTER", values.cluster.to_string()),
        plain("ISTHMUS_TRUST_DOMAIN", values.trust_domain().to_string()),
        plain("ISTHMUS_CONTROL", values.control_address.clone()),
        field("ISTHMUS_REGION", "metadata.labels['topology.kubernetes.io/region']"),
        field("ISTHMUS_ZONE", "metadata.labels['topology.kubernetes.io/zone']"),
        plain(PROBES_VARIABLE, Value::Object(probes.clone()).to_string()),
        plain("ISTHMUS_INTERCEPTION_MODE", mode.to_owned()),
    ];
    let more = [
        ("ISTHMUS_WORKERS", settings.concurrency.map(u64::from)),
        ("ISTHMUS_STATS_EVICTION_SECONDS", settings.stats_eviction_seconds.map(u64::from)),
        (
            "ISTHMUS_DRAIN_DEADLINE_SECONDS",
            settings.grace_seconds.map(|grace| grace.saturating_sub(SHUTDOWN_RESERVE).max(1)),
        ),
    ];
    environment.extend(more.into_iter().filter_map(|(name, number)| Some(plain(name, number?.to_string()))));
    // A pod with a DNS policy of its own cannot read the domain from its `resolv.conf`.
    environment.extend(ClusterDomain::of_process().map(|domain| plain(ClusterDomain::VARIABLE, domain.into())));
    if let Some(ports) = &settings.captured_ports {
        environment.push(plain("ISTHMUS_CAPTURED_PORTS", json!(ports).to_string()));
    }
    if !settings.dns.has_automatic_addresses {
        environment.push(plain("ISTHMUS_AUTOMATIC_ADDRESSES", "false".into()));
    }
    environment.extend(settings.workload.clone().map(|workload| plain("ISTHMUS_WORKLOAD", workload)));
    if let Some(merge) = &settings.metrics {
        environment.extend(merge.port.map(|port| plain("ISTHMUS_APPLICATION_METRICS_PORT", port.to_string())));
        environment.extend(merge.path.clone().map(|path| plain("ISTHMUS_APPLICATION_METRICS_PATH", path)));
    }
    environment
}

/// Escapes `$`, because Kubernetes replaces `$(NAME)` in the values of variables (but not in the headers of probes).
fn escape_references(value: &str) -> String {
    value.replace('$', "$$")
}
