//! Keeps the plugin installed while the agent runs.
//!
//! Only the leading generation installs. The entry in the node's configuration is removed when the last agent with the
//! plugin stops, so every way of uninstalling removes it. The program stays, because the runtime calls it once more for
//! each sandbox that was made with it.

use std::{path::PathBuf, time::Duration};

use isthmus_runtime::{drain::Drain, logs::OnChange};
use prometheus::IntGauge;
use tokio::sync::watch;

use super::{conflist, program};
use crate::{
    ambient::status::Status,
    config::{CniConfig, HostRoot},
    procfs::Procfs,
};

/// The time between two looks at the configuration. Some network plugins write their file back whenever it changes, so
/// reacting at once would keep both busy.
const INTERVAL: Duration = Duration::from_secs(10);

/// The installation on one node.
pub(crate) struct Installer {
    config: CniConfig,
    host_root: HostRoot,
    procfs: Procfs,
    /// The files that this agent has installed.
    files: Vec<PathBuf>,
}

impl Installer {
    pub(crate) fn new(config: CniConfig, host_root: HostRoot, procfs: Procfs) -> Self {
        Self { config, host_root, procfs, files: vec![] }
    }

    /// Runs until `end` drains, and returns itself. A failure does not end the agent, which captures pods without the
    /// plugin too.
    pub(crate) async fn run(
        mut self,
        is_installed: IntGauge,
        mut status: watch::Receiver<Status>,
        end: Drain,
    ) -> Option<Self> {
        let mut last_failure = OnChange::default();
        loop {
            let leading = async { status.wait_for(|status| status.is_leader).await.is_ok() };
            if end.unless_draining(leading).await != Some(true) {
                return Some(self);
            }
            let attempt = tokio::task::spawn_blocking(move || {
                let result = self.ensure_program().and_then(|()| self.ensure_entry());
                (self, result)
            });
            let (installer, result) = attempt.await.ok()?;
            self = installer;
            is_installed.set(result.is_ok().into());
            match result {
                Ok(()) => drop(last_failure.clear()),
                Err(cause) if last_failure.is_new(&cause) => {
                    tracing::warn!(cause, "the CNI plugin is not installed; pods are captured without it");
                }
                Err(_) => {}
            }
            if end.unless_draining(tokio::time::sleep(INTERVAL)).await.is_none() {
                return Some(self);
            }
        }
    }

    /// Copies the program, unless this agent has done so and the copy is still there.
    fn ensure_program(&mut self) -> Result<(), String> {
        if !self.files.is_empty() && self.files.iter().all(|file| file.exists()) {
            return Ok(());
        }
        // An entry without its program would keep every pod of the node from starting.
        self.files = self.copy_program().inspect_err(|_| self.remove_entry())?;
        Ok(())
    }

    fn copy_program(&self) -> Result<Vec<PathBuf>, String> {
        // A copy that is lost is replaced even while the configuration cannot be read.
        if self.files.is_empty() {
            self.check_node()?;
        }
        let failed = |error| format!("cannot install it in {}: {error}", self.config.bin_dir.display());
        program::install(&self.host_root.join(&self.config.bin_dir)).map_err(failed)
    }

    /// Fails if the runtime could not run the plugin.
    fn check_node(&self) -> Result<(), String> {
        let shell = program::SHELL;
        let no_shell =
            |error| format!("it needs {shell} on the node, which cannot be read ({error}); turn cni.enabled off");
        self.procfs.open_on_host(shell).map_err(no_shell)?;
        let conf_dir = self.host_root.join(&self.config.conf_dir);
        let bin_dir = self.host_root.join(&self.config.bin_dir);
        let chained = conflist::other_plugins(&conf_dir).map_err(|error| error.to_string())?;
        // With a wrong directory the copy would succeed, and the runtime would not find it. A plugin may be a symbolic link
        // to a file of the node, which this container does not see.
        if chained.iter().any(|name| bin_dir.join(name).symlink_metadata().is_ok()) {
            return Ok(());
        }
        Err(format!(
            "{} has none of the plugins that the node uses ({}); set cni.binDir to their directory",
            self.config.bin_dir.display(),
            chained.join(", ")
        ))
    }

    fn ensure_entry(&self) -> Result<(), String> {
        let conf_dir = self.host_root.join(&self.config.conf_dir);
        if conflist::add(&conf_dir, &self.config.socket).map_err(|error| error.to_string())? {
            tracing::info!("added the plugin to the CNI configuration of the node");
        }
        Ok(())
    }

    pub(crate) fn remove_entry(&self) {
        if let Err(error) = conflist::remove(&self.host_root.join(&self.config.conf_dir)) {
            tracing::warn!(%error, "the plugin stays in the CNI configuration of the node");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn nothing_is_installed_and_an_earlier_entry_is_removed_unless_the_directory_has_the_other_plugins() {
        let root = tempfile::tempdir().unwrap();
        for directory in ["proc/1/ns", "proc/1/root/bin", "bin", "conf"] {
            fs::create_dir_all(root.path().join(directory)).unwrap();
        }
        let conflist = r#"{"plugins": [{"type": "ptp"}, {"type": "isthmus-cni"}]}"#;
        for (file, text) in [("proc/1/ns/net", ""), ("proc/1/root/bin/sh", ""), ("conf/10.conflist", conflist)] {
            fs::write(root.path().join(file), text).unwrap();
        }
        let config = CniConfig { bin_dir: "/bin".into(), conf_dir: "/conf".into(), socket: "/cni.sock".into() };
        let procfs = Procfs::open(root.path().join("proc")).unwrap();
        let mut installer = Installer::new(config, HostRoot(root.path().to_owned()), procfs);
        let error = installer.ensure_program().unwrap_err();
        assert!(error.starts_with("/bin has none of the plugins that the node uses (ptp); set cni.binDir"), "{error}");
        assert_eq!(fs::read_dir(root.path().join("bin")).unwrap().count(), 0);
        assert!(!fs::read_to_string(root.path().join("conf/10.conflist")).unwrap().contains("isthmus"));
        std::os::unix::fs::symlink("/only/on/the/node/ptp", root.path().join("bin/ptp")).unwrap();
        assert_eq!(installer.check_node(), Ok(()));
    }
}
