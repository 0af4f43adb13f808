//! What the programs `isthmus` and `isthmus-proxy` have in common: their version, their allocator, their cluster's
//! domain, how they read a configuration, and how they end.

use std::{path::Path, process::ExitCode};

use anyhow::Context;
use isthmus_mesh::name::ClusterDomain;
use isthmus_output::stderr::{self, format_error};
use isthmus_runtime::{config::ConfigError, version};

/// The release and, if the build knew it, the commit: `1.2.3 (0a1b2c3d4)`.
pub const VERSION: &str = env!("ISTHMUS_BUILD_VERSION");

/// With the system's allocator, half the time of a proxied request is spent on it: the proxy allocates many small,
/// short-lived buffers on few threads.
#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Larger allocations get fresh pages from the kernel, of which only the used ones become resident. The receive buffers
/// of tunnels depend on that (`gateway::transport::udp`).
#[cfg(target_os = "linux")]
const MAX_REUSED_ALLOCATION_KIB: std::ffi::c_long = 4 << 10;

#[cfg(target_os = "linux")]
fn configure_allocator() {
    mimalloc::option_set(mimalloc::sys::mi_option_arena_max_object_size, MAX_REUSED_ALLOCATION_KIB);
}

/// Runs a program, and prints its error.
pub fn run(program: impl FnOnce() -> anyhow::Result<()>) -> ExitCode {
    #[cfg(target_os = "linux")]
    configure_allocator();
    version::set_commit(env!("ISTHMUS_BUILD_COMMIT"));
    match use_named_cluster_domain().and_then(|()| program()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            stderr::write_line(format_args!("isthmus: {}", format_error(&error)));
            ExitCode::FAILURE
        }
    }
}

fn named_cluster_domain() -> Option<String> {
    std::env::var(ClusterDomain::VARIABLE).ok().filter(|text| !text.trim().is_empty())
}

/// Uses the cluster domain that the environment names, if it names one.
fn use_named_cluster_domain() -> anyhow::Result<()> {
    let Some(text) = named_cluster_domain() else { return Ok(()) };
    let domain = text.trim().trim_end_matches('.').to_ascii_lowercase().parse::<ClusterDomain>();
    domain.with_context(|| format!("{} is invalid", ClusterDomain::VARIABLE))?.set_for_process();
    Ok(())
}

/// Uses the cluster domain that the kubelet has given this pod, unless the environment names one.
pub fn use_cluster_domain_of_pod() {
    if named_cluster_domain().is_some() {
        return;
    }
    // Without the file or its search list, the domain stays `cluster.local`.
    let text = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    if let Some(domain) = ClusterDomain::in_resolv_conf(&text) {
        domain.set_for_process();
    }
}

/// Reads the configuration file of a component with `load`.
///
/// # Errors
/// Fails if the file cannot be read, or is invalid.
pub fn load_config<'a, T>(file: &'a Path, load: fn(&'a Path) -> Result<T, ConfigError>) -> anyhow::Result<T> {
    load(file).with_context(|| format!("cannot use the configuration {}", file.display()))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::{collections::HashSet, hint::black_box};

    use super::*;

    /// mimalloc keeps a table for each address that it has ever used, so new addresses are a leak. `.cargo/config.toml`
    /// has the setting that prevents it.
    #[test]
    fn large_allocations_reuse_their_addresses() {
        const ALLOCATIONS: usize = 200;
        configure_allocator();
        let size = usize::try_from(MAX_REUSED_ALLOCATION_KIB + 512).unwrap() << 10;

        let mut addresses = HashSet::new();
        for _ in 0..ALLOCATIONS {
            let allocation = black_box(Vec::<u8>::with_capacity(size));
            addresses.insert(allocation.as_ptr().addr());
        }

        // Other tests may map memory meanwhile, which moves some allocations.
        assert!(addresses.len() < ALLOCATIONS / 2, "{} addresses for {ALLOCATIONS} allocations", addresses.len());
    }
}
