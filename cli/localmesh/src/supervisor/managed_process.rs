//! A supervised process: the state that it should be in, and the one that it is in.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    path::PathBuf,
    sync::atomic::AtomicBool,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::sync::watch;

use super::restart::{Exits, RestartPolicy};
use crate::{
    plan::process::{Process, Role},
    status::{ProcessState, ProcessStatus},
    stop::StopSettings,
};

/// A component's time to exit after SIGTERM; `isthmus down` should not take long.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// The state that a process should be in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DesiredState {
    /// It runs, and is restarted after an exit.
    Running,
    /// It was killed on request and stays down.
    Killed,
    /// It was asked to end, and takes the time that it needs.
    Draining,
    /// The mesh stops.
    Stopped,
}

/// How `isthmus` is started for a process that has no configuration file.
pub(crate) struct Invocation {
    pub(crate) arguments: Vec<OsString>,
    pub(crate) environment: BTreeMap<String, String>,
    pub(crate) directory: PathBuf,
    pub(crate) restart: RestartPolicy,
    pub(crate) stop: StopSettings,
}

pub(super) struct ManagedProcess {
    pub(super) process: Process,
    /// `None`: it runs the subcommand of its role.
    pub(super) invocation: Option<Invocation>,
    pub(super) desired: watch::Sender<DesiredState>,
    /// Set during a requested restart, whose exit is expected.
    pub(super) is_restarting: AtomicBool,
    current: Mutex<ProcessInfo>,
}

#[derive(Clone)]
pub(super) struct ProcessInfo {
    pub(super) state: ProcessState,
    pub(super) pid: Option<u32>,
    pub(super) restarts: u32,
    pub(super) last_exit: Option<String>,
    pub(super) exits: Exits,
    since: Instant,
}

impl ManagedProcess {
    /// A process that is about to start.
    pub(super) fn new(process: Process, invocation: Option<Invocation>) -> Self {
        let current = Mutex::new(ProcessInfo {
            state: ProcessState::Starting,
            pid: None,
            restarts: 0,
            last_exit: None,
            exits: Exits::default(),
            since: Instant::now(),
        });
        let desired = watch::Sender::new(DesiredState::Running);
        Self { process, invocation, desired, is_restarting: AtomicBool::new(false), current }
    }

    pub(super) fn restart_policy(&self) -> RestartPolicy {
        self.invocation.as_ref().map_or(RestartPolicy::Always, |invocation| invocation.restart)
    }

    pub(super) fn stop_settings(&self) -> StopSettings {
        self.invocation.as_ref().map_or(StopSettings::new(None, Some(STOP_TIMEOUT)), |invocation| invocation.stop)
    }

    pub(super) fn exits(&self) -> Exits {
        self.current.lock().exits
    }

    pub(super) fn failure(&self) -> Option<String> {
        let current = self.current.lock();
        let run = if current.pid.is_some() { current.since.elapsed() } else { Duration::ZERO };
        current.last_exit.clone().filter(|_| current.exits.is_failing(run))
    }

    /// A name selects the process of that name, and for a workload its sidecar too; `NAME.app` selects only the
    /// application.
    pub(super) fn matches_name(&self, name: &str) -> bool {
        let process = &self.process;
        let is_app = process.role == Role::App && name.strip_suffix(".app") == Some(&process.name);
        process.name == name || process.name.strip_suffix(".sidecar") == Some(name) || is_app
    }

    /// Its process id while it runs.
    pub(super) fn pid(&self) -> Option<u32> {
        self.current.lock().pid
    }

    /// Sends a signal, if the process runs.
    pub(super) fn signal(&self, signal: Signal) {
        let current = self.current.lock();
        if let Some(pid) = current.pid.and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw) {
            // The relay would give the children of a killed shell another grace period.
            if signal == Signal::KILL && self.invocation.is_some() {
                let _ = kill_process_group(pid, signal);
            }
            let _ = kill_process(pid, signal);
        }
    }

    /// Changes the state and notes the time.
    pub(super) fn update(&self, change: impl FnOnce(&mut ProcessInfo)) {
        let mut current = self.current.lock();
        change(&mut current);
        current.since = Instant::now();
    }

    pub(super) fn status(&self) -> ProcessStatus {
        let current = self.current.lock().clone();
        ProcessStatus {
            name: self.process.name.clone(),
            role: self.process.role,
            address: self.process.address,
            state: current.state,
            ready: None,
            pid: current.pid,
            restarts: current.restarts,
            since_ms: u64::try_from(current.since.elapsed().as_millis()).unwrap_or(u64::MAX),
            last_exit: current.last_exit,
            cluster: self.process.cluster.clone(),
        }
    }
}
