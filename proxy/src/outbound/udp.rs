//! Carries UDP to the endpoints of an import. The datagrams of one client address are a *flow*, which keeps its endpoint
//! until it has been idle, or until the failover decision or the path to its cluster changes.
//!
//! | module | purpose |
//! | --- | --- |
//! | `queue` | the datagrams that wait for their flow, within a budget |
//! | `flow` | one flow: when it is opened, moved and ended |
//! | `route` | the cluster and the endpoint of a flow |
//! | `socket` | receiving without a buffer for each socket |
//! | `upstream` | the socket to a local endpoint, and the connection to a gateway |

mod flow;
mod queue;
mod route;
mod socket;
mod upstream;

use std::{cell::RefCell, collections::HashMap, net::SocketAddr, rc::Rc, sync::Arc};

use isthmus_runtime::slots::Slots;
use tokio::{net::UdpSocket, sync::Semaphore};

use self::flow::Flow;
use crate::{snapshot::ListenAddress, worker::Worker};

/// The most flows of one worker. A further flow takes the place of the oldest flow of the client that has most.
const MAX_FLOWS: usize = 2048;
/// The most bytes that wait in the queues of one worker.
const MAX_QUEUED: usize = 16 << 20;

/// What the flows of all listeners of a worker share.
#[derive(Clone)]
pub(crate) struct Limits {
    flows: Slots,
    queued: Arc<Semaphore>,
}

impl Default for Limits {
    fn default() -> Self {
        Self { flows: Slots::new(MAX_FLOWS), queued: Arc::new(Semaphore::new(MAX_QUEUED)) }
    }
}

/// Why a datagram is dropped.
#[derive(Clone, Copy)]
enum Dropped {
    /// Its flow has too many datagrams waiting.
    QueueFull,
    /// No endpoint took its flow.
    NoUpstream,
    /// The kernel did not take it.
    SendFailed,
}

impl Dropped {
    fn count(self, worker: &Worker) {
        let reason = match self {
            Self::QueueFull => "queue_full",
            Self::NoUpstream => "no_upstream",
            Self::SendFailed => "send_failed",
        };
        worker.telemetry.borrow().metrics.udp_dropped.with_label_values(&[reason]).inc();
    }
}

/// Serves the clients of a listener. Dropping the future ends their flows.
pub(crate) async fn serve(worker: Rc<Worker>, listener: UdpSocket, address: ListenAddress, limits: Limits) {
    let listener = Rc::new(listener);
    let flows = Rc::new(RefCell::new(HashMap::<SocketAddr, queue::Sender>::new()));
    loop {
        // An error concerns one datagram, such as the report that a client's port is closed.
        let Ok((payload, client)) = socket::receive(&listener).await else { continue };
        let mut open = flows.borrow_mut();
        let queue = open.entry(client).or_insert_with(|| {
            let (sender, receiver) = queue::new(&limits.queued);
            let slot = limits.flows.acquire(client.ip());
            let flow = Flow::new(Rc::clone(&worker), Rc::clone(&listener), address, client);
            let flows = Rc::downgrade(&flows);
            isthmus_http::task::spawn(async move {
                slot.unless_evicted(flow.run(receiver, &slot)).await;
                // Nothing else removes a flow, and this thread runs nothing between its end and this line.
                flows.upgrade().map(|flows| flows.borrow_mut().remove(&client))
            });
            sender
        });
        if !queue.push(payload) {
            Dropped::QueueFull.count(&worker);
        }
    }
}
