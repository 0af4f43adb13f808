//! Calls the functions of the commands for components on this machine, which only Linux has.

use anyhow::{Result, bail};
use isthmus_access::target::MeshTarget;
use isthmus_args::{LinkCommand, StateDirArg};

use crate::{
    command_line::{Command, cluster::ClusterCommand},
    expose, host,
    local::{commands, fault, link, logs, up},
};

pub async fn run(command: Command, state: StateDirArg) -> Result<()> {
    match command {
        Command::Up(up) => up::run(state, &up).await,
        Command::Logs(args) => logs::run(&state.resolve()?, &args),
        Command::Down => commands::down(&state.resolve_for_up()?).await,
        Command::Status { output } => commands::status(&state.resolve()?, output).await,
        Command::Host(command) => host::run(state, command).await,
        Command::Expose(args) => expose::expose(&state.resolve()?, args).await,
        Command::Forward(args) => expose::forward(&state.resolve()?, args).await,
        Command::Link(LinkCommand::Network(command)) => link::run(&state.resolve()?, command).await,
        _ => bail!("this is not a command for a mesh on this machine"),
    }
}

pub async fn run_cluster_command(target: &MeshTarget, command: ClusterCommand) -> Result<()> {
    match command {
        ClusterCommand::Kill(args) => commands::kill(target, args).await,
        ClusterCommand::Start(args) => commands::start(target, args).await,
        ClusterCommand::Restart(args) => commands::restart(target, args).await,
        ClusterCommand::Fault(args) => fault::run(target, args).await,
        _ => bail!("this is not a command for the processes of a cluster"),
    }
}
