//! The listeners of an ambient pod, which the agent of its node has opened. All workers of the pod accept from the same
//! sockets, and so does the next generation of the proxy. Closing one of several `SO_REUSEPORT` sockets would reset its queue.

use std::{
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use isthmus_mesh::interception::InterceptionMode;
use isthmus_runtime::{open_files, slots::Slots};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore},
};

use super::{
    MAX_HANDSHAKES, accept, mesh_acceptor,
    transparent::{refuse, serve_inbound, serve_outbound},
};
use crate::{security::refusal_reason::RefusalReason, worker::Worker};

/// The most connections of a pod in each direction. Each has two of the descriptors that all pods of the node share.
const MAX_CONNECTIONS: usize = 20_000;
/// Under a low limit of open files, the connections of a pod take at most half of it: a quarter in each direction.
const FILES_BY_CONNECTION: usize = 8;

/// Counts the connections of one pod, on all its workers.
pub(crate) struct Connections {
    limit: usize,
    inbound: Arc<Semaphore>,
    outbound: Arc<Semaphore>,
    refused: AtomicU64,
}

impl Default for Connections {
    fn default() -> Self {
        let limit = MAX_CONNECTIONS.min(open_files::limit() / FILES_BY_CONNECTION);
        let permits = || Arc::new(Semaphore::new(limit));
        Self { limit, inbound: permits(), outbound: permits(), refused: AtomicU64::new(0) }
    }
}

impl Connections {
    pub(crate) fn open(&self) -> usize {
        2 * self.limit - self.inbound.available_permits() - self.outbound.available_permits()
    }

    /// Returns how many were refused at the limit.
    pub(crate) fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    fn admit(&self, permits: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
        let permit = Arc::clone(permits).try_acquire_owned().ok();
        self.refused.fetch_add(u64::from(permit.is_none()), Ordering::Relaxed);
        permit
    }
}

/// Accepts connections until the pod is retired. Those that wait in a queue by then are left to the next generation.
pub(crate) async fn accept_until_retired(
    worker: &Rc<Worker>,
    inbound: Vec<TcpListener>,
    outbound: Vec<TcpListener>,
    connections: &Arc<Connections>,
) {
    let acceptor = mesh_acceptor(worker);
    let handshake_slots = Slots::new(MAX_HANDSHAKES);
    let mut tasks = vec![];
    for listener in inbound {
        let connections = Arc::clone(connections);
        let acceptor = acceptor.clone();
        let handshake_slots = handshake_slots.clone();
        tasks.push(accept(worker, listener, move |worker, stream: TcpStream| {
            let permit = connections.admit(&connections.inbound);
            let acceptor = acceptor.clone();
            let handshake_slots = handshake_slots.clone();
            async move {
                let Some(_permit) = permit else { return refuse(&worker, &stream, "inbound", RefusalReason::Limit) };
                serve_inbound(worker, InterceptionMode::Redirect, acceptor, handshake_slots, stream).await;
            }
        }));
    }
    for listener in outbound {
        let connections = Arc::clone(connections);
        tasks.push(accept(worker, listener, move |worker, stream: TcpStream| {
            let permit = connections.admit(&connections.outbound);
            async move {
                let Some(_permit) = permit else { return refuse(&worker, &stream, "outbound", RefusalReason::Limit) };
                serve_outbound(worker, stream).await;
            }
        }));
    }
    worker.shared.drain.draining().await;
    for task in tasks {
        task.abort();
        // The task has closed its listener when this returns.
        let _ = task.await;
    }
}
