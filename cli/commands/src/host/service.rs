//! Runs `isthmus host serve`: as a systemd service where that is possible, and otherwise in the background.

use std::{
    fs::{self, File, Permissions},
    os::unix::fs::PermissionsExt,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use isthmus_localmesh::state::{SYSTEM_DIR, StateDir};
use isthmus_runtime::{disk, users::current_user_id};

use crate::local::{commands::stop_mesh, isthmus_binary};

const UNIT: &str = "isthmus.service";
const UNIT_FILE: &str = "/etc/systemd/system/isthmus.service";
const BACKGROUND_LOG: &str = "logs/host.log";

/// What keeps the cluster running.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Service {
    /// A unit of systemd, which also starts at boot.
    Systemd,
    /// A process in the background, because a unit needs what is `missing`.
    Background { missing: &'static str },
}

impl Service {
    /// Returns the best way that this machine and this user have.
    pub fn detect(state: &StateDir) -> Self {
        // sd_booted(3) makes the same test.
        if !Path::new("/run/systemd/system").is_dir() {
            Self::Background { missing: "systemd" }
        } else if current_user_id() != 0 {
            Self::Background { missing: "root" }
        } else if state.path() != Path::new(SYSTEM_DIR) {
            Self::Background { missing: "the default state directory" }
        } else {
            Self::Systemd
        }
    }

    /// Fails if the service could not run this program, so that no token is spent in vain.
    pub fn check(self) -> Result<()> {
        if self == Self::Systemd {
            unit(&isthmus_binary()?)?;
        }
        Ok(())
    }

    /// Installs the service, and starts it unless it runs.
    pub fn start(self, state: &StateDir) -> Result<()> {
        let program = isthmus_binary()?;
        if self == Self::Systemd {
            disk::write_atomic(Path::new(UNIT_FILE), unit(&program)?.as_bytes())?;
            fs::set_permissions(UNIT_FILE, Permissions::from_mode(0o644))?;
            systemctl(&["daemon-reload"])?;
            return systemctl(&["enable", "--now", UNIT]);
        }
        if state.is_running() {
            return Ok(());
        }
        disk::make_dir(&state.path().join("logs"))?;
        let path = state.path().join(BACKGROUND_LOG);
        let log = File::create(&path).with_context(|| format!("cannot write {}", path.display()))?;
        let mut command = Command::new(program);
        command.args(["host", "serve", "--state-dir"]).arg(state.path()).current_dir("/");
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        command.spawn().map(drop).context("cannot start the background process")
    }

    /// Stops the cluster if it runs.
    pub async fn stop(self, state: &StateDir) -> Result<()> {
        if self.is_installed() {
            systemctl(&["stop", UNIT])?;
        }
        if state.is_running() {
            stop_mesh(state).await?;
        }
        Ok(())
    }

    /// Removes the unit of a stopped cluster.
    pub fn uninstall(self) -> Result<()> {
        if !self.is_installed() {
            return Ok(());
        }
        systemctl(&["disable", UNIT])?;
        fs::remove_file(UNIT_FILE).with_context(|| format!("cannot remove {UNIT_FILE}"))?;
        systemctl(&["daemon-reload"])
    }

    /// Says where the reason is if the cluster does not start.
    pub fn log(self, state: &StateDir) -> String {
        match self {
            Self::Systemd => "`journalctl -u isthmus`".into(),
            Self::Background { .. } => state.path().join(BACKGROUND_LOG).display().to_string(),
        }
    }

    fn is_installed(self) -> bool {
        self == Self::Systemd && Path::new(UNIT_FILE).exists()
    }
}

/// Returns the unit. Its sandbox hides home and temporary directories, and systemd expands `%` and `$` in a path.
fn unit(program: &Path) -> Result<String> {
    let path = program.to_string_lossy();
    let is_plain = path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._-+".contains(&byte));
    let is_hidden = ["/home", "/root", "/run/user", "/tmp", "/var/tmp"].iter().any(|dir| program.starts_with(dir));
    ensure!(
        is_plain && !is_hidden,
        "a system service cannot run {path}; install the package, or copy isthmus and isthmus-proxy to /usr/local/bin"
    );
    Ok(include_str!("isthmus.service").replace("/usr/bin/isthmus", &path))
}

fn systemctl(arguments: &[&str]) -> Result<()> {
    let output = Command::new("systemctl").args(arguments).output().context("cannot run systemctl")?;
    let reason = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`systemctl {}` failed: {}", arguments.join(" "), reason.trim());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_runs_only_a_program_that_its_sandbox_shows() {
        let command = format!("\nExecStart=/opt/mesh/isthmus host serve --state-dir {SYSTEM_DIR}\n");
        assert!(unit(Path::new("/opt/mesh/isthmus")).unwrap().contains(&command));
        for program in ["/home/ada/isthmus", "/tmp/isthmus", "/opt/%h/isthmus", "/opt/a\nUser=root"] {
            assert!(unit(Path::new(program)).is_err(), "{program}");
        }
    }
}
