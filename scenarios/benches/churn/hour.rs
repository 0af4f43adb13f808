//! The changes of one hour.

use std::{
    fmt::Write,
    time::{Duration, Instant},
};

use isthmus_client::admin;
use tokio::process::Command;

use crate::{
    pods::Pod,
    support::{RunningMesh, binary, eventually, load::get},
};

/// Exported services that are new in each hour.
const SERVICES: u32 = 25;
/// Pods that are new in each hour.
const PODS: u8 = 4;
/// Requests to each pod, so that callers and pods have metrics of each other.
const REQUESTS: u32 = 20;
/// Time limit of each step.
const LIMIT: Duration = Duration::from_secs(90);
/// The processes of eu-west that restart, one an hour.
const RESTARTED: [&str; 4] = ["control", "federation", "gateway", "curl.sidecar"];

/// Plays an hour that should end at this time.
pub async fn play(mesh: &RunningMesh, number: u32, until: Instant) {
    let app = format!("preview-{number}");
    write_objects(mesh, &objects(number, &app, "3"));
    let names = (0..PODS).map(|index| (format!("{app}-{index}"), 100 + 10 * (number % 10) as u8 + index));
    let pods: Vec<_> = names
        .map(|(name, host)| Pod::start(mesh, &name, host, &app, &format!("release-{number}-{}", host % 2)))
        .collect();
    let first = format!("http://{app}-0.bookinfo.svc.clusterset.local:9080/");
    for cluster in ["us-east", "us-west"] {
        mesh.wait_for_response(cluster, &first).await;
        for _ in 0..REQUESTS * u32::from(PODS) {
            let _ = get(mesh.client_proxy(cluster), &first).await;
        }
    }
    write_objects(mesh, &objects(number, &app, "5"));
    run(mesh, &["token", "create", "--cluster", &format!("guest-{number}"), "--ttl", "1m"]).await;
    run(mesh, &["cluster", "drain", "eu-west", "--at", "us-east", "--reason", &app]).await;
    run(mesh, &["cluster", "undrain", "eu-west", "--at", "us-east"]).await;
    mesh.restart("eu-west", &[RESTARTED[number as usize % RESTARTED.len()]]).await;
    // Pods live for most of the hour.
    tokio::time::sleep_until((until - until.duration_since(Instant::now()) / 4).into()).await;
    for pod in pods {
        pod.stop().await;
    }
}

/// Removes what the last hour left, waits until other clusters know, and lets a quiet hour pass.
pub async fn clean(mesh: &RunningMesh, hour: Duration) {
    write_objects(mesh, "");
    eventually("no preview is left in us-west", LIMIT, || async {
        let services = admin::get_json(mesh.control("us-west"), "/api/services").await?.to_string();
        anyhow::ensure!(!services.contains("preview-"), "{services}");
        Ok(())
    })
    .await;
    // Files are written some seconds after a change, and allocators return memory late.
    tokio::time::sleep(hour + Duration::from_secs(15)).await;
}

fn write_objects(mesh: &RunningMesh, text: &str) {
    let folder = mesh.config_dir("us-east");
    std::fs::write(folder.join(".churn"), text).unwrap();
    std::fs::rename(folder.join(".churn"), folder.join("churn.yaml")).unwrap();
}

/// Services with new names, each exported, with a policy and a route.
fn objects(number: u32, app: &str, attempts: &str) -> String {
    let mut text = String::new();
    for index in 0..SERVICES {
        let name = format!("{app}-{index}");
        write!(
            text,
            r#"
apiVersion: v1
kind: Service
metadata: {{ name: {name}, namespace: bookinfo }}
spec: {{ selector: {{ app: {app} }}, ports: [{{ name: http, port: 9080 }}] }}
---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata: {{ name: {name}, namespace: bookinfo }}
---
apiVersion: isthmus.dev/v1alpha1
kind: FailoverPolicy
metadata: {{ name: {name}, namespace: bookinfo, labels: {{ hour: "{number}" }} }}
spec: {{ services: {{ names: [{name}] }}, tiers: [{{ name: any, nearest: true }}] }}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{ name: {name}, namespace: bookinfo }}
spec: {{ hosts: [{name}], http: [{{ retries: {{ attempts: {attempts} }}, route: [{{ destination: {{ host: {name} }} }}] }}] }}
---"#
        )
        .unwrap();
    }
    text
}

/// Runs a command of `isthmus` against the mesh.
async fn run(mesh: &RunningMesh, arguments: &[&str]) {
    let mut command = Command::new(binary());
    command.arg("--state-dir").arg(mesh.dir.path()).args(arguments);
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
}
