//! A child process: one that this program has started, or one that the program before an upgrade has left to it.

use std::{io, os::unix::process::ExitStatusExt, process::ExitStatus};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use tokio::{
    process::Child,
    signal::unix::{SignalKind, signal},
};

/// A child of this process.
pub(super) enum OsProcess {
    Spawned(Child),
    /// execve(2) keeps the children of a process. Their ids are not used again until it has waited for them.
    Adopted {
        pid: Pid,
        exit: Option<ExitStatus>,
    },
}

impl OsProcess {
    /// Fails if the process is no child of this process.
    pub(super) fn adopt(pid: u32) -> io::Result<Self> {
        let pid = i32::try_from(pid).ok().and_then(Pid::from_raw).ok_or(io::ErrorKind::InvalidInput)?;
        Ok(Self::Adopted { pid, exit: try_wait(pid)? })
    }

    /// Returns its process id until it has ended.
    pub(super) fn id(&self) -> Option<u32> {
        match self {
            Self::Spawned(child) => child.id(),
            Self::Adopted { pid, exit } => exit.is_none().then(|| pid.as_raw_pid().cast_unsigned()),
        }
    }

    pub(super) async fn wait(&mut self) -> io::Result<ExitStatus> {
        match self {
            Self::Spawned(child) => child.wait().await,
            Self::Adopted { exit: Some(exit), .. } => Ok(*exit),
            Self::Adopted { pid, exit } => {
                let mut child_ended = signal(SignalKind::child())?;
                loop {
                    if let Some(status) = try_wait(*pid)? {
                        return Ok(*exit.insert(status));
                    }
                    child_ended.recv().await;
                }
            }
        }
    }

    /// Sends SIGKILL, and waits for the end.
    pub(super) async fn kill(&mut self) -> io::Result<()> {
        match self {
            Self::Spawned(child) => child.start_kill()?,
            Self::Adopted { pid, exit: None } => kill_process(*pid, Signal::KILL)?,
            Self::Adopted { .. } => {}
        }
        self.wait().await.map(drop)
    }
}

fn try_wait(pid: Pid) -> io::Result<Option<ExitStatus>> {
    Ok(waitpid(Some(pid), WaitOptions::NOHANG)?.map(|(_, status)| ExitStatus::from_raw(status.as_raw())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[allow(clippy::zombie_processes, reason = "the adopter waits")]
    async fn only_a_child_is_adopted_and_its_exit_status_is_kept() {
        assert!(OsProcess::adopt(std::process::id()).is_err());
        let child = std::process::Command::new("sleep").arg("1000").spawn().unwrap();
        let mut adopted = OsProcess::adopt(child.id()).unwrap();
        assert_eq!(adopted.id(), Some(child.id()));
        adopted.kill().await.unwrap();
        assert_eq!(adopted.wait().await.unwrap().signal(), Some(9));
        assert_eq!(adopted.id(), None);
    }
}
