//! The options of `isthmus expose` and `forward` in two parts: those of release 0.4.0, and the later ones.

use std::{
    net::{IpAddr, Ipv4Addr},
    ops::RangeInclusive,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use clap::{ArgAction, ArgMatches, Args, Command, FromArgMatches, error::ErrorKind, parser::ValueSource};
use ipnet::IpNet;
use isthmus_localmesh::plan::workload_spec::{PortForward, PortSpec};

use crate::{ServerAddress, StoredWorkloadArgs, duration::parse_duration};

const MAX_PATH_LENGTH: usize = 1024;
const HEALTH_INTERVALS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(3600);
const ADDRESS_HELP: &str = "The IP address or host name of the server; repeat it for up to 16 servers";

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

#[derive(Debug, Default, Args)]
#[non_exhaustive]
pub struct ExposeOptions {
    /// All that were typed. They take the place of [`crate::ExposeArgs::address`], which holds only one IP address.
    #[arg(skip)]
    pub servers: Vec<ServerAddress>,
    /// The time between two health checks, from 1s to 1h [default: 1s].
    #[arg(long, value_name = "DURATION", value_parser = parse_interval, requires = "port")]
    pub health_interval: Option<Duration>,
}

impl ExposeOptions {
    pub(crate) fn add_to(command: Command) -> Command {
        // The released field needs an IP address even for a host name.
        let parser =
            |text: &str| text.parse().map(|server: ServerAddress| server.ip().unwrap_or(Ipv4Addr::UNSPECIFIED.into()));
        Self::augment_args(command).mut_arg("address", |address| {
            address.action(ArgAction::Append).value_parser(parser).value_name("HOST[:PORT]").help(ADDRESS_HELP)
        })
    }

    pub(crate) fn from_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_typed = matches.value_source("address") == Some(ValueSource::CommandLine);
        let typed = matches.get_raw("address").filter(|_| is_typed).into_iter().flatten();
        let servers: Result<_> = typed.map(|text| text.to_string_lossy().parse::<ServerAddress>()).collect();
        let servers = servers.map_err(|error| clap::Error::raw(ErrorKind::InvalidValue, error))?;
        Ok(Self { servers, ..Self::from_arg_matches(matches)? })
    }
}

#[derive(Debug, Default, Args)]
#[non_exhaustive]
pub struct ForwardOptions {
    /// The address of this machine at which the ports are opened; repeat it for up to 8 [default: 127.0.0.1].
    #[arg(long, value_name = "IP", requires = "ports")]
    pub address: Vec<IpAddr>,
    /// A network whose containers and machines may all use the ports, such as 172.17.0.0/16; repeat it for up to 32.
    #[arg(long, value_name = "CIDR", value_parser = parse_network, requires = "address")]
    pub allow_from: Vec<IpNet>,
}

fn parse_path(text: &str) -> Result<String> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-._~%?&=:,+@".contains(&byte));
    ensure!(
        text.starts_with('/') && is_plain && text.len() <= MAX_PATH_LENGTH,
        "write a percent-encoded path of up to {MAX_PATH_LENGTH} characters, such as /healthz"
    );
    Ok(text.to_owned())
}

fn parse_interval(text: &str) -> Result<Duration> {
    parse_duration(text)
        .ok()
        .filter(|interval| HEALTH_INTERVALS.contains(interval))
        .context("write a time from 1s to 1h")
}

fn parse_network(text: &str) -> Result<IpNet> {
    let network = text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from));
    network.map(|network| network.trunc()).context("write an IP address, or a network such as 172.17.0.0/16")
}
