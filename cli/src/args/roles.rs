//! The components of a mesh, each a command that containers and `isthmus up` run.

use std::{ffi::OsString, path::PathBuf};

use clap::{Args, Subcommand};

use super::MembersCommand;

#[derive(Debug, Subcommand)]
pub enum RoleCommand {
    /// Run a cluster's control plane, with its certificate authority.
    Control(ConfigArgs),
    /// Run a cluster's federation server, which shares state with other clusters.
    ///
    /// Its subcommands list the members, and back up and restore what they share.
    #[command(alias = "member")]
    Federation(FederationArgs),
    /// Run a gateway, which carries requests between clusters.
    Gateway(ConfigArgs),
    /// Run a workload's sidecar.
    Proxy(ProxyArgs),
    /// Run a service of the demo application.
    App(AppArgs),
}

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct FederationArgs {
    #[command(subcommand)]
    pub command: Option<MembersCommand>,
    /// Read the configuration from this file.
    #[arg(long, value_name = "FILE", required = true)]
    pub config: Option<PathBuf>,
}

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

impl ProxyArgs {
    /// Recognises the two command lines with which sidecars are started. Building the definition of all commands would
    /// make its code a part of every sidecar's resident memory. `None`: the full parser decides.
    pub fn from_command_line(arguments: impl IntoIterator<Item = OsString>) -> Option<Self> {
        let arguments: Vec<_> = arguments.into_iter().skip(1).collect();
        match *arguments.iter().map(|argument| argument.to_str()).collect::<Option<Vec<_>>>()? {
            ["proxy", "--pod"] => Some(Self { config: None, pod: true }),
            ["proxy", "--config", file] if !file.is_empty() && !file.starts_with('-') => {
                Some(Self { config: Some(file.into()), pod: false })
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::{Cli, Command};

    #[test]
    fn the_command_lines_of_sidecars_mean_the_same_to_both_parsers() {
        let short = |line: &str| ProxyArgs::from_command_line(line.split(' ').map(OsString::from));
        for line in ["isthmus proxy --pod", "isthmus proxy --config a.yaml"] {
            let Command::Role(RoleCommand::Proxy(full)) = Cli::parse_from(line.split(' ')).command else { panic!() };
            assert_eq!(format!("{:?}", short(line).unwrap()), format!("{full:?}"));
        }
        for line in ["isthmus proxy", "isthmus proxy --config --help", "isthmus proxy --pod -h", "isthmus app --pod"] {
            assert!(short(line).is_none(), "{line}");
        }
    }
}
