//! The functions with which programs of releases 0.4.0 and 0.5.0 run a command.

use anyhow::Result;
use isthmus_args::{Command, ContextArgs, LaterCli, LaterOptions, StateDirArg};

use super::commands::{convert, convert_later};
use crate::{command_line::CommandLine, dispatch};

/// Runs a command for operators. `build` is the version of the program with its commit.
///
/// # Errors
/// Fails if the command does.
pub fn run(command: Command, contexts: ContextArgs, state: StateDirArg, build: &str) -> Result<()> {
    run_with(command, &LaterOptions::default(), contexts, state, build)
}

/// Does what [`run`] does, with the options that were added after release 0.4.0.
///
/// # Errors
/// Fails if the command does.
pub fn run_with(
    command: Command,
    later: &LaterOptions,
    contexts: ContextArgs,
    state: StateDirArg,
    build: &str,
) -> Result<()> {
    dispatch::run(CommandLine { contexts, state_dir: state, command: convert(command, later)? }, build)
}

/// Runs a command that was added after release 0.4.0.
///
/// # Errors
/// Fails if the command does.
pub fn run_later(cli: LaterCli) -> Result<()> {
    let line = CommandLine { contexts: cli.contexts, state_dir: cli.state_dir, command: convert_later(cli.command)? };
    // The callers of `run` check this themselves, and those of this function cannot.
    line.check_supported()?;
    // Only `isthmus version` reads the build, and it is no later command.
    dispatch::run(line, "")
}
