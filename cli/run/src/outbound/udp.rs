//! Passes the program's datagrams on, from one socket of the machine for each pair of addresses, as a NAT does.

use std::{collections::HashMap, io, sync::Arc, time::Instant};

use socket2::{Domain, SockRef, Socket, Type};
use tokio::{net::UdpSocket, sync::Semaphore};
use tokio_util::task::AbortOnDropHandle;

use super::{
    dns::{self, QUERY_TIMEOUT, Resolver},
    packet::Flow,
};
use crate::namespace::Injector;

/// The most flows. A further flow replaces the flow that has not sent for the longest time.
const MAX_FLOWS: usize = 1024;
/// The most DNS queries in flight. Further queries are dropped, and resolvers repeat them.
pub(super) const MAX_QUERIES: usize = 512;

/// The flows of one program.
pub(super) struct Flows {
    resolver: Arc<Resolver>,
    injector: Arc<Injector>,
    open: HashMap<Flow, OpenFlow>,
    queries: Arc<Semaphore>,
}

struct OpenFlow {
    socket: Arc<UdpSocket>,
    last_sent: Instant,
    _replies: AbortOnDropHandle<()>,
}

impl Flows {
    pub(super) fn new(resolver: Arc<Resolver>, injector: Arc<Injector>) -> Self {
        Self { resolver, injector, open: HashMap::new(), queries: Arc::new(Semaphore::new(MAX_QUERIES)) }
    }

    /// Sends a datagram, or drops it. It never waits, so one flow cannot hold up other traffic.
    pub(super) fn send(&mut self, flow: Flow, payload: &[u8]) {
        if flow.to.port() == dns::PORT {
            return self.query(flow, payload.to_vec());
        }
        if !self.open.contains_key(&flow) {
            let _ = self.insert(flow);
        }
        if let Some(open) = self.open.get_mut(&flow) {
            open.last_sent = Instant::now();
            let socket = SockRef::from(&open.socket);
            // A first error may be that of an earlier datagram, which had found the port closed.
            let _ = socket.send(payload).or_else(|_| socket.send(payload));
        }
    }

    fn insert(&mut self, flow: Flow) -> io::Result<()> {
        if self.open.len() >= MAX_FLOWS
            && let Some((&oldest, _)) = self.open.iter().min_by_key(|(_, open)| open.last_sent)
        {
            self.open.remove(&oldest);
        }
        let socket = Socket::new(Domain::for_address(flow.to), Type::DGRAM.nonblocking(), None)?;
        socket.connect(&flow.to.into())?;
        let socket = Arc::new(UdpSocket::from_std(socket.into())?);
        let replies = tokio::spawn(pass_replies(Arc::clone(&socket), flow, Arc::clone(&self.injector)));
        self.open
            .insert(flow, OpenFlow { socket, last_sent: Instant::now(), _replies: AbortOnDropHandle::new(replies) });
        Ok(())
    }

    fn query(&self, flow: Flow, query: Vec<u8>) {
        let Ok(permit) = Arc::clone(&self.queries).try_acquire_owned() else { return };
        let resolver = Arc::clone(&self.resolver);
        let injector = Arc::clone(&self.injector);
        tokio::spawn(async move {
            if let Ok(Some(response)) = tokio::time::timeout(QUERY_TIMEOUT, resolver.answer(&query, flow.to)).await {
                reply(&injector, flow, &response);
            }
            drop(permit);
        });
    }
}

async fn pass_replies(socket: Arc<UdpSocket>, flow: Flow, injector: Arc<Injector>) {
    let mut payload = Vec::with_capacity(u16::MAX.into());
    loop {
        payload.clear();
        if socket.recv_buf(&mut payload).await.is_ok() {
            reply(&injector, flow, &payload);
        }
    }
}

fn reply(injector: &Injector, flow: Flow, payload: &[u8]) {
    if let Some(packet) = flow.reply(payload) {
        injector.send(&packet, flow.from.ip());
    }
}
