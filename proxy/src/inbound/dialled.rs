//! What the address that a client's proxy has dialled says about its call.
//!
//! A dual-stack pod is called in the family of the called pod address or single-stack Service, and otherwise at its
//! primary address. If the application refuses a Service's port there, its proxy tries the other address.

use std::net::{IpAddr, SocketAddr};

use isthmus_mesh::ports;

use crate::worker::Worker;

/// The original destination of an inner connection. `None`: the workload has no traffic capture.
#[derive(Clone, Copy)]
pub(super) struct Dialled(pub(super) Option<SocketAddr>);

impl Dialled {
    /// Returns true if the connection may lead to this port of the application. A NetworkPolicy has seen only the port
    /// that was dialled, so the handshake must not name another port.
    pub(super) fn leads_to(self, port: u16) -> bool {
        self.0.is_none_or(|dialled| dialled.port() == ports::INBOUND || dialled.port() == port)
    }

    /// Returns the address at which the application is called, and the other address if the pod has two.
    pub(super) fn addresses(self, worker: &Worker) -> (IpAddr, Option<IpAddr>) {
        let primary = worker.shared.config.application;
        let Some(dialled) = self.0 else { return (primary, None) };
        let second = worker.shared.snapshot.load().workload_at(primary).and_then(|pod| pod.second_address);
        if second == Some(dialled.ip()) { (dialled.ip(), Some(primary)) } else { (primary, second) }
    }
}
