//! The sockets of one pod. The agent makes them in batches, so that most connections find a spare one.

use std::{io, os::fd::OwnedFd, sync::Arc, time::Duration};

use isthmus_runtime::{
    metrics::Pending,
    network::{SocketKind, SocketSource},
};
use isthmus_wire::node::SocketRequest;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::link::{Notice, Notices};

/// The sockets of one request.
const BATCH: u32 = 8;
/// The next batch is requested when only this many are left.
const LOW_WATER: usize = 4;
/// How long a connection waits for a socket. An agent restarts in less.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The stocks of a pod, by address family and kind. A pod that opens no connection has no spare socket.
pub(super) struct PodSockets([[Arc<Stock>; 3]; 2]);

/// The spare sockets of one family and kind.
struct Stock {
    request: SocketRequest,
    agent: Notices,
    spare: Mutex<Vec<OwnedFd>>,
    /// Held while a request is open. With one request at a time, a pod cannot keep the agent from its neighbours.
    refill: tokio::sync::Mutex<()>,
}

impl PodSockets {
    pub(super) fn new(id: u64, agent: &Notices) -> Self {
        let stock = |is_ipv6, kind: SocketKind| {
            let request = SocketRequest { request: 0, id, kind: kind.into(), is_ipv6, count: BATCH };
            Arc::new(Stock { request, agent: agent.clone(), spare: Mutex::default(), refill: Default::default() })
        };
        let kinds = [SocketKind::Tcp, SocketKind::TransparentTcp, SocketKind::Udp];
        Self([false, true].map(|is_ipv6| kinds.map(|kind| stock(is_ipv6, kind))))
    }
}

impl SocketSource for PodSockets {
    fn socket(&self, kind: SocketKind, is_ipv6: bool) -> Pending<'_, io::Result<OwnedFd>> {
        let [ipv4, ipv6] = &self.0;
        let [tcp, transparent, udp] = if is_ipv6 { ipv6 } else { ipv4 };
        let stock = match kind {
            SocketKind::Tcp => tcp,
            SocketKind::TransparentTcp => transparent,
            SocketKind::Udp => udp,
        };
        Box::pin(async move {
            let socket = match stock.take_spare() {
                Some(socket) => socket,
                None => {
                    tokio::time::timeout(ANSWER_TIMEOUT, stock.wait_for_socket()).await.map_err(|_| no_answer())??
                }
            };
            if stock.spare.lock().len() == LOW_WATER {
                tokio::spawn(tokio::time::timeout(ANSWER_TIMEOUT, Arc::clone(stock).top_up()));
            }
            Ok(socket)
        })
    }
}

impl Stock {
    fn take_spare(&self) -> Option<OwnedFd> {
        self.spare.lock().pop()
    }

    async fn wait_for_socket(&self) -> io::Result<OwnedFd> {
        let _refill = self.refill.lock().await;
        if let Some(socket) = self.take_spare() {
            return Ok(socket);
        }
        let mut batch = self.fetch().await?;
        let socket = batch.pop().ok_or_else(|| io::Error::other("the node proxy is at its limit of open files"))?;
        self.spare.lock().extend(batch);
        Ok(socket)
    }

    async fn top_up(self: Arc<Self>) {
        let Ok(_refill) = self.refill.try_lock() else { return };
        // After a failure, the connection that finds no spare socket asks again, and gets the reason.
        let batch = self.fetch().await.unwrap_or_default();
        self.spare.lock().extend(batch);
    }

    async fn fetch(&self) -> io::Result<Vec<OwnedFd>> {
        let (answer, answered) = oneshot::channel();
        self.agent.send(Notice::NeedsSockets(self.request, answer)).map_err(|_| no_answer())?;
        let batch = answered.await.map_err(|_| no_answer())?;
        batch.map_err(|reason| io::Error::other(format!("the node agent has no socket for this pod: {reason}")))
    }
}

fn no_answer() -> io::Error {
    io::Error::other("the node agent does not answer; look at the container agent of isthmus-node on this node")
}
