//! Runs the installed plugin as the runtime would: by its own path, in the root directory of the node.

use std::{
    fs::File,
    io::{self, Write},
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use rustix::thread::UnshareFlags;
use serde_json::{Value, json};

/// A plugin that takes longer hangs. The limit is generous, because a busy node must not lose its plugin.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Fails unless the plugin lets a container start that is no pod.
pub(super) fn run(root: File, plugin: &Path) -> io::Result<()> {
    let plugin = plugin.to_owned();
    let thread = std::thread::Builder::new().name("cni-trial".into()).spawn(move || {
        #[expect(deprecated, reason = "only unsharing descriptors is unsound, and this unshares the root directory")]
        let unshared = rustix::thread::unshare(UnshareFlags::FS);
        unshared?;
        rustix::process::fchdir(&root)?;
        std::os::unix::fs::chroot(".")?;
        call(&mut Command::new(plugin), TIMEOUT)
    })?;
    thread.join().map_err(|_| io::Error::other("the trial has panicked"))?
}

fn call(plugin: &mut Command, timeout: Duration) -> io::Result<()> {
    let result = json!({ "cniVersion": "1.0.0", "ips": [] });
    let (input, mut writer) = io::pipe()?;
    writer.write_all(json!({ "prevResult": result }).to_string().as_bytes())?;
    drop(writer);
    plugin.env_clear().env("CNI_COMMAND", "ADD").stdin(input).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = plugin.spawn()?;
    let deadline = Instant::now() + timeout;
    while child.try_wait()?.is_none() {
        if Instant::now() >= deadline {
            child.kill()?;
            child.wait()?;
            return Err(io::ErrorKind::TimedOut.into());
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    let output = child.wait_with_output()?;
    if output.status.success() && serde_json::from_slice::<Value>(&output.stdout).is_ok_and(|found| found == result) {
        return Ok(());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("it gives no result ({}) {errors}", output.status).trim_end()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plugin_that_fails_or_hangs_or_loses_the_result_does_not_pass() {
        let passes = |script: &str, timeout| call(Command::new("/bin/sh").args(["-c", script]), timeout).is_ok();
        assert!(passes(r#"echo '{"ips": [], "cniVersion": "1.0.0"}'"#, TIMEOUT));
        assert!(!passes("exit 1", TIMEOUT));
        assert!(!passes("echo {}", TIMEOUT));
        assert!(!passes("exec /bin/sleep 60", Duration::ZERO));
    }
}
