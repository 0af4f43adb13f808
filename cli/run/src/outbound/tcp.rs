//! Opens the program's connections. The relay holds a SYN back until the destination has accepted, so a closed port is
//! refused. Clients depend on that to try their next address, such as 127.0.0.1 after ::1.

use std::{collections::HashMap, io, net::SocketAddr, sync::Arc, time::Duration};

use isthmus_runtime::listen;
use parking_lot::Mutex;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::oneshot,
    time::timeout,
};

use super::{
    dns::Resolver,
    packet::{Flow, Syn},
    sidecar::Sidecar,
    stream::{Streams, reset_on_close},
};
use crate::namespace::{Injector, ProgramNetwork};

/// The most connections that are being opened. Further SYNs are dropped, and TCP repeats them.
const MAX_OPENING: usize = 4096;
/// The kernel completes a handshake at once, unless the program has given up meanwhile.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(2);

/// The connections of one program.
pub(super) struct Connections {
    sidecar: Sidecar,
    network: Arc<ProgramNetwork>,
    resolver: Arc<Resolver>,
    injector: Arc<Injector>,
    streams: Streams,
    opening: Mutex<HashMap<Flow, oneshot::Sender<TcpStream>>>,
}

impl Connections {
    pub(super) fn new(
        sidecar: Sidecar,
        network: Arc<ProgramNetwork>,
        resolver: Arc<Resolver>,
        injector: Arc<Injector>,
        streams: Streams,
    ) -> Arc<Self> {
        Arc::new(Self { sidecar, network, resolver, injector, streams, opening: Mutex::default() })
    }

    /// Begins to open a connection, unless the SYN is a repetition.
    pub(super) fn open(self: &Arc<Self>, syn: Syn) {
        let mut opening = self.opening.lock();
        if opening.len() < MAX_OPENING && !opening.contains_key(&syn.flow) {
            let (sender, accepted) = oneshot::channel();
            opening.insert(syn.flow, sender);
            tokio::spawn(Arc::clone(self).serve(syn, accepted));
        }
    }

    /// Gives each accepted connection to the task that has injected its SYN.
    pub(super) async fn accept(self: Arc<Self>, listener: TcpListener) {
        loop {
            let (program, from) = listen::accept(&listener).await;
            reset_on_close(&program, true);
            let waiting = program.local_addr().ok().and_then(|to| self.opening.lock().remove(&Flow { from, to }));
            if let Some(waiting) = waiting {
                let _ = waiting.send(program);
            }
        }
    }

    async fn serve(self: Arc<Self>, syn: Syn, accepted: oneshot::Receiver<TcpStream>) {
        if let (Ok(server), Some(packet)) = (self.connect(syn.flow.to).await, syn.packet()) {
            let stream = self.streams.begin();
            self.injector.send(&packet, syn.flow.to.ip());
            if let Ok(Ok(program)) = timeout(ACCEPT_TIMEOUT, accepted).await {
                return stream.copy(program, server).await;
            }
        }
        self.opening.lock().remove(&syn.flow);
        if let Some(refusal) = syn.refusal() {
            self.injector.send(&refusal, syn.flow.from.ip());
        }
    }

    async fn connect(&self, to: SocketAddr) -> io::Result<TcpStream> {
        if self.sidecar.serves(to.ip()) {
            return self.sidecar.connect(&to.to_string()).await;
        }
        // A member's own name resolves to the address that the program shares with its sidecar.
        if to.ip() == self.sidecar.0
            && let Ok(stream) = self.network.tcp_socket(to).await?.connect(to).await
        {
            return Ok(stream);
        }
        if let Some(nameserver) = self.resolver.replacement(to)
            && let Ok(stream) = TcpStream::connect(nameserver).await
        {
            return Ok(stream);
        }
        TcpStream::connect(to).await
    }
}
