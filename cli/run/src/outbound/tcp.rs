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
    dns::{self, Resolver},
    egress::Egress,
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
    egress: Arc<Egress>,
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
        let egress = Egress::start(sidecar);
        Arc::new(Self { sidecar, egress, network, resolver, injector, streams, opening: Mutex::default() })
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
        let to = syn.flow.to;
        if dns::is_nameserver(to) {
            if let Some(program) = self.complete_handshake(&syn, accepted).await {
                reset_on_close(&program, false);
                return self.resolver.serve_tcp(program, to).await;
            }
        } else if let Ok(server) = self.connect(to).await {
            let stream = self.streams.begin();
            if let Some(program) = self.complete_handshake(&syn, accepted).await {
                return stream.copy(program, server).await;
            }
        }
        self.opening.lock().remove(&syn.flow);
        if let Some(refusal) = syn.refusal() {
            self.injector.send(&refusal, syn.flow.from.ip());
        }
    }

    async fn complete_handshake(&self, syn: &Syn, accepted: oneshot::Receiver<TcpStream>) -> Option<TcpStream> {
        self.injector.send(&syn.packet()?, syn.flow.to.ip());
        timeout(ACCEPT_TIMEOUT, accepted).await.ok()?.ok()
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
        self.egress.connect(to).await
    }
}
