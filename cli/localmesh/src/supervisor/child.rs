//! Runs one process: starts it, waits for its exit, and starts it again.

use std::{
    io,
    os::unix::process::ExitStatusExt,
    path::PathBuf,
    process::{ExitStatus, Stdio},
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use isthmus_runtime::parent_death::PARENT_PID_VAR;
use parking_lot::Mutex;
use rustix::process::Signal;
use tokio::{
    process::{Child, Command},
    sync::{broadcast, watch},
};

use super::{
    Event, log,
    managed_process::{DesiredState, Invocation, ManagedProcess},
    os_process::OsProcess,
    restart::Exits,
};
use crate::{plan::process::Process, state::StateDir, status::ProcessState, wan::namespace};

/// Delay before the first restart; doubled with every further exit.
const INITIAL_RESTART_DELAY: Duration = Duration::from_millis(200);
/// Maximum delay before a restart.
const MAX_RESTART_DELAY: Duration = Duration::from_secs(10);
/// After a process has run for this long, the next delay is the initial one.
const RESET_AFTER: Duration = Duration::from_secs(10);
/// The time for which the relay of an ended program is awaited, beyond the grace period of the program's descendants.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts processes.
pub(super) struct Spawner {
    pub(super) binary: Mutex<PathBuf>,
    pub(super) state: StateDir,
}

/// Delay before a restart, after this many unexpected exits in a row.
fn restart_delay(exits: u32) -> Duration {
    INITIAL_RESTART_DELAY.saturating_mul(1 << exits.saturating_sub(1).min(10)).min(MAX_RESTART_DELAY)
}

pub(super) async fn supervise(
    spawner: Arc<Spawner>,
    managed: Arc<ManagedProcess>,
    mut running: Option<OsProcess>,
    events: broadcast::Sender<Event>,
) {
    let mut desired = managed.desired.subscribe();
    let mut exits = 0;
    loop {
        let state = *desired.borrow_and_update();
        match state {
            DesiredState::Draining | DesiredState::Stopped => return,
            DesiredState::Killed => {
                exits = 0;
                managed.update(|now| {
                    now.state = ProcessState::Killed;
                    now.exits = Exits::default();
                });
                if desired.changed().await.is_err() {
                    return;
                }
                continue;
            }
            DesiredState::Running => {}
        }
        let Some(Exit { is_success, reason, run }) = run_once(&spawner, &managed, running.take(), &mut desired).await
        else {
            continue;
        };
        managed.update(|now| {
            let restarts = managed.restart_policy().restarts(is_success, now.restarts);
            now.exits.record(is_success, run);
            now.exits.is_final = !restarts;
            now.state = if restarts { ProcessState::Restarting } else { ProcessState::Stopped };
            now.restarts += u32::from(restarts);
            now.last_exit = Some(reason.clone());
        });
        if managed.exits().is_final {
            return;
        }
        exits = if run > RESET_AFTER { 1 } else { exits + 1 };
        let delay = restart_delay(exits);
        let delay_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        let _ = events.send(Event::Exited { process: managed.process.clone(), reason, delay_ms });
        let _ = tokio::time::timeout(delay, desired.wait_for(|desired| *desired != DesiredState::Running)).await;
    }
}

/// The end of a run that nobody has asked for.
struct Exit {
    is_success: bool,
    reason: String,
    run: Duration,
}

async fn run_once(
    spawner: &Spawner,
    managed: &ManagedProcess,
    running: Option<OsProcess>,
    desired: &mut watch::Receiver<DesiredState>,
) -> Option<Exit> {
    let log_file = spawner.log(&managed.process);
    let log_start = log::length(&log_file);
    let started_at = Instant::now();
    let status = match running.map_or_else(|| spawner.spawn(managed).map(OsProcess::Spawned), Ok) {
        Ok(child) => wait_for_exit(child, managed, desired).await,
        Err(error) => Some(Err(error)),
    };
    let run = started_at.elapsed();
    let last_line = log::last_line(&log_file, log_start);
    if let Some(Invocation { stop, .. }) = &managed.invocation {
        // The children of a shell may still save their data, and the relay may still send the last bytes.
        tokio::select! {
            _ = tokio::time::timeout(stop.grace_period + FLUSH_TIMEOUT, log::closed(&log_file)) => {}
            _ = desired.wait_for(|desired| *desired == DesiredState::Killed) => {}
        }
    }
    if managed.is_restarting.swap(false, Ordering::AcqRel) {
        return None;
    }
    let status = status?;
    let reason = match (&status, last_line) {
        (Err(error), _) => format!("could not be started: {error}"),
        // The last log line of a killed process does not explain its exit.
        (Ok(status), Some(line)) if status.signal() != Some(Signal::KILL.as_raw()) => format!("{status}: {line}"),
        (Ok(status), _) => status.to_string(),
    };
    Some(Exit { is_success: status.is_ok_and(|status| status.success()), reason, run })
}

/// Waits for the exit. Returns the exit status after an unexpected exit, and `None` after a requested one.
async fn wait_for_exit(
    mut child: OsProcess,
    managed: &ManagedProcess,
    desired: &mut watch::Receiver<DesiredState>,
) -> Option<io::Result<ExitStatus>> {
    managed.update(|info| {
        info.state = ProcessState::Running;
        info.pid = child.id();
    });
    let result = tokio::select! {
        result = child.wait() => Some(result),
        _ = desired.wait_for(|desired| *desired != DesiredState::Running) => None,
    };
    let last_desired = *desired.borrow();
    if result.is_none() && matches!(last_desired, DesiredState::Draining | DesiredState::Stopped) {
        let stop = managed.stop_settings();
        managed.signal(stop.signal.into());
        let out_of_time = async {
            let _ = desired.wait_for(|desired| *desired != DesiredState::Draining).await;
            tokio::time::sleep(stop.grace_period).await;
        };
        tokio::select! {
            _ = child.wait() => {}
            () = out_of_time => {
                managed.signal(Signal::KILL);
                let _ = child.wait().await;
            }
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
    result.filter(|_| last_desired == DesiredState::Running)
}

impl Spawner {
    fn log(&self, process: &Process) -> PathBuf {
        self.state.log_file(&process.cluster, &process.name)
    }

    fn spawn(&self, managed: &ManagedProcess) -> io::Result<Child> {
        let log = log::open(&self.state, &self.log(&managed.process))?;
        let mut command = match &managed.invocation {
            Some(Invocation { arguments, environment, directory, .. }) => {
                let mut command = Command::new(&*self.binary.lock());
                command.args(arguments).env("PWD", directory).envs(environment).current_dir(directory);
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
                command.arg(namespace).arg(&*self.binary.lock());
                command
            }
            None => Command::new(&*self.binary.lock()),
        };
        command
            .arg(process.role.subcommand())
            .arg("--config")
            .arg(self.state.process_config(&process.cluster, &process.name))
            .env(PARENT_PID_VAR, std::process::id().to_string());
        command
    }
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
