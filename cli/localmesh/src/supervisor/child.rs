//! Runs one process: starts it, waits for its exit, and starts it again.

use std::{
    fs::{self, File, OpenOptions},
    io::{Read, Seek, SeekFrom},
    path::{Path, PathBuf},
    process::Stdio,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use isthmus_runtime::parent_death::PARENT_PID_VAR;
use tokio::{
    process::{Child, Command},
    sync::{broadcast, watch},
};

use super::{
    Event,
    managed_process::{DesiredState, Invocation, ManagedProcess},
};
use crate::{plan::process::Process, state::StateDir, status::ProcessState, wan::namespace};

/// Delay before the first restart; doubled with every further exit.
const INITIAL_RESTART_DELAY: Duration = Duration::from_millis(200);
/// Maximum delay before a restart.
const MAX_RESTART_DELAY: Duration = Duration::from_secs(10);
/// After a process has run for this long, the next delay is the initial one.
const RESET_AFTER: Duration = Duration::from_secs(10);
/// Time to exit after SIGTERM; `isthmus down` should not take long.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// Exit status of a process that was killed.
const KILLED_STATUS: &str = "signal: 9 (SIGKILL)";

/// Starts processes.
pub(super) struct Spawner {
    pub(super) binary: PathBuf,
    pub(super) state: StateDir,
}

/// Delay before a restart, after this many unexpected exits in a row.
fn restart_delay(exits: u32) -> Duration {
    INITIAL_RESTART_DELAY.saturating_mul(1 << exits.saturating_sub(1).min(10)).min(MAX_RESTART_DELAY)
}

pub(super) async fn supervise(spawner: Arc<Spawner>, managed: Arc<ManagedProcess>, events: broadcast::Sender<Event>) {
    let mut desired = managed.desired.subscribe();
    let mut exits = 0;
    loop {
        let state = *desired.borrow_and_update();
        match state {
            DesiredState::Stopped => return,
            DesiredState::Killed => {
                exits = 0;
                if desired.changed().await.is_err() {
                    return;
                }
                continue;
            }
            DesiredState::Running => {}
        }
        let started_at = Instant::now();
        let reason = match spawner.spawn(&managed) {
            Ok(child) => match wait_for_exit(child, &managed, &mut desired).await {
                Some(_) if managed.is_restarting.swap(false, Ordering::AcqRel) => continue,
                // The last log line of a killed process does not explain its exit.
                Some(exit) if exit == KILLED_STATUS => exit,
                Some(exit) => format!("{exit}{}", last_log_line(&spawner.log(&managed.process))),
                None => continue,
            },
            Err(reason) => format!("could not be started: {reason}"),
        };
        exits = if started_at.elapsed() > RESET_AFTER { 1 } else { exits + 1 };
        let delay = restart_delay(exits);
        managed.update(|now| {
            now.state = ProcessState::Restarting;
            now.restarts += 1;
            now.last_exit = Some(reason.clone());
        });
        let delay_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        let _ = events.send(Event::Exited { process: managed.process.clone(), reason, delay_ms });
        let _ = tokio::time::timeout(delay, desired.changed()).await;
    }
}

/// Waits for the exit. Returns the exit status after an unexpected exit, and `None` after a requested one.
async fn wait_for_exit(
    mut child: Child,
    managed: &ManagedProcess,
    desired: &mut watch::Receiver<DesiredState>,
) -> Option<String> {
    managed.update(|info| {
        info.state = ProcessState::Running;
        info.pid = child.id();
    });
    let result = tokio::select! {
        result = child.wait() => Some(result),
        _ = desired.wait_for(|desired| *desired != DesiredState::Running) => None,
    };
    let last_desired = *desired.borrow();
    if result.is_none() && last_desired == DesiredState::Stopped {
        managed.signal(rustix::process::Signal::TERM);
        if tokio::time::timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
            let _ = child.kill().await;
        }
    } else if result.is_none() {
        let _ = child.kill().await;
    }
    managed.update(|info| {
        info.pid = None;
        info.state = match last_desired {
            DesiredState::Killed => ProcessState::Killed,
            _ => ProcessState::Stopped,
        };
    });
    match result {
        Some(result) if last_desired == DesiredState::Running => {
            Some(result.map_or_else(|e| e.to_string(), |status| status.to_string()))
        }
        _ => None,
    }
}

impl Spawner {
    fn log(&self, process: &Process) -> PathBuf {
        self.state.log_file(&process.cluster, &process.name)
    }

    fn spawn(&self, managed: &ManagedProcess) -> std::io::Result<Child> {
        let log = open_log(&self.log(&managed.process))?;
        let mut command = match &managed.invocation {
            Some(Invocation { arguments, environment, directory }) => {
                let mut command = Command::new(&self.binary);
                command.args(arguments).envs(environment).current_dir(directory);
                command
            }
            None => self.role_command(&managed.process),
        };
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            // Ctrl-C in the terminal must reach only the supervisor.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
    }

    fn role_command(&self, process: &Process) -> Command {
        let mut command = match process.network_namespace().map(|name| namespace::enter_command(&name)) {
            Some((program, namespace)) => {
                let mut command = Command::new(program);
                command.arg(namespace).arg(&self.binary);
                command
            }
            None => Command::new(&self.binary),
        };
        command
            .arg(process.role.subcommand())
            .arg("--config")
            .arg(self.state.process_config(&process.cluster, &process.name))
            .env(PARENT_PID_VAR, std::process::id().to_string())
            // Keeps the unused receive buffers of tunnels out of memory (docs/architecture/gateways.md).
            .env("MIMALLOC_ARENA_MAX_OBJECT_SIZE", "4MiB");
        command
    }
}

fn open_log(path: &Path) -> std::io::Result<File> {
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir)?;
    }
    OpenOptions::new().create(true).append(true).open(path)
}

/// The last line of a log, as the probable reason of an exit.
fn last_log_line(log: &Path) -> String {
    let read = || -> std::io::Result<String> {
        let mut file = File::open(log)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(4096)))?;
        let mut tail = Vec::new();
        file.read_to_end(&mut tail)?;
        Ok(String::from_utf8_lossy(&tail).into_owned())
    };
    let tail = read().unwrap_or_default();
    let line = tail.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or_default();
    if line.is_empty() { String::new() } else { format!(": {}", line.chars().take(800).collect::<String>()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restart_delays_double_up_to_a_limit() {
        assert_eq!([1, 2, 3].map(restart_delay), [200, 400, 800].map(Duration::from_millis));
        assert_eq!(restart_delay(50), MAX_RESTART_DELAY);
    }
}
