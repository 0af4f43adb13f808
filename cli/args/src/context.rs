//! `--context` and `--kubeconfig`: Kubernetes clusters, and the commands that can be used with them.

use anyhow::{Result, bail};

use super::{Command, ContextArgs, Effect, FederationArgs, InstallCommand, LinkCommand, RoleCommand, StateDirArg};

impl ContextArgs {
    /// Returns true if the user selected a Kubernetes cluster.
    pub fn is_given(&self) -> bool {
        !self.context.is_empty() || self.kubeconfig.is_some()
    }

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

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::Cli;

    fn check(typed: &str) -> Result<(), String> {
        let cli = Cli::parse_from(typed.split(' '));
        cli.contexts.check_state_dir(&cli.command, &cli.state_dir).map_err(|error| error.to_string())?;
        cli.contexts.check_supported(&cli.command).map_err(|error| error.to_string())
    }

    #[test]
    fn queries_use_the_current_context_without_a_local_mesh() {
        let contexts = |typed: &str, has_mesh: bool| {
            let cli = Cli::parse_from(typed.split(' '));
            cli.contexts.or_current(|| Some("now".into()), &cli.command, || has_mesh).context
        };
        for query in ["status", "services", "trace a@b c"] {
            assert_eq!(contexts(&format!("isthmus {query}"), false), ["now"]);
            assert_eq!(contexts(&format!("isthmus {query} --context east"), false), ["east"]);
            assert!(contexts(&format!("isthmus {query}"), true).is_empty());
        }
        for change in ["cluster eject x", "token create --cluster x", "cluster drain x", "up"] {
            assert!(contexts(&format!("isthmus {change}"), false).is_empty(), "{change}");
        }
    }

    #[test]
    fn local_commands_reject_a_context() {
        for command in ["up", "down", "link list", "analyze .", "capture", "completion bash", "man .", "proxy --pod"] {
            assert!(check(&format!("isthmus {command}")).is_ok(), "{command}");
            let error = check(&format!("isthmus {command} --context east")).unwrap_err();
            assert!(error.contains("does not use"), "{command}: {error}");
        }
        for command in
            ["status", "check", "clusters", "trace a@b c", "inject -f x", "failover status", "cluster eject x"]
                .into_iter()
                .chain(["federation status", "federation backup x", "link test a b"])
        {
            assert!(check(&format!("isthmus {command} --context east")).is_ok(), "{command}");
        }
    }

    #[test]
    fn uninstall_rejects_a_state_directory_without_a_cluster() {
        assert!(check("isthmus uninstall --dry-run --state-dir x").unwrap_err().contains("isthmus down"));
        for typed in ["uninstall", "uninstall --state-dir x --context east", "down --state-dir x"] {
            assert!(check(&format!("isthmus {typed}")).is_ok(), "{typed}");
        }
    }
}
