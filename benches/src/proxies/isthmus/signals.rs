//! Starts three hops that differ only in their Telemetry objects.

use std::net::SocketAddr;

use anyhow::Result;
use serde_json::json;

use super::{
    Build, CLUSTER,
    mesh::{Mesh, cluster},
};
use crate::{
    access_logs::AccessLog,
    case::Role,
    counters::Counter,
    http::{self, Target},
    proxies::{RunningProxy, set},
    workspace::{self, Workspace, address},
};

/// The workloads: without telemetry, with metrics, and with metrics, access log and traces.
pub const HOPS: [&str; 3] = ["bare", "metrics", "all"];

const OBJECTS: &str = "apiVersion: install.istio.io/v1alpha1
kind: IstioOperator
spec:
  meshConfig:
    extensionProviders:
      - {name: file, envoyFileAccessLog: {path: LOG}}
      - {name: otlp, opentelemetry: {service: HOST, port: PORT, http: {}}}
---
apiVersion: telemetry.istio.io/v1
kind: Telemetry
metadata: {name: bare, namespace: bench}
spec:
  selector: {matchLabels: {app: bare}}
  metrics: [{overrides: [{disabled: true}]}]
---
apiVersion: telemetry.istio.io/v1
kind: Telemetry
metadata: {name: all, namespace: bench}
spec:
  selector: {matchLabels: {app: all}}
  accessLogging: [{providers: [{name: file}]}]
  tracing: [{providers: [{name: otlp}], randomSamplingPercentage: 1}]
";

/// Starts the hops, each with the counter of its requests. The backend is the collector too.
///
/// # Errors
/// Fails if a process does not start or does not answer.
pub fn start(workspace: &Workspace) -> Result<Vec<(RunningProxy, Counter)>> {
    let (build, backend) = (Build { name: "signals", ..Build::current(workspace) }, workspace.backend);
    let mesh = Mesh::prepare(workspace, &build, vec![cluster(CLUSTER, build.first_number, &HOPS)?])?;
    let log = workspace.directory("signals")?.join("access.log");
    let objects = OBJECTS.replace("HOST", &backend.ip().to_string()).replace("PORT", &backend.port().to_string());
    mesh.write_config(CLUSTER, &objects.replace("LOG", &json!(log).to_string()))?;
    let mut control = Some(mesh.start(CLUSTER, "control", |_| {})?);
    let start_hop = |(name, host): (&str, u8)| {
        let address = SocketAddr::from((address(4, host), 8080));
        let listeners = json!([{ "address": address, "upstream": backend }]);
        let sidecar = mesh.start_sidecar(CLUSTER, name, |config| {
            set(config, "access_log", json!({ "format": "off" }));
            set(config, "listeners", listeners);
        })?;
        let counter = mesh.sidecar_counter(CLUSTER, name)?;
        let mut running = RunningProxy {
            target: Target { address, host: "backend".into() },
            measured: vec![(Role::ClientSidecar, sidecar)],
            unmeasured: Vec::from_iter(control.take()),
            counters: Vec::from_iter((name != "bare").then(|| counter.clone())),
            access_logs: Vec::from_iter((name == "all").then(|| AccessLog(log.clone()))),
        };
        mesh.wait_for_resource(CLUSTER, name, "telemetry/bench")?;
        http::wait_for_body(&running.target.clone(), &workspace::body(), || running.check())?;
        Ok((running, counter))
    };
    HOPS.into_iter().zip(1..).map(start_hop).collect()
}
