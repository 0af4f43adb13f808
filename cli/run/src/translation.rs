//! Gives a program its own ports and the mesh's names where namespaces are forbidden. The kernel pauses the program's
//! `bind` and `connect`, and the relay changes their ports (docs/architecture/port-translation.md).
//!
//! The program may keep a changed address, which therefore stays valid until the program ends.
//!
//! A signal whose handler lacks `SA_RESTART` can fail a paused call with `EINTR`. Since Linux 5.19, that is possible
//! only until the relay has received the call. On earlier kernels, the relay's check that the call is still paused
//! leaves a gap of one system call before its write.

mod address;
mod call;
mod channel;
mod dns_sockets;
mod parent;
mod translator;

use std::{
    fs, io,
    os::{
        fd::AsFd,
        unix::{net::UnixStream, process::CommandExt},
    },
    process::Command,
    sync::Arc,
};

use anyhow::{Context, Result, ensure};
use isthmus_output::stderr;

use self::{
    channel::{Channel, Part},
    translator::Translator,
};
use crate::{
    moved_ports::MovedPorts,
    outbound::LocalPorts,
    sys::seccomp::{self, Listener},
};

/// With this scope of Yama, only its ancestors may open the memory of a process. With higher scopes, no user may.
const ONLY_ANCESTORS: u8 = 1;

/// Checks that this system allows translation.
pub(crate) fn check() -> Result<()> {
    let scope = ptrace_scope();
    ensure!(scope <= ONLY_ANCESTORS, "kernel.yama.ptrace_scope is {scope}");
    Part::Memory.open(std::process::id()).context("/proc does not give the memory of a process")?;
    seccomp::probe().context("the seccomp notifications of Linux 5.9 are missing or in use")
}

/// Runs the program with translation, and returns only the reason why it could not be executed. `relay` is the other end
/// of the relay's standard output.
pub(crate) fn exec(program: &mut Command, relay: UnixStream) -> Result<io::Error> {
    let relay = Channel(relay);
    let listener = Listener::install().context("cannot install the seccomp filter; try --no-namespaces")?;
    relay.send(Some(listener.0.as_fd())).context("the relay ended before the program could start")?;
    // This copy would keep the program's calls waiting for a relay that was killed.
    drop(listener);
    if ptrace_scope() < ONLY_ANCESTORS {
        return Ok(program.exec());
    }
    let Err(error) = parent::run(program, relay);
    Ok(error)
}

/// Answers the program's calls in a thread of the relay, so that they do not wait behind its traffic.
pub(crate) fn serve(ports: Arc<MovedPorts>, local: LocalPorts) -> io::Result<()> {
    let command = Channel(io::stdout().as_fd().try_clone_to_owned()?.into());
    let runtime = tokio::runtime::Handle::current();
    std::thread::Builder::new().name("translation".into()).spawn(move || {
        let _runtime = runtime.enter();
        let Some(listener) = command.receive().map(Listener) else { return };
        if let Err(error) = Translator::new(ports, local).run(&listener, &command) {
            stderr::write_line(format_args!("isthmus: the program cannot open connections any more: {error}"));
        }
    })?;
    Ok(())
}

/// Returns 0 on a kernel without Yama.
fn ptrace_scope() -> u8 {
    let scope = fs::read_to_string("/proc/sys/kernel/yama/ptrace_scope");
    scope.ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0)
}
