//! The command as the parent of the program. Yama lets only an ancestor open the memory of a process, so there the command
//! cannot become the program. It passes signals and the exit status on, as an init process does.

use std::{convert::Infallible, io, process::Command};

use rustix::process::{
    DumpableBehavior, Pid, WaitOptions, getpid, getsid, set_child_subreaper, set_dumpable_behavior, wait,
};

use super::channel::Channel;
use crate::sys::signals::{self, Received, Signals};

/// Runs the program, and ends as it does.
pub(super) fn run(program: &mut Command, relay: Channel) -> io::Result<Infallible> {
    // Orphans would otherwise lose this ancestor.
    set_child_subreaper(Some(getpid()))?;
    let signals = Signals::take_over(program)?;
    std::thread::Builder::new().name("channel".into()).spawn(move || relay.serve())?;
    let program = Pid::from_child(&program.spawn()?);
    loop {
        match signals.wait() {
            Some(signal) if signal.number == libc::SIGCHLD => reap(program),
            Some(signal) if has_missed(program, &signal) => signals::send(program, signal.number),
            _ => {}
        }
    }
}

/// Returns false for signals to the whole process group, as far as they can be told. The program has those already.
fn has_missed(program: Pid, signal: &Received) -> bool {
    match signal.sender {
        Some(sender) => ![program, getpid()].map(Pid::as_raw_pid).contains(&sender),
        // A terminal sends its keys to the group, but its hangup only to the leader of the session.
        None => signal.number == libc::SIGHUP && getsid(None) == Ok(getpid()),
    }
}

fn reap(program: Pid) {
    while let Ok(Some((process, status))) = wait(WaitOptions::NOHANG) {
        if process != program {
            continue;
        }
        if let Some(code) = status.exit_status() {
            std::process::exit(code);
        }
        if let Some(signal) = status.terminating_signal() {
            // A core dump of this process could overwrite that of the program.
            let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
            signals::die(signal);
        }
    }
}
