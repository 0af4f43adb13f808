//! What a pod runs on each of its threads.

use std::{io, net::IpAddr, rc::Rc, sync::Arc};

use futures_util::{FutureExt, TryFutureExt};
use isthmus_runtime::drain::Drain;
use isthmus_wire::node::Listener;
use tokio::sync::mpsc;

use super::workload::Workload;
use crate::{
    listeners::pod::{Connections, accept_until_retired},
    node::{listeners::Listeners, scheduler::Work, status::Status},
    outbound::dns,
    tasks::background::{self, Duties},
    telemetry::Metrics,
    worker::{Shared, Worker},
};

/// One worker of a pod, on its way to its thread.
struct Piece {
    number: usize,
    shared: Arc<Shared>,
    metrics: Metrics,
    duties: Option<Duties>,
    listeners: Listeners,
    connections: Arc<Connections>,
    nameservers: Vec<IpAddr>,
    dns_end: Drain,
    /// It is dropped when the worker has stopped accepting.
    accepting: mpsc::Sender<()>,
}

/// Returns the work for each thread of a pod. The first thread also answers DNS, until `dns_end` closes.
pub(super) fn pieces(
    workload: &mut Workload,
    listeners: Listeners,
    status: &Status,
    dns_end: &Drain,
    accepting: &mpsc::Sender<()>,
) -> io::Result<Vec<Work>> {
    let mut pieces: Vec<Work> = vec![];
    for number in 0..workload.shared().config.workers {
        let piece = Piece {
            number,
            shared: Arc::clone(workload.shared()),
            metrics: workload.metrics.clone(),
            duties: workload.duties.take(),
            listeners: listeners.try_clone()?,
            connections: Arc::clone(&status.connections),
            nameservers: workload.nameservers.clone(),
            dns_end: dns_end.clone(),
            accepting: accepting.clone(),
        };
        pieces.push(Box::new(move || piece.run().unwrap_or_else(|error| log_failure(&error)).boxed_local()));
    }
    Ok(pieces)
}

fn log_failure(error: &io::Error) {
    tracing::error!(%error, "a worker cannot use the listeners of its pod");
}

impl Piece {
    async fn run(mut self) -> io::Result<()> {
        let inbound = self.listeners.take_tcp(Listener::Inbound)?;
        let outbound = self.listeners.take_tcp(Listener::Outbound)?;
        let worker = Worker::new(self.number, Arc::clone(&self.shared), self.metrics);
        background::spawn(&worker, self.duties);
        if self.number == 0 {
            let sockets = self.listeners.take_dns()?;
            let worker = Rc::clone(&worker);
            isthmus_http::task::spawn(async move {
                self.dns_end.unless_draining(dns::serve_pod(&worker.shared, sockets, &self.nameservers)).await;
            });
        }
        drop(self.listeners);
        accept_until_retired(&worker, inbound, outbound, &self.connections).await;
        drop(self.accepting);
        self.shared.drain.closed().await;
        Ok(())
    }
}
