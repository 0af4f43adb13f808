//! Carries what the program sends: to its sidecar if it is for a service, and otherwise to where it would have gone without
//! the mesh.

mod dns;
mod packet;
mod sidecar;
mod stream;
mod tcp;
mod udp;

use std::{
    net::{Ipv4Addr, SocketAddr},
    os::fd::OwnedFd,
    sync::Arc,
};

use anyhow::{Context, Result};
use isthmus_localmesh::{
    plan::workload_spec::{AddedWorkload, PortForward},
    state::StateDir,
};
use isthmus_runtime::{listen, socket_owner::SocketOwners, users::current_user_id};
use rustix::net::{RecvFlags, recv};
use tokio::{
    io::{Interest, unix::AsyncFd},
    net::TcpListener,
};

use self::{dns::Resolver, packet::Packet, sidecar::Sidecar, stream::Streams, tcp::Connections, udp::Flows};
use crate::namespace::{Capture, ProgramNetwork, logged_packet};

/// Room for the largest packet with its attributes.
const MAX_LOG_MESSAGE_BYTES: usize = 68 << 10;
const BACKLOG: u32 = 4096;

/// The outbound traffic of one program.
#[derive(Clone)]
pub(crate) struct Outbound {
    sidecar: Sidecar,
    streams: Streams,
}

impl Outbound {
    pub(crate) fn new(workload: &AddedWorkload) -> Self {
        Self { sidecar: Sidecar(workload.address), streams: Streams::default() }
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
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, forward.local_port));
        let socket = network.tcp_socket(address).await?;
        socket.set_reuseaddr(true)?;
        let listener = socket.bind(address).and_then(|()| socket.listen(BACKLOG));
        let listener = listener.with_context(|| format!("cannot listen on {address}; forward another port"))?;
        let is_shared = matches!(network, ProgramNetwork::Machine);
        tokio::spawn(self.clone().serve_forward(listener, format!("{}:{}", forward.host, forward.port), is_shared));
        Ok(())
    }

    async fn serve_forward(self, listener: TcpListener, authority: String, is_shared: bool) {
        let mut owners = SocketOwners::default();
        loop {
            let (client, from) = listen::accept(&listener).await;
            stream::reset_on_close(&client, true);
            // Every user can connect to a port of the machine, and would call with the program's identity.
            let mut owner = || owners.find(from, client.local_addr().ok()?).ok().flatten();
            if is_shared && !owner().is_some_and(|user| [0, current_user_id()].contains(&user)) {
                continue;
            }
            let authority = authority.clone();
            let stream = self.streams.begin();
            tokio::spawn(async move {
                if let Ok(server) = self.sidecar.connect(&authority).await {
                    stream.copy(client, server).await;
                }
            });
        }
    }

    /// Returns when everything that the ended program has written is passed on.
    pub(crate) async fn flushed(&self) {
        self.streams.flushed().await;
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
