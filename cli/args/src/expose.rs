//! `isthmus expose` and `forward`: servers and clients that run by themselves.

pub(crate) mod options;
pub(crate) mod server_address;

use std::net::IpAddr;

use anyhow::{Result, ensure};
use clap::Args;
use isthmus_localmesh::plan::workload_spec::{DEFAULT_NAMESPACE, PortForward, PortSpec};
use isthmus_mesh::name::ClusterName;
use isthmus_output::OutputArgs;

use crate::completion::complete_cluster;

const MAX_PATH_LENGTH: usize = 1024;

#[derive(Debug, Args)]
pub struct StoredWorkloadArgs {
    /// The name of the workload and of its service account.
    pub name: Option<String>,
    /// The namespace of the workload.
    #[arg(short, long, default_value = DEFAULT_NAMESPACE, requires = "name")]
    pub namespace: String,
    /// A user of this machine who may call with the workload's identity, by name or number; '*' stands for all.
    #[arg(long, value_name = "USER", requires = "name")]
    pub allow_user: Vec<String>,
    /// The cluster, in a mesh of `isthmus up` [default: the first].
    #[arg(long, value_name = "NAME", requires = "name", add = complete_cluster())]
    pub cluster: Option<ClusterName>,
    /// Remove what this command has added under the name.
    #[arg(long, requires = "name", conflicts_with = "allow_user")]
    pub remove: bool,
    #[command(flatten)]
    pub output: OutputArgs,
}

#[derive(Debug, Args)]
pub struct ExposeArgs {
    /// A port of the service, with the server's port if that differs. The health check uses the first.
    #[arg(long, value_name = "PORT[:TARGET][/PROTOCOL]", requires = "name", conflicts_with = "remove")]
    pub port: Vec<PortSpec>,
    /// The address of the server, on this machine or in its network.
    #[arg(long, value_name = "IP", default_value = "127.0.0.1", requires = "port")]
    pub address: IpAddr,
    /// A path that a healthy server answers with a status from 200 to 399 [default: check only the port].
    #[arg(long, value_name = "PATH", value_parser = parse_path, requires = "port")]
    pub health_path: Option<String>,
    /// Let other clusters call the service.
    #[arg(long, requires = "port")]
    pub export: bool,
    #[command(flatten)]
    pub workload: StoredWorkloadArgs,
}

#[derive(Debug, Args)]
pub struct ForwardArgs {
    #[command(flatten)]
    pub workload: StoredWorkloadArgs,
    /// Up to 32 local ports, each with its service, such as 8080:reviews.bookinfo:9080.
    #[arg(value_name = "LOCAL_PORT:SERVICE:PORT", num_args = 1..=32, conflicts_with = "remove")]
    pub ports: Vec<PortForward>,
}

fn parse_path(text: &str) -> Result<String> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-._~%?&=:,+@".contains(&byte));
    ensure!(
        text.starts_with('/') && is_plain && text.len() <= MAX_PATH_LENGTH,
        "write a percent-encoded path of up to {MAX_PATH_LENGTH} characters, such as /healthz"
    );
    Ok(text.to_owned())
}
