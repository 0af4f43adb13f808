//! `isthmus-proxy`: the sidecar alone. `isthmus proxy` replaces itself with this program, which needs less memory.

#![cfg_attr(not(target_os = "linux"), allow(unused, reason = "Cargo cannot leave a program out on some systems"))]

#[path = "../program.rs"]
mod program;
#[cfg(target_os = "linux")]
#[path = "../sidecar.rs"]
mod sidecar;

use std::process::ExitCode;

use clap::Parser;

/// Run a workload's sidecar.
#[derive(Parser)]
#[command(name = "isthmus-proxy", version = program::VERSION)]
struct Cli {
    /// `isthmus proxy` passes its command line on unchanged, so that tools which look for a sidecar's process find it.
    #[arg(hide = true, value_parser = ["proxy"])]
    role: Option<String>,
    /// A global option of `isthmus`, which has no effect on a sidecar.
    #[arg(long, hide = true)]
    state_dir: Option<std::ffi::OsString>,
    #[command(flatten)]
    proxy: isthmus_args::ProxyArgs,
}

#[cfg(target_os = "linux")]
fn main() -> ExitCode {
    program::run(|| sidecar::run(&Cli::parse().proxy))
}

#[cfg(not(target_os = "linux"))]
fn main() -> ExitCode {
    program::run(|| anyhow::bail!("a sidecar needs Linux"))
}
