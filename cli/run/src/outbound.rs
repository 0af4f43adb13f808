//! Carries what the program sends: to its sidecar if it is for a service, and otherwise to where it would have gone without
//! the mesh.

mod dns;
mod egress;
mod held_sockets;
mod local_ports;
mod packet;
mod sidecar;
mod stream;
mod tcp;
mod udp;

use std::{net::SocketAddr, os::fd::OwnedFd, sync::Arc};

use anyhow::{Context, Result};
use isthmus_localmesh::{
    plan::workload_spec::{AddedWorkload, PortForward},
    state::StateDir,
};
use isthmus_mesh::family;
use isthmus_output::stderr;
use isthmus_runtime::{listen, users::current_user_id};
use isthmus_tcp::peer::{self, Peer, Peers};
use rustix::net::{RecvFlags, recv};
use tokio::{
    io::{Interest, unix::AsyncFd},
    net::{TcpListener, TcpStream},
    task::unconstrained,
};

use self::{
    dns::Resolver,
    held_sockets::HeldSockets,
    packet::Packet,
    sidecar::Sidecar,
    stream::{Stream, Streams},
    tcp::Connections,
    udp::Flows,
};
pub(crate) use self::{dns::is_nameserver, local_ports::LocalPorts};
use crate::namespace::{Capture, ProgramNetwork, logged_packet};

/// Room for the largest packet with its attributes.
const MAX_LOG_MESSAGE_BYTES: usize = 68 << 10;
const BACKLOG: u32 = 4096;

/// The outbound traffic of one program.
#[derive(Clone)]
pub(crate) struct Outbound {
    sidecar: Sidecar,
    streams: Streams,
    held: Arc<HeldSockets>,
    /// The program's user.
    user: u32,
}

impl Outbound {
    pub(crate) fn new(workload: &AddedWorkload, user: Option<u32>) -> Self {
        Self {
            sidecar: Sidecar(workload.address),
            streams: Streams::default(),
            held: Arc::default(),
            user: user.unwrap_or_else(current_user_id),
        }
    }

    /// Serves the captured packets in the background.
    pub(crate) fn capture(
        &self,
        capture: Capture,
        network: Arc<ProgramNetwork>,
        state: &StateDir,
        workload: &AddedWorkload,
    ) -> Result<()> {
        let injector = Arc::new(capture.injector);
        let resolver = Arc::new(Resolver::new(state, workload)?);
        let connections =
            Connections::new(self.sidecar, network, Arc::clone(&resolver), Arc::clone(&injector), self.streams.clone());
        for listener in capture.listeners {
            tokio::spawn(Arc::clone(&connections).accept(TcpListener::from_std(listener)?));
        }
        #[expect(deprecated, reason = "it is sound for an owned descriptor, and its successor is unsafe")]
        let log = AsyncFd::with_interest(capture.log, Interest::READABLE)?;
        tokio::spawn(dispatch(log, connections, Flows::new(resolver, injector)));
        Ok(())
    }

    /// Serves a local port that leads to a service, in the background.
    pub(crate) async fn forward(&self, network: &ProgramNetwork, forward: &PortForward) -> Result<()> {
        let address = SocketAddr::new(family::LOCALHOST, forward.local_port);
        let socket = network.tcp_socket(address).await?;
        socket.set_reuseaddr(true)?;
        let listener = socket.bind(address).and_then(|()| socket.listen(BACKLOG));
        let listener = listener.with_context(|| format!("cannot listen on {address}; forward another port"))?;
        let is_shared = matches!(network, ProgramNetwork::Machine(_));
        if is_shared {
            peer::prepare(&listener).with_context(|| format!("cannot tell the users of {address} apart"))?;
            self.held.add_listener(address);
        }
        let authority = format!("{}:{}", forward.host, forward.port);
        let sidecar = self.sidecar;
        let serve = move |stream: Stream, client| {
            let authority = authority.clone();
            stream.copy_to(client, async move { sidecar.connect(&authority).await })
        };
        tokio::spawn(self.clone().accept(listener, is_shared, serve));
        Ok(())
    }

    /// Serves the clients of a local port until the program has ended.
    async fn accept<F>(self, listener: TcpListener, is_shared: bool, serve: impl Fn(Stream, TcpStream) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let mut peers = Peers::default();
        let mut has_warned = false;
        let _unflushed_backlog = self.streams.begin();
        loop {
            let (client, from) = tokio::select! {
                biased;
                // Tokio would otherwise interrupt a long backlog, which would then seem to be empty.
                accepted = unconstrained(listen::accept(&listener)) => accepted,
                // The next run of the program needs the port while this relay still flushes.
                () = self.streams.program_ended() => return,
            };
            stream::reset_on_close(&client, true);
            // Every user can connect to a port of the machine, and would call with the program's identity.
            if is_shared {
                let peer = peers.identify(&client);
                self.held.release(from);
                if matches!(peer, Ok(Peer::Unknown)) && !std::mem::replace(&mut has_warned, true) {
                    stderr::write_line(format_args!(
                        "isthmus: dropping the bytes of clients that close before their user is known; run `sudo isthmus \
                         host prepare`, or give a container the capability SYS_PTRACE"
                    ));
                }
                if !matches!(peer, Ok(Peer::User(user)) if [0, self.user].contains(&user)) {
                    continue;
                }
            }
            tokio::spawn(serve(self.streams.begin(), client));
        }
    }

    /// Passes on what the ended program has written, and returns the number of connections on which that has failed.
    pub(crate) async fn flush(&self) -> usize {
        self.streams.flush().await
    }
}

async fn dispatch(log: AsyncFd<OwnedFd>, connections: Arc<Connections>, mut flows: Flows) {
    let mut buffer = vec![0; MAX_LOG_MESSAGE_BYTES];
    loop {
        let receive = |log: &OwnedFd| Ok(recv(log, buffer.as_mut_slice(), RecvFlags::DONTWAIT)?.0);
        // An error says that the socket has overflowed. TCP repeats a lost SYN.
        let Ok(length) = log.async_io(Interest::READABLE, receive).await else { continue };
        match buffer.get(..length).and_then(logged_packet).and_then(Packet::parse) {
            Some(Packet::Syn(syn)) => connections.open(syn),
            Some(Packet::Datagram(flow, payload)) => flows.send(flow, payload),
            None => {}
        }
    }
}
