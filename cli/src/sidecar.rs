//! Runs a sidecar. Both programs, `isthmus` and `isthmus-proxy`, contain this module.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use isthmus_args::ProxyArgs;
use isthmus_mesh::interception::SIDECAR_ID;
use isthmus_proxy::{Settings, pod};
use isthmus_runtime::{drain::Drain, process};
use tokio::runtime::Builder;

use crate::program::{load_config, use_cluster_domain_of_pod};

/// Runs the sidecar until it has drained after a signal.
///
/// # Errors
/// Fails if the configuration is invalid, an address is in use, or the sidecar fails.
pub fn run(args: &ProxyArgs) -> Result<()> {
    let settings = match &args.config {
        Some(file) => load_config(file, Settings::load)?,
        None => settings_of_pod()?,
    };
    process::prepare("proxy", settings.log_filter())?;
    let runtime = Builder::new_current_thread().enable_all().build().context("cannot start the runtime")?;
    let outcome = runtime.block_on(async {
        // The proxy sets the deadline.
        let drain = Drain::from_signals(Duration::MAX).context("cannot listen for signals")?;
        Ok(isthmus_proxy::start(settings, drain).await?)
    });
    runtime.shutdown_background();
    outcome
}

/// Returns the settings of the sidecar in this pod.
fn settings_of_pod() -> Result<Settings> {
    let user = rustix::process::geteuid().as_raw();
    let group = rustix::process::getegid().as_raw();
    if user != SIDECAR_ID && group != SIDECAR_ID {
        bail!(
            "the sidecar runs as user {user} and group {group}, whose traffic is redirected to the sidecar itself; run it as \
             user or group {SIDECAR_ID}"
        );
    }
    use_cluster_domain_of_pod();
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect();
    let read = |path: &'static str| Some((path, std::fs::read_to_string(path).ok()?));
    let files = [pod::TOKEN_PATH, pod::ROOTS_PATH, pod::LABELS_PATH, pod::ANNOTATIONS_PATH]
        .into_iter()
        .filter_map(read)
        .collect();
    Ok(Settings::of_pod(&environment, &files)?)
}
