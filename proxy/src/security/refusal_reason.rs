//! Why the proxy closes a connection without serving it.

use crate::{security, worker::Worker};

/// The reason for a refused connection. Metrics count each reason under its own label.
#[derive(Clone, Copy)]
pub(crate) enum RefusalReason {
    /// The client left, or did not finish its handshake or begin a request in time.
    HalfOpen,
    /// The slot of the connection was needed for a newer connection.
    Displaced,
    /// The TLS handshake failed.
    Handshake,
    /// The handshake does not name a client and a service.
    Unnamed,
    /// This workload does not offer the service to the client.
    NotOffered,
    /// The ingress has no server for the port or for the server name.
    NoServer,
    /// The server has no certificate.
    NoCertificate,
    /// The header of the PROXY protocol is invalid.
    ProxyProtocol,
    /// The connection was made to a port of the sidecar that is not for clients.
    OwnPort,
    /// The connection would lead back to the sidecar.
    Loop,
    /// No service has this ClusterSet IP and port.
    UnknownAddress,
    /// The client runs as a user who may not act as the workload.
    OtherUser,
    /// A pod of the mesh has connected to the cluster proxy.
    MeshedClient,
    /// An ambient pod has as many connections as it may have.
    Limit,
    /// A security check refused the client.
    Security(security::Reason),
}

impl RefusalReason {
    /// Counts a connection that was refused at `port`, which is `inbound`, `outbound` or `ingress`.
    pub(crate) fn count(self, worker: &Worker, port: &str) {
        worker.telemetry.borrow().metrics.refused.with_label_values(&[port, self.label()]).inc();
    }

    fn label(self) -> &'static str {
        match self {
            Self::HalfOpen => "half_open",
            Self::Displaced => "displaced",
            Self::Handshake => "handshake",
            Self::Unnamed => "unnamed",
            Self::NotOffered => "not_offered",
            Self::NoServer => "no_server",
            Self::NoCertificate => "no_certificate",
            Self::ProxyProtocol => "proxy_protocol",
            Self::OwnPort => "own_port",
            Self::Loop => "loop",
            Self::UnknownAddress => "unknown_address",
            Self::Limit => "connection_limit",
            Self::OtherUser => "other_user",
            Self::MeshedClient => "meshed_client",
            Self::Security(reason) => reason.label(),
        }
    }
}
