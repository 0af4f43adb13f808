//! Starts a client's sidecar, with or without a Lua script, that calls the backend as a ServiceEntry in plaintext.

use std::net::SocketAddr;

use anyhow::Result;
use isthmus_mesh::ports::EXPLICIT_PROXY;
use serde_json::json;

use super::{
    Build, CLUSTER,
    mesh::{Mesh, cluster},
};
use crate::{
    case::{ProxyUnderTest, Role},
    http::{self, Target},
    proxies::{RunningProxy, set},
    workspace::{self, Workspace},
};

const HOST: &str = "backend.example";

/// Starts the sidecar in a mesh of its own.
///
/// # Errors
/// Fails if a process does not start or does not answer.
pub fn start(workspace: &Workspace, proxy: ProxyUnderTest, script: Option<&str>) -> Result<RunningProxy> {
    let current = Build::current(workspace);
    let build = match (proxy, script) {
        (ProxyUnderTest::Baseline, _) => Build::baseline(workspace),
        (_, Some(_)) => Build { name: "scripted", first_number: current.first_number + 1, ..current },
        (_, None) => current,
    };
    let mesh = Mesh::prepare(workspace, &build, vec![cluster(CLUSTER, build.first_number, &["client"])?])?;
    let metadata = json!({ "name": "backend", "namespace": "bench" });
    let ports = json!([{ "name": "http", "number": 80, "protocol": "HTTP", "targetPort": workspace.backend.port() }]);
    let endpoints = json!([{ "address": workspace.backend.ip() }]);
    let spec = json!({ "hosts": [HOST], "ports": ports, "resolution": "STATIC", "endpoints": endpoints });
    let entry =
        json!({ "apiVersion": "networking.istio.io/v1", "kind": "ServiceEntry", "metadata": metadata, "spec": spec });
    let extension = script.map(|source| {
        let spec = json!({ "lua": { "inlineCode": source } });
        json!({ "apiVersion": "extensions.istio.io/v1alpha1", "kind": "TrafficExtension", "metadata": metadata, "spec": spec })
    });
    let objects: Vec<_> = std::iter::once(entry).chain(extension).map(|object| object.to_string()).collect();
    mesh.write_config(CLUSTER, &objects.join("\n---\n"))?;

    let control = mesh.start(CLUSTER, "control", |_| {})?;
    let sidecar =
        mesh.start_sidecar(CLUSTER, "client", |config| set(config, "access_log", json!({ "format": "off" })))?;
    mesh.wait_for_resource(CLUSTER, "client", HOST)?;
    let counter = mesh.sidecar_counter(CLUSTER, "client")?;
    let mut running = RunningProxy {
        target: Target { address: SocketAddr::new(counter.target.address.ip(), EXPLICIT_PROXY), host: HOST.into() },
        measured: vec![(Role::ClientSidecar, sidecar)],
        unmeasured: vec![control],
        counters: vec![counter],
        access_logs: Vec::new(),
    };
    http::wait_for_body(&running.target.clone(), &workspace::body(), || running.check())?;
    Ok(running)
}
