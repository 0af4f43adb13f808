//! Options of the commands that run a component.

use std::path::PathBuf;

use clap::Args;

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct AppArgs {
    /// Read the configuration from this file.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Run the service of Istio's Bookinfo that the pod's name begins with, without a configuration file.
    #[arg(long)]
    pub pod: bool,
}

#[derive(Debug, Args)]
pub struct ConfigArgs {
    /// Read the configuration from this file.
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct ProxyArgs {
    /// Read the configuration from this file.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Read the configuration from the environment and files that injection has added to the pod.
    #[arg(long)]
    pub pod: bool,
}
