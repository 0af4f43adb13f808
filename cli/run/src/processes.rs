//! Watches the program, and ends it and its descendants. The relay is not their parent, so it finds them in `/proc`.

use std::{fs, io, os::fd::OwnedFd, path::PathBuf, time::Duration};

use isthmus_localmesh::stop::StopSettings;
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{Interest, unix::AsyncFd},
    time::{Instant, sleep, timeout},
};

use crate::environment::Variable;

/// How long a process may outlast SIGKILL, which it does while it waits for a dead disk.
const KILL_TIMEOUT: Duration = Duration::from_secs(3);
/// The time in which a new daemon leaves the session of its parent.
const DETACH_TIME: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The process of the program.
pub(crate) struct Program(AsyncFd<OwnedFd>);

impl Program {
    #[expect(deprecated, reason = "it is sound for an owned descriptor, and its successor is unsafe")]
    pub(crate) fn watch(pid: i32) -> io::Result<Self> {
        let pid = Pid::from_raw(pid.max(0)).ok_or(io::ErrorKind::InvalidInput)?;
        AsyncFd::with_interest(pidfd_open(pid, PidfdFlags::empty())?, Interest::READABLE).map(Self)
    }

    pub(crate) async fn exited(&self) {
        let _ = self.0.readable().await;
    }

    pub(crate) async fn end(&self, stop: StopSettings) {
        for (signal, time) in [(stop.signal.into(), stop.grace_period), (Signal::KILL, KILL_TIMEOUT)] {
            let _ = pidfd_send_signal(&self.0, signal);
            let _ = timeout(time, self.exited()).await;
        }
    }
}

/// The id of a session. It is 0 if the session has begun outside this container, which rustix's `getsid` cannot return.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Session(u32);

impl Session {
    pub(crate) fn of(pid: i32) -> Option<Self> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // The name is followed by the state, the parent, the group and the session.
        stat.rsplit_once(')')?.1.split_whitespace().nth(3)?.parse().ok().map(Self)
    }
}

/// The marks of the processes that the program has started, even of daemons that have left its session. One mark is
/// enough, because a process may clear its environment, or create a network namespace as a sandbox does.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Descendants {
    /// The target of their link `/proc/PID/ns/net`.
    network: Option<PathBuf>,
    /// An entry of their environment.
    variable: String,
}

impl Descendants {
    pub(crate) fn new(network: Option<PathBuf>, (name, value): Variable) -> Self {
        Self { network, variable: format!("{name}={value}") }
    }

    /// Returns the name of a process that has left the program's session, as a daemon does.
    pub(crate) async fn find_daemon(&self, session: Option<Session>) -> Option<String> {
        self.find().first()?;
        sleep(DETACH_TIME).await;
        let daemon = self.find().into_iter().map(Pid::as_raw_pid).find(|pid| Session::of(*pid) != session)?;
        Some(fs::read_to_string(format!("/proc/{daemon}/comm")).ok()?.trim_end().into())
    }

    pub(crate) async fn end(&self, stop: StopSettings) {
        let started = Instant::now();
        let mut remaining = self.find();
        send(&remaining, stop.signal.into());
        while !remaining.is_empty() && started.elapsed() < stop.grace_period.saturating_add(KILL_TIMEOUT) {
            sleep(POLL_INTERVAL).await;
            remaining = self.find();
            if started.elapsed() > stop.grace_period {
                send(&remaining, Signal::KILL);
            }
        }
    }

    fn find(&self) -> Vec<Pid> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        pids.filter(|pid| self.contains(*pid)).filter_map(Pid::from_raw).collect()
    }

    fn contains(&self, pid: i32) -> bool {
        let is_in = |id: &PathBuf| fs::read_link(format!("/proc/{pid}/ns/net")).is_ok_and(|link| link == *id);
        let has_variable = |all: Vec<u8>| all.split(|byte| *byte == 0).any(|entry| entry == self.variable.as_bytes());
        self.network.as_ref().is_some_and(is_in) || fs::read(format!("/proc/{pid}/environ")).is_ok_and(has_variable)
    }
}

fn send(processes: &[Pid], signal: Signal) {
    for pid in processes {
        let _ = kill_process(*pid, signal);
    }
}
