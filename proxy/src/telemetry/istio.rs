//! The metrics of connections with Istio's proxies. `isthmus migrate` reads them. They have no series without an Istio.

use isthmus_runtime::wall_clock::unix_ms;
use prometheus::{IntCounterVec, IntGaugeVec, Registry};

use crate::metrics::catalog;

/// Which side of a connection this proxy is.
#[derive(Clone, Copy)]
pub(crate) enum Direction {
    Inbound,
    Outbound,
}

/// The protocol of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// The mutual TLS of sidecars.
    Mtls,
    /// A tunnel of HBONE.
    Hbone,
}

#[derive(Clone)]
pub(crate) struct IstioMetrics {
    connections: IntCounterVec,
    handshake_failures: IntCounterVec,
    last_connection: IntGaugeVec,
}

impl IstioMetrics {
    pub(crate) fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        Ok(Self {
            connections: catalog::ISTIO_CONNECTIONS.register(registry)?,
            handshake_failures: catalog::ISTIO_HANDSHAKE_FAILURES.register(registry)?,
            last_connection: catalog::ISTIO_LAST_CONNECTION.register(registry)?,
        })
    }

    pub(crate) fn count_connection(&self, direction: Direction, protocol: Protocol) {
        let protocol = match protocol {
            Protocol::Mtls => "mtls",
            Protocol::Hbone => "hbone",
        };
        self.connections.with_label_values(&[direction.label(), protocol]).inc();
        self.note_use();
    }

    pub(crate) fn count_handshake_failure(&self, direction: Direction) {
        self.handshake_failures.with_label_values(&[direction.label()]).inc();
    }

    /// Notes that Istio is still in use. A client in another cluster may keep one connection for days.
    pub(crate) fn note_use(&self) {
        self.last_connection.with_label_values::<&str>(&[]).set(i64::try_from(unix_ms() / 1000).unwrap_or(i64::MAX));
    }
}

impl Direction {
    fn label(self) -> &'static str {
        match self {
            Self::Inbound => "inbound",
            Self::Outbound => "outbound",
        }
    }
}
