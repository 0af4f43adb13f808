//! What a report contains. Secrets, state directories and the federation's backup are never read.

use std::{
    fs::{self, File},
    io::{Read, Seek, SeekFrom},
    path::{Path, PathBuf},
};

use anyhow::{Result, anyhow};
use isthmus_access::{
    ambient::generation::{self, has_proxy},
    json::{list_at, text_at},
    target::AdminPort,
};
use isthmus_client::admin;
use isthmus_config::search;
use isthmus_inject::{
    names::{CAPTURE_CONTAINER, INJECTED_LABEL, WAIT_CONTAINER},
    status::proxy_container,
};
use isthmus_kubernetes::kubectl::{
    dynamic::DynamicClient,
    reference::{ObjectKind, Reference},
};
use isthmus_mesh::name::SYSTEM_NAMESPACE;
use serde_json::Value;

use super::archive::{Content, Files};
use crate::diagnostics::components::{Component, NODE, NODE_PROXY, PROXY, Place, Resources, TIMEOUT, in_time};

/// The most that is read of the end of a log file.
const MAX_LOG_BYTES: u64 = 16 << 20;

const COMMON_ROUTES: [&str; 3] = ["certificates", "logging", "readyz"];
/// What a node proxy has for each of its pods. The other routes are those of its process.
const AMBIENT_POD_ROUTES: [&str; 3] = ["certificates", "config_dump", "workload"];
const CONTROL_ROUTES: [&str; 11] = [
    "config_dump",
    "api/authority",
    "api/clusters",
    "api/config",
    "api/endpoints",
    "api/failover",
    "api/history",
    "api/proxies",
    "api/services",
    "api/speaker",
    "api/verbs",
];

/// Kinds that are read in all namespaces.
const MESH_KINDS: [(&str, &str); 13] = [
    ("v1", "Namespace"),
    ("v1", "Node"),
    ("v1", "Service"),
    ("discovery.k8s.io/v1", "EndpointSlice"),
    ("isthmus.dev/v1alpha1", "FailoverPolicy"),
    ("isthmus.dev/v1alpha1", "MeshCluster"),
    ("multicluster.x-k8s.io/v1alpha1", "ServiceExport"),
    ("multicluster.x-k8s.io/v1alpha1", "ServiceImport"),
    ("networking.istio.io/v1", "DestinationRule"),
    ("networking.istio.io/v1", "VirtualService"),
    ("security.istio.io/v1", "AuthorizationPolicy"),
    ("security.istio.io/v1", "PeerAuthentication"),
    ("telemetry.istio.io/v1", "Telemetry"),
];
/// Kinds that are read in the mesh's own namespace.
const SYSTEM_KINDS: [(&str, &str); 7] = [
    ("v1", "ConfigMap"),
    ("v1", "Event"),
    ("v1", "PersistentVolumeClaim"),
    ("apps/v1", "DaemonSet"),
    ("apps/v1", "Deployment"),
    ("apps/v1", "StatefulSet"),
    ("coordination.k8s.io/v1", "Lease"),
];

/// Reads the resources of a cluster.
pub async fn resources(resources: &Resources) -> Files {
    match resources {
        Resources::Directory(path) => directory(path).unwrap_or_else(|error| vec![("all".into(), Err(error))]),
        Resources::ApiServer(objects) => {
            let version = in_time(objects.server_info()).await.map(|server| Content::Text(server.version));
            let mut files = vec![("kubernetes-version.txt".into(), version)];
            for (kinds, namespace) in [(&MESH_KINDS[..], None), (&SYSTEM_KINDS[..], Some(SYSTEM_NAMESPACE))] {
                for (version, kind) in kinds {
                    let list = in_time(objects.list(&ObjectKind::new(version, kind), namespace, "")).await;
                    files.push((format!("{kind}.json"), list.map(|list| Content::Json(list.into()))));
                }
            }
            files
        }
    }
}

fn directory(path: &Path) -> Result<Files> {
    let found = search::search(path, |_| {})?;
    // JSON of another sort may have secrets in places that redaction does not know.
    let is_configuration =
        |file: &&PathBuf| !fs::read_to_string(path.join(file)).is_ok_and(|text| search::is_other_json(file, &text));
    let files = found.files.iter().filter(is_configuration);
    Ok(files.map(|file| (format!("{}.json", file.display()), yaml_file(&path.join(file)))).collect())
}

/// Parses a file, because secrets are found by their place in it. The parser's message is dropped: it quotes the text.
fn yaml_file(path: &Path) -> Result<Content> {
    let documents = serde_saphyr::from_multiple::<Value>(fs::read_to_string(path)?.trim_start_matches('\u{feff}'));
    Ok(Content::Json(documents.map_err(|_| anyhow!("it is not valid YAML"))?.into()))
}

/// Reads the state, configuration and logs of a process.
pub async fn component(component: &Component, log_lines: u32) -> Files {
    let mut files = admin_port(component).await.unwrap_or_else(|error| vec![("admin-port".into(), Err(error))]);
    match &component.place {
        Place::Host { files: None, .. } => {}
        Place::Host { files: Some([log, config]), .. } => {
            let log = end_of_file(log).map(|text| own_lines(&text, log_lines));
            files.extend([("process.log".into(), log), ("config.json".into(), yaml_file(config))]);
        }
        Place::Pod { client, pod } | Place::Ambient { client, pod, .. } => {
            let objects = DynamicClient::new(client.clone(), "isthmus");
            files.extend(pod_logs(&objects, pod, &component.role, log_lines).await);
            files.push(("pod.json".into(), Ok(Content::Json(pod.clone()))));
        }
    }
    files
}

async fn admin_port(component: &Component) -> Result<Files> {
    let port = component.admin().await?;
    let mut files = vec![];
    let routes = if component.is_ambient() {
        AMBIENT_POD_ROUTES.to_vec()
    } else {
        // A process that does not answer this is not asked for the rest.
        files.push(("version.json".into(), Ok(Content::Json(port.get_json("/version").await?))));
        [&COMMON_ROUTES[..], routes_of_role(component)].concat()
    };
    for route in routes {
        files.push((format!("{route}.json"), port.get_json(&format!("/{route}")).await.map(Content::Json)));
    }
    files.push(("metrics.txt".into(), metrics(&port).await));
    Ok(files)
}

fn routes_of_role(component: &Component) -> &'static [&'static str] {
    match component.role.as_str() {
        "control" => &CONTROL_ROUTES,
        "federation" => &["status"],
        "gateway" => &["tunnels"],
        NODE if matches!(&component.place, Place::Pod { pod, .. } if has_proxy(pod)) => &["pods", "generation"],
        NODE => &["pods"],
        NODE_PROXY => &["pods", "config_dump"],
        _ => &["config_dump"],
    }
}

/// Reads the metrics without the buckets of requests, which are most of a sidecar's text.
async fn metrics(port: &AdminPort) -> Result<Content> {
    let text = String::from_utf8(admin::get_bytes(port.address, &port.path("/metrics"), TIMEOUT).await?)?;
    let is_bucket = |line: &str| line.starts_with("istio_") && line.contains("_bucket{");
    Ok(Content::Text(text.split_inclusive('\n').filter(|line| !is_bucket(line)).collect()))
}

async fn pod_logs(objects: &DynamicClient, pod: &Value, role: &str, lines: u32) -> Files {
    let reference =
        Reference::namespaced("v1", "Pod", text_at(pod, "/metadata/namespace"), text_at(pod, "/metadata/name"));
    // The pods of the ingress, the egress gateway and the cluster proxy have no application whose log is left out.
    let is_own_pod = text_at(pod, "/metadata/labels/app.kubernetes.io~1name") == "isthmus"
        && pod.pointer("/metadata/labels").and_then(|labels| labels.get(INJECTED_LABEL)).is_none();
    let mut files = vec![];
    for status in list_at(pod, "/status/initContainerStatuses").iter().chain(list_at(pod, "/status/containerStatuses"))
    {
        let name = text_at(status, "/name");
        if role == PROXY && !is_own_pod && ![CAPTURE_CONTAINER, WAIT_CONTAINER, proxy_container(pod)].contains(&name) {
            continue;
        }
        // The agent and the proxy of a node share their pod, and each has its own folder.
        if [NODE, NODE_PROXY].contains(&role) && (name == generation::PROXY_CONTAINER) != (role == NODE_PROXY) {
            continue;
        }
        let earlier = status.pointer("/lastState/terminated").map(|_| (true, "previous.log"));
        for (previous, suffix) in earlier.into_iter().chain([(false, "log")]) {
            let log = in_time(objects.log(&reference, name, lines, previous)).await;
            // The gate prints plain sentences, which the filter would drop, and it has no access log.
            let content =
                |text: String| if name == WAIT_CONTAINER { Content::Text(text) } else { own_lines(&text, lines) };
            files.push((format!("{name}.{suffix}"), log.map(content)));
        }
    }
    files
}

fn end_of_file(path: &Path) -> Result<String> {
    let (mut file, mut bytes) = (File::open(path)?, vec![]);
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(MAX_LOG_BYTES)))?;
    file.take(MAX_LOG_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the last events, errors and panics of a log. The other lines are an access log, which may have any header.
fn own_lines(log: &str, limit: u32) -> Content {
    let mut follows_panic = false;
    let is_own = |line: &&str| {
        let level = line.split_whitespace().nth(1).unwrap_or_default();
        let is_panic = line.starts_with("thread '");
        std::mem::replace(&mut follows_panic, is_panic)
            || is_panic
            || line.starts_with("isthmus: ")
            || ["ERROR", "WARN", "INFO", "DEBUG", "TRACE"].contains(&level)
    };
    let lines: Vec<_> = log.split_inclusive('\n').filter(is_own).collect();
    Content::Text(lines.iter().skip(lines.len().saturating_sub(limit as usize)).copied().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_keeps_its_last_events_and_loses_its_access_log() {
        let kept = "2026-01-01T00:00:01Z  WARN late\nthread 'main' panicked at a.rs:\nwhy\nisthmus: it failed\n";
        let log =
            format!("2026-01-01T00:00:00Z  INFO early\n{kept}[2026] \"GET /a HTTP/1.1\" 200\n{{\"user\":\"a\"}}\n");
        assert!(matches!(own_lines(&log, 4), Content::Text(text) if text == kept));
    }
}
