//! Runs a component of the mesh with its configuration until it has drained after a signal.

use std::{path::Path, time::Duration};

use anyhow::{Context, Result, anyhow, bail};
use isthmus_core::interception::SIDECAR_ID;
use isthmus_localmesh::parent_death;
use isthmus_proxy::pod;
use isthmus_runtime::{
    config::load_yaml,
    disk,
    drain::{Drain, GRACE_PERIOD},
    logs, open_files,
};
use serde::de::DeserializeOwned;
use tokio::runtime::{Builder, Runtime};

use crate::args::RoleCommand;

/// Threads of a gateway.
const GATEWAY_WORKERS: usize = 2;

/// Runs a component. The logs go to standard error.
///
/// # Errors
/// Fails if the configuration is invalid, an address is in use, or the component fails.
pub fn run(role: RoleCommand) -> Result<()> {
    if !parent_death::exit_with_parent() {
        bail!("the process that started this one has already ended");
    }
    disk::create_private_files();
    match role {
        RoleCommand::Control(file) => {
            let config = load_config::<isthmus_control::Config>(&file.config)?;
            prepare_process("control", config.common.log.as_deref())?;
            run_until_drained(single_threaded_runtime()?, async |drain| Ok(isthmus_control::run(config, drain).await?))
        }
        RoleCommand::Federation(args) => {
            let file = args.config.context("the option --config is missing")?;
            let config = load_config::<isthmus_federation::Config>(&file)?;
            prepare_process("federation", config.common.log.as_deref())?;
            run_until_drained(single_threaded_runtime()?, async |drain| {
                Ok(isthmus_federation::run(config, drain).await?)
            })
        }
        RoleCommand::Gateway(file) => {
            let config = load_config::<isthmus_gateway::Config>(&file.config)?;
            prepare_process("gateway", config.common.log.as_deref())?;
            let runtime = Builder::new_multi_thread().worker_threads(GATEWAY_WORKERS).enable_all().build()?;
            let deadline = config.drain_deadline();
            run_with_drain_deadline(runtime, deadline, async |drain| Ok(isthmus_gateway::run(config, drain).await?))
        }
        RoleCommand::Proxy(args) => {
            let config = match &args.config {
                Some(file) => load_config::<isthmus_proxy::Config>(file)?,
                None => proxy_config_from_pod()?,
            };
            prepare_process("proxy", config.common.log.as_deref())?;
            Ok(isthmus_proxy::run(config)?)
        }
        RoleCommand::App(args) => {
            let config = match &args.config {
                Some(file) => load_config::<isthmus_demo::AppConfig>(file)?,
                None => app_config_from_pod()?,
            };
            prepare_process("app", None)?;
            run_until_drained(single_threaded_runtime()?, async |drain| {
                Ok(isthmus_demo::run(config, drain.draining()).await?)
            })
        }
    }
}

/// Returns the configuration of the demo service that the name of this pod begins with.
fn app_config_from_pod() -> Result<isthmus_demo::AppConfig> {
    let name = std::env::var("HOSTNAME").context("HOSTNAME is not set; Kubernetes sets it to the name of the pod")?;
    let cluster = std::env::var("CLUSTER").unwrap_or_else(|_| "here".into());
    Ok(isthmus_demo::AppConfig::from_pod_name(&name, cluster.parse()?)?)
}

/// Returns the configuration of the sidecar in this pod.
fn proxy_config_from_pod() -> Result<isthmus_proxy::Config> {
    let (user, group) = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
    if user != SIDECAR_ID && group != SIDECAR_ID {
        bail!(
            "the sidecar runs as user {user} and group {group}, whose traffic is redirected to the sidecar itself; run it as \
             user or group {SIDECAR_ID}"
        );
    }
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect();
    let read = |path: &'static str| Some((path, std::fs::read_to_string(path).ok()?));
    let files = [pod::TOKEN_PATH, pod::ROOTS_PATH, pod::LABELS_PATH, pod::ANNOTATIONS_PATH]
        .into_iter()
        .filter_map(read)
        .collect();
    Ok(pod::parse_config(&environment, &files)?)
}

fn load_config<T: DeserializeOwned>(file: &Path) -> Result<T> {
    load_yaml(file).with_context(|| format!("cannot use the configuration {}", file.display()))
}

/// Starts the logs, and raises the limit of open files.
fn prepare_process(role: &str, filter: Option<&str>) -> Result<()> {
    logs::init(role, filter.unwrap_or("info"), false).map_err(|reason| anyhow!(reason))?;
    let limit = open_files::raise_limit();
    tracing::info!(limit, "the limit of open files is set");
    Ok(())
}

/// Returns a runtime for components that mostly wait.
fn single_threaded_runtime() -> Result<Runtime> {
    Ok(Builder::new_current_thread().enable_all().build()?)
}

fn run_until_drained(runtime: Runtime, role: impl AsyncFnOnce(Drain) -> Result<()>) -> Result<()> {
    run_with_drain_deadline(runtime, GRACE_PERIOD, role)
}

/// Runs a component. Once it drains, open requests have `deadline` to finish.
fn run_with_drain_deadline(
    runtime: Runtime,
    deadline: Duration,
    role: impl AsyncFnOnce(Drain) -> Result<()>,
) -> Result<()> {
    let result = runtime.block_on(async { role(Drain::from_signals(deadline)?).await });
    // Does not wait for blocking threads.
    runtime.shutdown_background();
    result
}
