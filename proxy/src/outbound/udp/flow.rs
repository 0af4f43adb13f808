//! One flow: opens its route with the first datagram, relays in both directions, and opens another route when the old one
//! ends or no longer holds. The client notices no more of that than a lost datagram.

use std::{cell::Cell, net::SocketAddr, rc::Rc, time::Duration};

use bytes::Bytes;
use isthmus_mesh::name::HostScope;
use isthmus_runtime::slots::Slot;
use isthmus_wire::datagram::IDLE_TIMEOUT;
use prometheus::IntCounter;
use tokio::{net::UdpSocket, time::Instant};

use super::{
    Dropped,
    queue::Receiver,
    route::{Called, Route},
    upstream::Upstream,
};
use crate::{snapshot::ListenAddress, worker::Worker};

/// The pause after a route could not be opened or has broken, so that a fast sender does not dial for each datagram.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The datagrams between one client address and one listener.
pub(super) struct Flow {
    worker: Rc<Worker>,
    listener: Rc<UdpSocket>,
    address: ListenAddress,
    client: SocketAddr,
    last_datagram: Cell<Instant>,
}

/// Why a route carries no more datagrams.
enum RouteEnd {
    /// It no longer holds. This datagram has yet to be sent.
    Outdated(Bytes),
    Broken(String),
    ListenerClosed,
}

impl Flow {
    pub(super) fn new(worker: Rc<Worker>, listener: Rc<UdpSocket>, address: ListenAddress, client: SocketAddr) -> Self {
        Self { worker, listener, address, client, last_datagram: Cell::new(Instant::now()) }
    }

    /// Runs until the flow has been idle, or its listener is closed.
    pub(super) async fn run(&self, queue: Receiver, slot: &Slot) {
        tokio::select! {
            () = self.carry(queue, slot) => {}
            () = self.until_idle() => {}
        }
    }

    async fn until_idle(&self) {
        while self.last_datagram.get().elapsed() < IDLE_TIMEOUT {
            tokio::time::sleep_until(self.last_datagram.get() + IDLE_TIMEOUT).await;
        }
    }

    async fn carry(&self, mut queue: Receiver, slot: &Slot) {
        let mut next = queue.next().await;
        while let Some(first) = next {
            self.last_datagram.set(Instant::now());
            let end = match self.open(&first).await {
                Ok((called, route, upstream)) => self.relay(&called, route, &upstream, &mut queue, slot).await,
                Err(reason) => {
                    // What has waited for this attempt is as stale as the first datagram.
                    (0..=queue.clear()).for_each(|_| Dropped::NoUpstream.count(&self.worker));
                    RouteEnd::Broken(reason)
                }
            };
            next = match end {
                RouteEnd::Outdated(datagram) => Some(datagram),
                RouteEnd::Broken(reason) => {
                    tracing::debug!(client = %self.client, listener = %self.address.0, reason, "a UDP flow has no route");
                    tokio::time::sleep(RETRY_DELAY).await;
                    queue.next().await
                }
                RouteEnd::ListenerClosed => None,
            };
        }
    }

    fn called(&self) -> Result<Called, String> {
        let snapshot = self.worker.shared.snapshot.load();
        Called::find(&snapshot, snapshot.frontends.get(&self.address).ok_or("no service has this port any more")?)
    }

    async fn open(&self, first: &[u8]) -> Result<(Called, Route, Upstream), String> {
        let called = self.called()?;
        let (route, upstream) = Route::open(&self.worker, &called, self.client.ip(), first).await?;
        let labels = [&*called.state.destination_service(HostScope::ClusterSet).host, route.cluster.as_str()];
        self.worker.telemetry.borrow().metrics.udp_flows.with_label_values(&labels).inc();
        Ok((called, route, upstream))
    }

    async fn relay(
        &self,
        called: &Called,
        route: Route,
        upstream: &Upstream,
        queue: &mut Receiver,
        slot: &Slot,
    ) -> RouteEnd {
        let host = &*called.state.destination_service(HostScope::ClusterSet).host;
        let counter =
            |direction| self.worker.telemetry.borrow().metrics.udp_datagrams.with_label_values(&[host, direction]);
        let sent = counter("sent");
        let received = counter("received");
        // The first datagram went out when the route was opened.
        sent.inc();
        tokio::select! {
            end = self.send_all(route, upstream, queue, &sent, slot) => end,
            end = self.return_replies(upstream, &received) => end,
        }
    }

    async fn send_all(
        &self,
        mut route: Route,
        upstream: &Upstream,
        queue: &mut Receiver,
        sent: &IntCounter,
        slot: &Slot,
    ) -> RouteEnd {
        let mut is_marked = false;
        while let Some(datagram) = queue.next().await {
            self.last_datagram.set(Instant::now());
            // A flow with one datagram is mostly a query that has its answer, so such flows are evicted first.
            if !std::mem::replace(&mut is_marked, true) {
                slot.mark_used();
            }
            if !self.called().is_ok_and(|called| route.holds(&called)) {
                return RouteEnd::Outdated(datagram);
            }
            if let Err(error) = upstream.send(&datagram).await {
                Dropped::SendFailed.count(&self.worker);
                return RouteEnd::Broken(error.to_string());
            }
            sent.inc();
        }
        RouteEnd::ListenerClosed
    }

    async fn return_replies(&self, upstream: &Upstream, received: &IntCounter) -> RouteEnd {
        loop {
            let reply = match upstream.receive().await {
                Ok(reply) => reply,
                Err(error) => return RouteEnd::Broken(error.to_string()),
            };
            self.last_datagram.set(Instant::now());
            match self.listener.send_to(&reply, self.client).await {
                Ok(_) => received.inc(),
                Err(_) => Dropped::SendFailed.count(&self.worker),
            }
        }
    }
}
