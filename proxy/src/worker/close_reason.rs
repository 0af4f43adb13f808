//! Why the mesh ends an open connection, stream or request. Metrics, access logs and the diagnosis all name it from here.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CloseReason {
    /// A changed security policy denies it.
    Policy,
    /// The proxy does not know its policies.
    NotReady,
    /// It has no mTLS, and the mode is STRICT.
    Plaintext,
    /// Its certificate is revoked, or its cluster is ejected.
    Untrusted,
    /// It lacks the TLS that a Sidecar object demands at its port.
    WithoutTls,
    /// It is for a single-active service that this cluster may not serve now.
    NotActive,
    /// Its service is no longer exported to the cluster of its client.
    NotOffered,
    /// A failover policy rules the cluster of its server out.
    RuledOut,
    /// An operation or a failback asks its client to connect again.
    Moved,
    /// Its way to another cluster is lost, and no other way was found in time.
    Lost,
}

impl CloseReason {
    /// Returns the label `reason` in metrics and in reports to control.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Policy => "policy",
            Self::NotReady => "not_ready",
            Self::Plaintext => "plaintext",
            Self::Untrusted => "untrusted",
            Self::WithoutTls => "without_tls",
            Self::NotActive => "not_active",
            Self::NotOffered => "not_offered",
            Self::RuledOut => "ruled_out",
            Self::Moved => "moved",
            Self::Lost => "lost",
        }
    }

    /// Returns the details in the access log.
    pub(crate) fn details(self) -> &'static str {
        match self {
            Self::Policy => "rbac_access_denied",
            Self::NotReady => "policies_not_known_yet",
            Self::Plaintext => "peer_authentication_requires_mtls",
            Self::Untrusted => "peer_certificate_not_trusted",
            Self::WithoutTls => "sidecar_listener_requires_tls",
            Self::NotActive => "cluster_not_active",
            Self::NotOffered => "service_not_exported",
            Self::RuledOut => "the failover policy rules its cluster out",
            Self::Moved => "the traffic has moved to another cluster or zone",
            Self::Lost => "the way to its cluster is lost",
        }
    }

    /// Returns the reason for which the client's proxy has broken a body with this error, if it has.
    pub(crate) fn of_body_error(error: &str) -> Option<Self> {
        [Self::RuledOut, Self::Moved].into_iter().find(|reason| reason.details() == error)
    }
}
