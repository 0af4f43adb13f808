//! The commands and options that release 0.5.0 has added beside the types of 0.4.0.

use clap::{ArgMatches, Args, FromArgMatches, Subcommand};

use crate::{
    ContextArgs, ExposeOptions, FailoverOptions, ForwardOptions, LaterHostCommand, LaterMembersCommand, LogsArgs,
    RunOptions, StateDirArg, SwitchoverOptions, UpOptions, UpgradeOptions,
};

#[derive(Debug, Subcommand)]
#[non_exhaustive]
pub enum LaterCommand {
    /// Print the output of the programs of a mesh on this machine.
    ///
    /// It also works after the mesh has stopped. If the mesh has no programs, it prints the logs of its components.
    Logs(LogsArgs),
    #[command(skip)]
    Host(LaterHostCommand),
    #[command(skip)]
    Members(LaterMembersCommand),
}

/// What [`crate::Cli`] is for the commands of release 0.4.0.
#[derive(Debug)]
#[non_exhaustive]
pub struct LaterCli {
    pub contexts: ContextArgs,
    pub state_dir: StateDirArg,
    pub command: LaterCommand,
}

impl LaterCli {
    /// Reads a later command from the matches of [`crate::command`]. Returns `None` for any other command.
    ///
    /// # Errors
    /// Fails if the matches are those of another command line.
    pub fn from_matches(matches: &ArgMatches) -> Result<Option<Self>, clap::Error> {
        let command = match matches.subcommand() {
            Some(("host", host)) if host.subcommand_name().is_some_and(LaterHostCommand::has_subcommand) => {
                LaterCommand::Host(LaterHostCommand::from_arg_matches(host)?)
            }
            Some(("federation", members))
                if members.subcommand_name().is_some_and(LaterMembersCommand::has_subcommand) =>
            {
                LaterCommand::Members(LaterMembersCommand::from_arg_matches(members)?)
            }
            Some((name, _)) if LaterCommand::has_subcommand(name) => LaterCommand::from_arg_matches(matches)?,
            _ => return Ok(None),
        };
        Ok(Some(Self {
            contexts: ContextArgs::from_arg_matches(matches)?,
            state_dir: StateDirArg::from_arg_matches(matches)?,
            command,
        }))
    }
}

/// The later options of all commands. Those of the commands that were not typed have their defaults.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct LaterOptions {
    pub expose: ExposeOptions,
    pub failover: FailoverOptions,
    pub forward: ForwardOptions,
    pub run: RunOptions,
    pub switchover: SwitchoverOptions,
    pub up: UpOptions,
    pub upgrade: UpgradeOptions,
}

impl LaterOptions {
    /// Reads the options from the matches of [`crate::command`].
    ///
    /// # Errors
    /// Fails if the matches are those of another command line.
    pub fn from_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let switchover = matches.subcommand_matches("switchover").map(SwitchoverOptions::from_arg_matches);
        let expose = matches.subcommand_matches("expose").map(ExposeOptions::from_matches);
        let failover = matches.subcommand_matches("failover").or(matches.subcommand_matches("cluster"));
        let failover = failover.map(FailoverOptions::from_matches);
        let forward = matches.subcommand_matches("forward").map(ForwardOptions::from_arg_matches);
        let run = matches.subcommand_matches("run").map(RunOptions::from_arg_matches);
        let up = matches.subcommand_matches("up").map(UpOptions::from_arg_matches);
        let upgrade = matches.subcommand_matches("upgrade").map(UpgradeOptions::from_arg_matches);
        Ok(Self {
            expose: expose.transpose()?.unwrap_or_default(),
            failover: failover.transpose()?.unwrap_or_default(),
            forward: forward.transpose()?.unwrap_or_default(),
            run: run.transpose()?.unwrap_or_default(),
            switchover: switchover.transpose()?.unwrap_or_default(),
            up: up.transpose()?.unwrap_or_default(),
            upgrade: upgrade.transpose()?.unwrap_or_default(),
        })
    }

    /// Returns true if they make a command change the mesh, whatever its [`crate::Effect`] says.
    pub fn change_mesh(&self) -> bool {
        self.switchover.end
    }

    /// Adds its later options to a command below `isthmus`.
    pub(crate) fn add_to(command: clap::Command) -> clap::Command {
        match command.get_name() {
            "cluster" | "failover" => command.mut_subcommands(FailoverOptions::add_to),
            "expose" => ExposeOptions::add_to(command),
            "federation" => LaterMembersCommand::augment_subcommands(command),
            "forward" => ForwardOptions::augment_args(command),
            "host" => LaterHostCommand::augment_subcommands(command),
            "run" => RunOptions::augment_args(command),
            "switchover" => SwitchoverOptions::augment_args(command),
            "up" => UpOptions::augment_args(command),
            "upgrade" => UpgradeOptions::augment_args(command),
            _ => command,
        }
    }
}
