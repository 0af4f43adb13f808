//! Receives the signals of this process with their senders, so that they can be passed on to a child.

use std::{io, os::unix::process::CommandExt, process::Command, ptr::null_mut};

use libc::c_int;
use rustix::process::{Pid, Signal, set_parent_process_death_signal};

use super::check;

/// A signal that has arrived.
pub(crate) struct Received {
    pub(crate) number: c_int,
    /// `None`: the kernel has sent it, for example for a key of the terminal.
    pub(crate) sender: Option<libc::pid_t>,
}

/// The signals that this process has blocked.
pub(crate) struct Signals(libc::sigset_t);

impl Signals {
    /// Blocks all signals but those that stop a job. The process must have only one thread.
    ///
    /// The `child` will start with the signals as they were, and will be killed with this process.
    pub(crate) fn take_over(child: &mut Command) -> io::Result<Self> {
        // SAFETY: zeroes are a valid set, and each call gets pointers to live sets. No handler is installed. Between fork
        // and exec, the closure makes only system calls that are async-signal-safe.
        unsafe {
            let mut blocked = std::mem::zeroed();
            let mut before = std::mem::zeroed();
            libc::sigfillset(&raw mut blocked);
            for signal in [libc::SIGTSTP, libc::SIGTTIN, libc::SIGTTOU] {
                libc::sigdelset(&raw mut blocked, signal);
            }
            check(libc::sigprocmask(libc::SIG_BLOCK, &raw const blocked, &raw mut before))?;
            // If SIGCHLD is ignored, the kernel discards the child's exit status.
            let on_child = libc::signal(libc::SIGCHLD, libc::SIG_DFL);
            child.pre_exec(move || {
                libc::signal(libc::SIGCHLD, on_child);
                check(libc::sigprocmask(libc::SIG_SETMASK, &raw const before, null_mut()))?;
                Ok(set_parent_process_death_signal(Some(Signal::KILL))?)
            });
            Ok(Self(blocked))
        }
    }

    /// Waits for a signal. `None`: the process was stopped and continued meanwhile.
    pub(crate) fn wait(&self) -> Option<Received> {
        // SAFETY: zeroes are a valid `siginfo_t`, and its sender is a plain number whatever the code.
        unsafe {
            let mut info: libc::siginfo_t = std::mem::zeroed();
            let number = check(libc::sigwaitinfo(&raw const self.0, &raw mut info)).ok()?;
            Some(Received { number, sender: (info.si_code <= libc::SI_USER).then(|| info.si_pid()) })
        }
    }
}

/// Sends any signal, including the real-time signals that rustix cannot name.
pub(crate) fn send(process: Pid, number: c_int) {
    // SAFETY: the call takes only numbers.
    unsafe { libc::kill(process.as_raw_pid(), number) };
}

/// Ends this process by a signal.
pub(crate) fn die(number: c_int) -> ! {
    // SAFETY: zeroes are an empty set, and no handler is installed.
    unsafe {
        let mut only = std::mem::zeroed();
        libc::sigaddset(&raw mut only, number);
        libc::signal(number, libc::SIG_DFL);
        libc::sigprocmask(libc::SIG_UNBLOCK, &raw const only, null_mut());
        libc::raise(number);
    }
    // The first process of a container survives its own signals. Shells report a signal by this status.
    std::process::exit(128 + number)
}
