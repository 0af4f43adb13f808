//! Runs a sidecar. Both programs, `isthmus` and `isthmus-proxy`, contain this module.

use anyhow::{Result, bail};
use isthmus_args::ProxyArgs;
use isthmus_mesh::interception::SIDECAR_ID;
use isthmus_proxy::{Options, pod};
use isthmus_runtime::process;

use crate::program::{load_config, use_cluster_domain_of_pod};

/// Runs the sidecar until it has drained after a signal.
///
/// # Errors
/// Fails if the configuration is invalid, an address is in use, or the sidecar fails.
pub fn run(args: &ProxyArgs) -> Result<()> {
    let (config, options) = match &args.config {
        Some(file) => load_config(file, Options::load_with_config)?,
        None => (config_from_pod()?, Options::default()),
    };
    process::prepare("proxy", config.common.log.as_deref())?;
    Ok(isthmus_proxy::run_with(config, options)?)
}

/// Returns the configuration of the sidecar in this pod.
fn config_from_pod() -> Result<isthmus_proxy::Config> {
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
    Ok(pod::parse_config(&environment, &files)?)
}
