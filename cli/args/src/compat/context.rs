//! The commands of release 0.4.0 that can be used with `--context` and `--kubeconfig`.

use anyhow::{Result, bail};

use crate::{Command, ContextArgs, Effect, FederationArgs, InstallCommand, LinkCommand, RoleCommand, StateDirArg};

#[doc(hidden)]
impl ContextArgs {
    /// Adds the current context if none is given, like kubectl. This applies only to commands that change nothing, and
    /// only if no mesh runs on this machine.
    #[must_use]
    pub fn or_current(
        mut self,
        current: impl FnOnce() -> Option<String>,
        command: &Command,
        has_local_mesh: impl FnOnce() -> bool,
    ) -> Self {
        if !self.is_given() && command.effect() == Effect::Query && !has_local_mesh() {
            self.context.extend(current());
        }
        self
    }

    /// Keeps `uninstall` away from the current context if the user has named only a mesh on this machine. The
    /// variable `ISTHMUS_STATE_DIR` does not count, because it is not set for one command.
    ///
    /// # Errors
    /// Fails in that case; the error names both alternatives.
    pub fn check_state_dir(&self, command: &Command, state: &StateDirArg) -> Result<()> {
        let is_uninstall = matches!(command, Command::Installation(InstallCommand::Uninstall(_)));
        if is_uninstall && state.state_dir.is_some() && !self.is_given() {
            bail!(
                "--state-dir names a mesh on this machine, but `isthmus uninstall` removes one from Kubernetes; stop \
                 the local mesh with `isthmus down`, or name the Kubernetes cluster with --context"
            );
        }
        Ok(())
    }

    /// Checks that the command works with Kubernetes, if a Kubernetes cluster is given. Otherwise the command would
    /// silently use another mesh.
    ///
    /// # Errors
    /// Fails if it does not; the error names an alternative.
    pub fn check_supported(&self, command: &Command) -> Result<()> {
        let reason = match command {
            _ if !self.is_given() => return Ok(()),
            Command::Up(_) => "it starts a mesh on this machine; `isthmus install` installs one on Kubernetes",
            Command::Run(_) => "it runs a program in the mesh on this machine",
            Command::Down => "it stops the mesh on this machine; `isthmus uninstall` removes one from Kubernetes",
            Command::Link(LinkCommand::Network(_)) => "it changes the emulated network of a mesh on this machine",
            Command::Host(_) | Command::Expose(_) | Command::Forward(_) => "it changes a cluster on this machine",
            Command::Analyze(_) => {
                "it reads files; `isthmus config` lists the errors in a cluster's configuration, and `isthmus check` \
                 other problems"
            }
            Command::RemoveAmbient => "it uses the service account of its pod; `isthmus uninstall` does the same",
            Command::RemoveDnsZone { .. } => {
                "it uses the service account of its pod; `isthmus uninstall` removes the block too"
            }
            Command::Role(RoleCommand::Federation(FederationArgs { command: Some(_), .. })) => return Ok(()),
            Command::Capture(_)
            | Command::Wait(_)
            | Command::CniPlugin
            | Command::Completion { .. }
            | Command::Man { .. }
            | Command::Role(_) => "it does not connect to a cluster",
            _ => return Ok(()),
        };
        bail!("--context and --kubeconfig select a Kubernetes cluster, which this command does not use: {reason}")
    }
}
