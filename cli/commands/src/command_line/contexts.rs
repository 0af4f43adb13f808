//! `--context` and `--kubeconfig`: Kubernetes clusters, and the commands that can be used with them.

use anyhow::{Result, bail};
use isthmus_args::{Effect, LinkCommand, StateDirArg};

use super::{
    Command, CommandLine,
    roles::{FederationArgs, RoleCommand},
};
use crate::host_args::HostCommand;

impl CommandLine {
    /// Decides which Kubernetes clusters the command is meant for. `current` returns the current context of kubectl.
    ///
    /// # Errors
    /// Fails if the global options do not fit the command.
    pub fn choose_contexts(&mut self, current: impl FnOnce() -> Option<String>) -> Result<()> {
        self.use_current_context(current, StateDirArg::has_mesh);
        self.check_supported()?;
        self.check_state_dir()
    }

    /// Adds the current context if none is given, like kubectl. This applies only to commands that change nothing, and
    /// only if no mesh runs on this machine.
    fn use_current_context(
        &mut self,
        current: impl FnOnce() -> Option<String>,
        has_local_mesh: impl FnOnce(&StateDirArg) -> bool,
    ) {
        if !self.contexts.is_given() && self.command.effect() == Effect::Query && !has_local_mesh(&self.state_dir) {
            self.contexts.context.extend(current());
        }
    }

    /// Keeps `uninstall` away from the current context if the user has named only a mesh on this machine. The
    /// variable `ISTHMUS_STATE_DIR` does not count, because it is not set for one command.
    ///
    /// # Errors
    /// Fails in that case; the error names both alternatives.
    fn check_state_dir(&self) -> Result<()> {
        if matches!(self.command, Command::Uninstall(_)) && self.state_dir.is_typed() && !self.contexts.is_given() {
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
    pub(crate) fn check_supported(&self) -> Result<()> {
        let reason = match &self.command {
            _ if !self.contexts.is_given() => return Ok(()),
            Command::Logs(_) => {
                bail!("this command reads the logs of a mesh on this machine; on Kubernetes, use `kubectl logs`")
            }
            Command::Host(HostCommand::Prepare { .. }) => {
                bail!("this command acts on this machine; leave out --context")
            }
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

    use super::*;

    fn check(typed: &str) -> Result<(), String> {
        let mut line = CommandLine::parse_from(typed.split(' '));
        line.choose_contexts(|| None).map_err(|error| error.to_string())
    }

    #[test]
    fn queries_use_the_current_context_without_a_local_mesh() {
        let contexts = |typed: &str, has_mesh: bool| {
            let mut line = CommandLine::parse_from(typed.split(' '));
            line.use_current_context(|| Some("now".into()), |_| has_mesh);
            line.contexts.context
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
    fn logs_and_the_preparation_of_a_machine_reject_a_context() {
        assert!(check("isthmus logs --context east").unwrap_err().contains("kubectl logs"));
        assert!(check("isthmus host prepare --context east").unwrap_err().contains("leave out --context"));
    }

    #[test]
    fn uninstall_rejects_a_state_directory_without_a_cluster() {
        assert!(check("isthmus uninstall --dry-run --state-dir x").unwrap_err().contains("isthmus down"));
        for typed in ["uninstall", "uninstall --state-dir x --context east", "down --state-dir x"] {
            assert!(check(&format!("isthmus {typed}")).is_ok(), "{typed}");
        }
    }
}
