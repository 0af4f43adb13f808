//! Options of `isthmus up`, and the state directory of a mesh on this machine.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use isthmus_localmesh::state::StateDir;
use isthmus_mesh::name::ClusterName;
use isthmus_output::OutputFormat;

use super::global::GLOBAL_OPTIONS;

/// Maximum number of gateways per cluster: one for each zone of a large region.
const MAX_GATEWAYS: i64 = 6;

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

#[derive(Debug, Args)]
pub struct UpArgs {
    /// A file with the clusters and programs to start in place of the demo.
    ///
    /// If the mesh of this file is running, its programs and configuration are changed to match the file.
    #[arg(short, long, conflicts_with_all = ["clusters", "no_workloads", "no_ingress"])]
    pub file: Option<PathBuf>,
    /// Start this many clusters: up to 9, or up to 50 with --no-workloads.
    #[arg(long, value_name = "NUMBER", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=50))]
    pub clusters: u8,
    /// Start only control, the federation member and the gateways of each cluster.
    #[arg(long)]
    pub no_workloads: bool,
    /// Add a cluster without workloads that only votes, so that a mesh of two clusters survives the loss of one.
    #[arg(long)]
    pub witness: bool,
    /// Start this many gateways per cluster; with two, one can stop without failed requests.
    #[arg(
        long,
        value_name = "NUMBER",
        default_value_t = 1,
        value_parser = clap::value_parser!(u8).range(1..=MAX_GATEWAYS)
    )]
    pub gateways: u8,
    /// Start no ingress in the clusters.
    #[arg(long)]
    pub no_ingress: bool,
    /// The clusters through whose gateways two others may reach each other, separated by commas.
    #[arg(long, value_name = "CLUSTER", value_delimiter = ',')]
    pub transit: Vec<ClusterName>,
    /// Let heavy connections between clusters skip the gateways' encryption; they keep the mTLS of their workloads.
    #[arg(long)]
    pub lanes: bool,
    /// The time for which open connections outlive an outage of their link, 3 to 3600 [default: 60].
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(3..=3600))]
    pub outage_timeout: Option<u32>,
    /// Emulate a network with realistic round-trip times between the clusters (needs root).
    ///
    /// Each cluster gets a network namespace. `isthmus link` changes the network while the mesh runs.
    #[arg(long)]
    pub emulate_wan: bool,
    /// Repeat the random packet losses and delays of a run with the same seed; `isthmus link list` shows it.
    #[arg(long, value_name = "NUMBER", requires = "emulate_wan")]
    pub seed: Option<u64>,
    /// Return once the mesh responds, and keep it running in the background.
    #[arg(short, long)]
    pub detach: bool,
    /// Give the first cluster the addresses 127.NUMBER.0.0/16, so that several meshes can run side by side.
    #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=240))]
    pub first_number: u8,
    /// Print lines of text instead of the live view.
    #[arg(long)]
    pub plain: bool,
    /// Run as the background process of --detach.
    #[arg(long, hide = true)]
    pub background: bool,
}

#[derive(Debug, Default, Args)]
#[non_exhaustive]
pub struct UpOptions {
    /// Check the file and list its programs, and start nothing.
    #[arg(long, alias = "check", requires = "file", conflicts_with_all = ["clusters", "no_workloads", "no_ingress"])]
    pub dry_run: bool,
    /// The format of that list [default: table].
    #[arg(short, long, value_enum, requires = "dry_run")]
    pub output: Option<OutputFormat>,
}

#[cfg(test)]
mod tests {
    use super::UpArgs;

    #[test]
    fn each_of_three_zones_can_have_a_gateway() {
        let up = <UpArgs as clap::Args>::augment_args(clap::Command::new("up"));
        let matches = up.try_get_matches_from(["up", "--gateways", "3"]).unwrap();
        assert_eq!(matches.get_one::<u8>("gateways"), Some(&3));
    }
}
