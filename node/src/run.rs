//! Runs a node agent: starts its tasks, and ends them when it drains.

use std::sync::Arc;

use axum::{Json, Router, routing::get};
use isthmus_runtime::{
    admin::Admin,
    drain::Drain,
    enrolment::{self, EnrolError},
    feed, metrics,
    readiness::Readiness,
};
use parking_lot::Mutex;
use tokio::{task::JoinSet, time::Instant};

use crate::{
    cni::{Installer, server::Server},
    config::Config,
    error::Error,
    metrics::{Metrics, plugin_installed},
    namespace::Namespaces,
    pods::Pods,
    procfs::Procfs,
    service::Service,
};

/// Runs a node agent until the drain.
///
/// # Errors
/// [`Error`] if it lacks a mount or a privilege, if a port is in use, or if it gets no certificate.
pub async fn run(config: Config, drain: Drain) -> Result<(), Error> {
    let common = &config.common;
    let admin = Admin::bind(common, "node")?;
    let procfs = Procfs::open(config.host_root.join("/proc"))?;
    let namespaces = Namespaces::new(procfs.clone());
    let registry = metrics::registry("node")?;
    let metrics = Metrics::new(&registry)?;
    let readiness = Readiness::new();
    let has_pods = readiness.require("feed");
    let pods = Arc::<Mutex<Pods>>::default();
    let certificates = admin.certificates();
    let mut tasks = JoinSet::new();
    tasks.spawn(admin.router(routes(Arc::clone(&pods))).serve(registry.clone(), readiness, drain.clone()));

    let identity = match enrolment::enrol(common, &drain).await {
        Err(EnrolError::Drained) => return Ok(()),
        result => result?,
    };
    certificates.add_leaf(&identity);
    let hello = feed::Hello { role: feed::Role::NodeAgent, name: common.name.clone(), node: config.node.clone() };
    let (updates, reporter) =
        feed::subscribe(&identity, &config.control, hello, common.state_dir.join("feed"), drain.clone());
    let mut installation = None;
    if let Some(cni) = &config.cni {
        let server = Server { pods: Arc::clone(&pods), namespaces: namespaces.clone(), metrics: metrics.clone() };
        tasks.spawn(server.listen(&config.host_root.join(&cni.socket))?);
        let installer = Installer::new(cni.clone(), config.host_root.clone(), procfs.clone());
        installation = Some(tokio::spawn(installer.run(plugin_installed(&registry)?, drain.clone())));
    }
    tracing::info!(node = config.node, "the node agent runs");
    let service = Service { pods, procfs, namespaces, metrics, reporter, has_pods, started_at: Instant::now() };
    drain.unless_draining(service.run(updates)).await;
    if let Some(installation) = installation {
        // It takes the plugin out of the node's configuration before it ends.
        let _ = installation.await;
    }
    Ok(())
}

fn routes(pods: Arc<Mutex<Pods>>) -> Router {
    Router::new().route("/pods", get(move || std::future::ready(Json(pods.lock().rows()))))
}
