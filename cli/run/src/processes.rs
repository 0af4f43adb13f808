//! Watches the program, and ends it and its descendants. The relay is not their parent, so it finds them in `/proc`.

use std::{fs, io, os::fd::OwnedFd, path::PathBuf, time::Duration};

use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{Interest, unix::AsyncFd},
    time::{Instant, sleep, timeout},
};

use crate::environment::Variable;

/// The time between SIGTERM and SIGKILL.
const GRACE_PERIOD: Duration = Duration::from_secs(3);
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

    pub(crate) async fn end(&self) {
        for signal in [Signal::TERM, Signal::KILL] {
            let _ = pidfd_send_signal(&self.0, signal);
            let _ = timeout(GRACE_PERIOD, self.exited()).await;
        }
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

    pub(crate) async fn end(&self) {
        let started = Instant::now();
        let mut remaining = self.find();
        send(&remaining, Signal::TERM);
        // A process that waits for a dead disk survives even SIGKILL.
        while !remaining.is_empty() && started.elapsed() < 2 * GRACE_PERIOD {
            sleep(POLL_INTERVAL).await;
            remaining = self.find();
            if started.elapsed() > GRACE_PERIOD {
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
