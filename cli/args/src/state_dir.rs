//! The state directory of a mesh on this machine.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use isthmus_localmesh::state::StateDir;

use super::global::GLOBAL_OPTIONS;

/// Environment variable with the default of `--state-dir`.
const STATE_DIR_VARIABLE: &str = "ISTHMUS_STATE_DIR";

// The variable is not declared to clap: a command without arguments would then fail instead of printing its help.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = GLOBAL_OPTIONS)]
pub struct StateDirArg {
    /// A local mesh's directory [env: ISTHMUS_STATE_DIR].
    #[arg(long, global = true, value_name = "DIR")]
    pub(super) state_dir: Option<PathBuf>,
}

impl StateDirArg {
    /// Returns true if the command may be meant for a mesh on this machine: its directory is given, or a mesh runs
    /// in the default directory.
    pub fn has_mesh(&self) -> bool {
        let is_given = self.state_dir.is_some() || path_from_env(STATE_DIR_VARIABLE).is_some();
        is_given || self.clone().resolve().is_ok_and(|state| state.is_running())
    }

    /// Returns the directory that is given. The default is that of `isthmus up` while its mesh runs, and otherwise that
    /// of this machine's cluster, if there is one.
    ///
    /// # Errors
    /// Fails if no directory is given and there is no home directory.
    pub fn resolve(self) -> Result<StateDir> {
        let of_up = self.clone().resolve_for_up();
        if of_up.as_ref().is_ok_and(StateDir::is_running) {
            return of_up;
        }
        self.resolve_for_host().ok().filter(StateDir::has_mesh).map_or(of_up, Ok)
    }

    /// Returns the directory that is given, or the default one of `isthmus up`.
    ///
    /// # Errors
    /// As [`Self::resolve`].
    pub fn resolve_for_up(self) -> Result<StateDir> {
        self.given().map_or_else(|| in_home("isthmus"), |path| StateDir::new(&path))
    }

    /// Returns the directory that is given, or the default one of `isthmus host`.
    ///
    /// # Errors
    /// As [`Self::resolve`].
    pub fn resolve_for_host(self) -> Result<StateDir> {
        if let Some(path) = self.given() {
            return StateDir::new(&path);
        }
        #[cfg(target_os = "linux")]
        let system = StateDir::new(isthmus_localmesh::state::SYSTEM_DIR.as_ref())?;
        match in_home("isthmus-host") {
            Ok(own) if own.host_plan().is_ok() => Ok(own),
            #[cfg(target_os = "linux")]
            _ if rustix::process::geteuid().is_root() || system.has_mesh() => Ok(system),
            own => own,
        }
    }

    /// Returns true if the user has chosen no directory.
    pub fn is_default(&self) -> bool {
        self.clone().given().is_none()
    }

    fn given(self) -> Option<PathBuf> {
        self.state_dir.or_else(|| path_from_env(STATE_DIR_VARIABLE))
    }
}

fn in_home(name: &str) -> Result<StateDir> {
    let home = if cfg!(windows) { "USERPROFILE" } else { "HOME" };
    let states = path_from_env("XDG_STATE_HOME").or_else(|| Some(path_from_env(home)?.join(".local/state")));
    StateDir::new(&states.context("there is no home directory; choose a directory with --state-dir")?.join(name))
}

fn path_from_env(variable: &str) -> Option<PathBuf> {
    std::env::var_os(variable).filter(|value| !value.is_empty()).map(PathBuf::from)
}
