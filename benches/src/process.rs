//! Child processes that end with the run, and their CPU time.

use std::{
    fs::{self, OpenOptions},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use isthmus_runtime::process_usage::{cpu_time, memory_kb};
use rustix::process::{Pid, Signal, kill_process};

/// Time to exit after SIGTERM before a process is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// A child process; stopped when dropped.
#[derive(Debug)]
pub struct Process {
    child: Child,
    log: PathBuf,
    name: String,
}

impl Process {
    /// Starts `command` and writes both outputs to `directory/name.log`.
    ///
    /// # Errors
    /// Fails if the program cannot be started or the log cannot be written.
    pub fn start(name: &str, directory: &Path, command: &mut Command) -> Result<Self> {
        let log = directory.join(format!("{name}.log"));
        // In append mode the process goes on at the start of a log that was emptied.
        let file = fs::write(&log, "").and_then(|()| OpenOptions::new().append(true).open(&log));
        let file = file.with_context(|| format!("cannot create {}", log.display()))?;
        let child = command
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .spawn()
            .with_context(|| format!("cannot start {name} ({command:?})"))?;
        Ok(Self { child, log, name: name.to_owned() })
    }

    /// The id of the process.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The file with both outputs.
    #[must_use]
    pub fn log(&self) -> &Path {
        &self.log
    }

    /// Waits until the process has exited, and returns both outputs.
    ///
    /// # Errors
    /// Fails if it exits with an error, or still runs after `timeout`.
    pub fn wait_for_output(mut self, timeout: Duration) -> Result<String> {
        let deadline = Instant::now() + timeout;
        while self.child.try_wait()?.is_none() {
            ensure!(Instant::now() < deadline, "{} did not exit within {timeout:?}", self.name);
            thread::sleep(Duration::from_millis(2));
        }
        if !self.child.wait()?.success() {
            self.check()?;
        }
        fs::read_to_string(&self.log).with_context(|| format!("cannot read {}", self.log.display()))
    }

    /// Checks that the process still runs.
    ///
    /// # Errors
    /// Fails with the end of its log if it has exited.
    pub fn check(&mut self) -> Result<()> {
        let Some(status) = self.child.try_wait()? else { return Ok(()) };
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<_> = log.lines().collect();
        let tail = lines.get(lines.len().saturating_sub(15)..).unwrap_or_default().join("\n");
        bail!("{} exited with {status}; the end of its log:\n{tail}", self.name)
    }

    /// A size of the process in MiB, such as `VmRSS` for its resident memory and `VmHWM` for the peak of that.
    ///
    /// # Errors
    /// Fails if `/proc` has no data, as after an exit.
    pub fn memory(&self, field: &str) -> Result<u64> {
        Ok(self.memory_kib(field)? / 1024)
    }

    /// The same size in KiB.
    ///
    /// # Errors
    /// See [`Self::memory`].
    pub fn memory_kib(&self, field: &str) -> Result<u64> {
        memory_kb(self.child.id(), field).with_context(|| format!("{} has no {field}", self.name))
    }

    /// CPU time of the process and its children since their start, in seconds.
    ///
    /// # Errors
    /// Fails if `/proc` has no data, as after an exit.
    pub fn cpu(&self) -> Result<f64> {
        let id = self.child.id();
        let children = fs::read_to_string(format!("/proc/{id}/task/{id}/children")).unwrap_or_default();
        let all = children.split_whitespace().filter_map(|word| word.parse().ok()).chain([id]);
        let total: Option<Duration> = all.map(cpu_time).sum();
        Ok(total.with_context(|| format!("{} or one of its children has ended", self.name))?.as_secs_f64())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The id of a process that was waited for may belong to another process by now.
        if matches!(self.child.try_wait(), Ok(Some(_))) {
            return;
        }
        if let Some(pid) = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw) {
            let _ = kill_process(pid, Signal::TERM);
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        while matches!(self.child.try_wait(), Ok(None)) {
            if Instant::now() > deadline {
                let _ = self.child.kill();
                let _ = self.child.wait();
                return;
            }
            thread::sleep(Duration::from_millis(10));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_child_that_ends_is_reported_with_the_end_of_its_log() {
        let directory = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        let mut process =
            Process::start("talker", directory.path(), command.args(["-c", "echo last words; exit 3"])).unwrap();
        let error = loop {
            if let Err(error) = process.check() {
                break error.to_string();
            }
            thread::yield_now();
        };
        assert!(error.contains("talker") && error.contains("last words") && error.contains('3'), "{error}");
    }
}
