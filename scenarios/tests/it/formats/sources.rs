//! Reads the formats of a running mesh: from its state directory, admin ports and commands.

use std::{
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use isthmus_client::admin;
use serde_json::Value;

use super::shape::Shape;
use crate::support::{binary, prometheus};

/// Reads all files in a state directory, because another release must find and read them.
pub fn stored(folder: &Path) -> Shape {
    let mut shape = Shape::default();
    for file in files(folder) {
        let name = file.strip_prefix(folder).expect("it is in the folder").to_string_lossy().into_owned();
        let Some(source) = without_names(&name) else { continue };
        // A file can be replaced at any time; the next poll reads it.
        let Ok(bytes) = std::fs::read(&file) else { continue };
        shape.name(source.clone(), "file");
        if let Some(continued) = source.strip_suffix(".journal") {
            add_journal(&mut shape, &format!("{continued}.json"), &bytes);
        }
        match file.extension().and_then(|extension| extension.to_str()) {
            Some("redb") => shape.add_embedded(&source, &bytes),
            Some("yaml") => {
                let text = String::from_utf8(bytes).expect("YAML is text");
                shape.add(&source, &serde_saphyr::from_str(&text).expect("it is YAML"));
            }
            Some("json") => shape.add(&source, &serde_json::from_slice(&bytes).expect("it is JSON")),
            _ => {}
        }
    }
    shape
}

/// Adds the resources in a journal to the file that it continues. Which of the two has a resource depends on time.
fn add_journal(shape: &mut Shape, continued: &str, bytes: &[u8]) {
    for line in bytes.split(|byte| *byte == b'\n') {
        // The last line can be incomplete.
        let Ok(line) = serde_json::from_slice::<Value>(line) else { continue };
        if let Some(upserts) = line.get("upserts") {
            shape.add(continued, &serde_json::json!({ "body": { "resources": upserts } }));
        }
    }
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let below = |entry: std::fs::DirEntry| {
        if entry.path().is_dir() { files(&entry.path()) } else { vec![entry.path()] }
    };
    entries.flat_map(below).collect()
}

/// Replaces names: `clusters/us-east/curl.sidecar/identity.json` becomes `clusters/*/*.sidecar/identity.json`. `None` for
/// temporary files, logs, configuration, and the dashboard's files, whose content depends on time (see `libs/dashboard/formats`).
fn without_names(name: &str) -> Option<String> {
    let is_temporary =
        !["json", "journal", "redb", "yaml", "key", "secret"].iter().any(|end| name.ends_with(&format!(".{end}")));
    let parts: Vec<_> = name.split('/').collect();
    if is_temporary || parts.contains(&"logs") || parts.contains(&"dashboard") || parts.get(2) == Some(&"config") {
        return None;
    }
    // The remembered calls depend on time too, and `control/tests/formats/calls.json` pins them.
    if parts.last() == Some(&"calls.json") {
        return None;
    }
    let short = |(index, part): (usize, &&str)| match part.split_once('.') {
        _ if index == 1 => "*".to_owned(),
        Some((_, rest)) if rest.starts_with("sidecar") => format!("*.{rest}"),
        Some((name, "yaml")) if name.contains("-v") => "*.yaml".to_owned(),
        _ => (*part).to_owned(),
    };
    Some(parts.iter().enumerate().map(short).collect::<Vec<_>>().join("/"))
}

/// The JSON routes of admin ports, by role.
const ROUTES: [(&str, &[&str]); 4] = [
    (
        "control",
        &[
            "/api/authority",
            "/api/clusters",
            "/api/config",
            "/api/dns",
            "/api/endpoints",
            "/api/endpoints?service=bookinfo/reviews",
            "/api/failover",
            "/api/history",
            "/api/proxies",
            "/api/services",
            "/api/simulate?down=eu-west",
            "/api/simulate?drained=eu-west",
            "/api/speaker",
            "/api/verbs",
            "/config_dump",
        ],
    ),
    ("federation", &["/status"]),
    ("gateway", &["/tunnels", "/config_dump"]),
    ("proxy", &["/config_dump", "/trace?host=details.bookinfo.svc.clusterset.local&port=9080&path=/details/0"]),
];
/// The routes that every role has.
const COMMON: [&str; 4] = ["/certificates", "/version", "/readyz", "/healthz/ready"];

/// Reads the responses of admin ports. `roles` has the address of one process per role.
pub async fn responses(roles: &[(&str, IpAddr)]) -> Shape {
    let mut shape = Shape::default();
    for (role, address) in roles {
        let routes = ROUTES.iter().find(|(of, _)| of == role).expect("the role has routes").1;
        for route in routes.iter().chain(&COMMON) {
            if let Ok(response) = admin::get_json(SocketAddr::new(*address, 15000), route).await {
                shape.add(&format!("{role} GET {route}"), &response);
            }
        }
    }
    shape
}

/// Reads names, types and labels of metrics.
pub async fn metrics(roles: &[(&str, IpAddr)]) -> Shape {
    let mut shape = Shape::default();
    for (role, address) in roles {
        let request = http::Request::get("/metrics").header("host", "x").body(Default::default()).expect("a request");
        let Ok(scrape) = admin::send_request(SocketAddr::new(*address, 15020), request, Duration::from_secs(10)).await
        else {
            continue;
        };
        let scrape = prometheus::parse(std::str::from_utf8(&scrape.body).expect("metrics are text"));
        for sample in scrape.samples {
            let family = ["_bucket", "_sum", "_count"].iter().find_map(|end| sample.name.strip_suffix(end));
            let family = family.filter(|name| scrape.types.contains_key(*name)).unwrap_or(&sample.name).to_owned();
            let kind = match scrape.types.get(&family).map(String::as_str) {
                Some("counter") => "counter",
                Some("gauge") => "gauge",
                _ => "histogram",
            };
            sample.labels.iter().for_each(|(label, value)| shape.add_value(label, value));
            let labels: Vec<_> = sample.labels.keys().filter(|label| *label != "le").map(String::as_str).collect();
            shape.name(format!("{role} {family}{{{}}}", labels.join(",")), kind);
        }
    }
    shape
}

/// Commands that change nothing.
const COMMANDS: [&str; 16] = [
    "status",
    "clusters",
    "services",
    "endpoints reviews.bookinfo",
    "proxy-status",
    "config",
    "failover status",
    "failover status reviews.bookinfo",
    "failover verbs",
    "failover history",
    "failover simulate --down eu-west",
    "failover simulate --drained us-west",
    "trace curl@us-east details.bookinfo",
    "trace curl@us-west ratings.bookinfo",
    "token create --cluster ap-south",
    "analyze deploy/examples/failover",
];

/// Runs these commands with `-o json`.
pub async fn outputs(folder: &Path) -> Shape {
    let mut shape = Shape::default();
    for command in COMMANDS {
        shape.merge(output(folder, command).await);
    }
    shape
}

/// Runs a command with `-o json`. It prints one value, or one value per line.
pub async fn output(folder: &Path, command: &str) -> Shape {
    let mut process = tokio::process::Command::new(binary());
    process.args(command.split(' ')).args(["--state-dir".as_ref(), folder.as_os_str()]);
    if !command.starts_with("token") {
        process.args(["-o", "json"]);
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace");
    let output = process.current_dir(root).output().await.expect("the command runs");
    let text = String::from_utf8_lossy(&output.stdout);
    let mut shape = Shape::default();
    let values: Vec<Value> = match serde_json::from_str(&text) {
        Ok(value) => vec![value],
        Err(_) if command.starts_with("token") => vec![Value::String(text.trim().to_owned())],
        Err(_) => text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect(),
    };
    values.iter().for_each(|value| shape.add(&format!("isthmus {command}"), value));
    shape
}
