//! Runs a component of the mesh with its configuration until it has drained after a signal.

mod proxy_program;

use std::time::Duration;

use anyhow::{Context, Result};
use isthmus_commands::internal::RoleCommand;
use isthmus_runtime::{
    config::load_yaml,
    drain::{Drain, GRACE_PERIOD},
    process,
};
use tokio::runtime::{Builder, Runtime};

use crate::{
    program::{load_config, use_cluster_domain_of_pod},
    sidecar,
};

/// The threads for a gateway's admin port and feed. It starts the workers that carry traffic by itself.
const GATEWAY_CONTROL_THREADS: usize = 2;

/// Runs a component. The logs go to standard error.
///
/// # Errors
/// Fails if the configuration is invalid, an address is in use, or the component fails.
pub fn run(role: RoleCommand) -> Result<()> {
    match role {
        RoleCommand::Control(file) => {
            let (config, options) = load_config(&file.config, isthmus_control::Options::load_with_config)?;
            if config.kubernetes.is_some() {
                use_cluster_domain_of_pod();
            }
            return_free_memory_at_once();
            process::prepare("control", config.common.log.as_deref())?;
            run_until_drained(single_threaded_runtime()?, async |drain| {
                Ok(isthmus_control::start(config, options, drain).await?)
            })
        }
        RoleCommand::Federation(args) => {
            let file = args.config.context("the option --config is missing")?;
            let config = load_config::<isthmus_federation::Config>(&file, load_yaml)?;
            return_free_memory_at_once();
            process::prepare("federation", config.common.log.as_deref())?;
            run_until_drained(single_threaded_runtime()?, async |drain| {
                Ok(isthmus_federation::run(config, drain).await?)
            })
        }
        RoleCommand::Gateway(file) => {
            let config = load_config::<isthmus_gateway::Config>(&file.config, load_yaml)?;
            process::prepare("gateway", config.common.log.as_deref())?;
            let runtime = Builder::new_multi_thread().worker_threads(GATEWAY_CONTROL_THREADS).enable_all().build()?;
            let handover_timeout = isthmus_gateway::handover::timeout_from_env();
            let deadline = handover_timeout + config.drain_deadline();
            run_with_drain_deadline(runtime, deadline, async |drain| {
                Ok(isthmus_gateway::start(config, drain, handover_timeout).await?)
            })
        }
        RoleCommand::NodeAgent(file) => {
            let mut config = load_config::<isthmus_node::Config>(&file.config, load_yaml)?;
            config.file = Some(file.config.clone());
            process::prepare("node", config.common.log.as_deref())?;
            let runtime = single_threaded_runtime()?;
            let deadline = config.drain_deadline();
            run_with_drain_deadline(runtime, deadline, async |drain| Ok(isthmus_node::run(config, drain).await?))
        }
        RoleCommand::NodeProxy(file) => {
            let config = load_config::<isthmus_proxy::node::Config>(&file.config, load_yaml)?;
            use_cluster_domain_of_pod();
            process::prepare("node-proxy", config.common.log.as_deref())?;
            // The kubelet ends it when the grace period of its pod is over.
            run_with_drain_deadline(single_threaded_runtime()?, Duration::MAX, async |drain| {
                Ok(isthmus_proxy::node::serve(config, drain).await?)
            })
        }
        RoleCommand::Proxy(args) => {
            proxy_program::exec_if_installed();
            sidecar::run(&args)
        }
        RoleCommand::App(args) => {
            let config = match &args.config {
                Some(file) => load_config::<isthmus_demo::AppConfig>(file, load_yaml)?,
                None => app_config_from_pod()?,
            };
            process::prepare("app", None)?;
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
    let config = isthmus_demo::AppConfig::from_pod_name(&name, cluster.parse()?)?;
    Ok(isthmus_demo::AppConfig { address: isthmus_runtime::listen::wildcard(), ..config })
}

/// By default the allocator keeps free pages for some seconds, and reuses them first. A few lasting objects then keep a
/// whole page resident that a burst of work has filled. A proxy would pay for this setting with page faults in its requests.
fn return_free_memory_at_once() {
    mimalloc::option_set(mimalloc::sys::mi_option_purge_delay, 0);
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
