//! The [later options](crate::LaterOptions) of `isthmus expose` and `forward`.

use std::{
    net::{IpAddr, Ipv4Addr},
    ops::RangeInclusive,
    time::Duration,
};

use anyhow::{Context, Result};
use clap::{ArgAction, ArgMatches, Args, Command, FromArgMatches, error::ErrorKind, parser::ValueSource};
use ipnet::IpNet;

use super::server_address::ServerAddress;
use crate::duration::parse_duration;

const HEALTH_INTERVALS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(3600);
const ADDRESS_HELP: &str = "The IP address or host name of the server; repeat it for up to 16 servers";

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
