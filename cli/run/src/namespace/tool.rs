//! Runs a tool of the system in the namespaces of the calling thread.

use std::{ffi::OsStr, process::Command};

use anyhow::{Context, Result, ensure};

pub(super) fn run(tool: &str, package: &str, arguments: &[&OsStr]) -> Result<()> {
    // The path of an ordinary user often lacks the tools for administrators.
    let mut path = std::env::var_os("PATH").filter(|path| !path.is_empty()).unwrap_or_else(|| "/usr/bin:/bin".into());
    path.push(":/usr/sbin:/sbin");
    let output = Command::new(tool).env("PATH", path).args(arguments).output();
    let output = output.with_context(|| format!("cannot run `{tool}` of the package {package}"))?;
    let message = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`{tool}` failed: {}", message.lines().next().unwrap_or("it gave no reason"));
    Ok(())
}
