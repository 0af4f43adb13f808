//! Decides what becomes of each paused call of the program.

use std::{io, net::SocketAddr, sync::Arc};

use isthmus_output::stderr;
use rustix::io::Errno;

use super::{
    address::RawAddress,
    call::{Call, Protocol},
    channel::Channel,
    dns_sockets::DnsSockets,
};
use crate::{
    moved_ports::MovedPorts,
    outbound::LocalPorts,
    sys::seccomp::{Answer, Listener},
};

/// nscd and systemd-resolved would answer lookups over these sockets. Without them, the C library sends DNS queries.
const NAME_SERVICES: [&[u8]; 2] = [b"/run/nscd/socket", b"/run/systemd/resolve/io.systemd.Resolve"];

pub(super) struct Translator {
    ports: Arc<MovedPorts>,
    local: LocalPorts,
    dns: DnsSockets,
}

impl Translator {
    pub(super) fn new(ports: Arc<MovedPorts>, local: LocalPorts) -> Self {
        Self { ports, local, dns: DnsSockets::default() }
    }

    /// Answers calls until the program and all its processes have ended.
    pub(super) fn run(mut self, listener: &Listener, command: &Channel) -> io::Result<()> {
        while let Some(notification) = listener.receive()? {
            let call = Call::new(listener, &notification, command);
            let answer = match notification.number {
                libc::SYS_bind => self.bind(&call).inspect_err(|error| self.report_missed_bind(error)),
                libc::SYS_connect => self.connect(&call),
                _ => self.dns.receive(&call),
            };
            // The kernel has the right error for a bad pointer or descriptor, and an unreadable process keeps its network.
            let _ = listener.answer(&notification, answer.unwrap_or(Answer::Continue));
        }
        Ok(())
    }

    fn bind(&self, call: &Call<'_>) -> io::Result<Answer> {
        if call.protocol()? != Protocol::Tcp {
            return Ok(Answer::Continue);
        }
        let raw = call.address()?;
        let Some(address) = raw.inet() else { return Ok(Answer::Continue) };
        let moved = self.ports.bind(address).map(|port| port.map(|port| SocketAddr::new(address.ip(), port)));
        Ok(redirect(call, raw, moved))
    }

    fn connect(&mut self, call: &Call<'_>) -> io::Result<Answer> {
        let raw = call.address()?;
        let Some(to) = raw.inet() else {
            let is_hidden = raw.path().is_some_and(|path| NAME_SERVICES.iter().any(|hidden| path.ends_with(hidden)));
            return Ok(if is_hidden { Answer::Fail(Errno::NOENT) } else { Answer::Continue });
        };
        match call.protocol()? {
            Protocol::Tcp => {
                let target = match self.ports.own_server(to).filter(|_| !self.local.is_service(to)) {
                    Some(own) => Ok(Some(own)),
                    None => self.local.for_connection(to),
                };
                // Docker forbids the copy. The relay then has to be quicker than the program's close.
                if let Ok(target) = &target
                    && self.local.held().is_listener(target.unwrap_or(to))
                    && let Ok(socket) = call.copy_socket()
                {
                    self.local.held().hold(socket.into());
                }
                Ok(redirect(call, raw, target))
            }
            Protocol::Udp | Protocol::UdpV6 => self.dns.connect(call, raw, &mut self.local),
            Protocol::Other => Ok(Answer::Continue),
        }
    }

    fn report_missed_bind(&self, error: &io::Error) {
        if error.kind() == io::ErrorKind::PermissionDenied && self.ports.miss_bind() {
            stderr::write_line(format_args!(
                "isthmus: a process of the program has changed its user or hides its memory, so it shares the ports of \
                 the machine; start the mesh and the program as that user"
            ));
        }
    }
}

/// Lets a call go on with another address, if it needs one. It fails rather than reach a port of the machine by mistake.
fn redirect(call: &Call<'_>, raw: RawAddress, target: io::Result<Option<SocketAddr>>) -> Answer {
    match target.and_then(|target| target.map_or(Ok(()), |target| call.set_address(raw, target))) {
        Ok(()) => Answer::Continue,
        Err(error) => {
            // A call that a signal has interrupted is not found, and comes again.
            if error.kind() != io::ErrorKind::NotFound {
                stderr::write_line(format_args!("isthmus: cannot translate an address of the program: {error}"));
            }
            Answer::Fail(Errno::ADDRNOTAVAIL)
        }
    }
}
