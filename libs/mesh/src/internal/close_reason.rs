//! Why the mesh ends an open connection, stream or request. Metrics, access logs and the diagnosis all name it from here.

/// The reason for which a proxy ends what is open. As an error it shows its [details](CloseReason::details).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("{}", self.details())]
pub enum CloseReason {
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
    const ALL: [Self; 10] = [
        Self::Policy,
        Self::NotReady,
        Self::Plaintext,
        Self::Untrusted,
        Self::WithoutTls,
        Self::NotActive,
        Self::NotOffered,
        Self::RuledOut,
        Self::Moved,
        Self::Lost,
    ];

    /// Reads a [label](CloseReason::label). Returns `None` for that of a later release.
    pub fn from_label(label: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| reason.label() == label)
    }

    /// Returns the label `reason` in metrics and in reports to control.
    pub fn label(self) -> &'static str {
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
    pub fn details(self) -> &'static str {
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

    /// Returns what follows "because" in the diagnosis.
    pub fn explanation(self) -> &'static str {
        match self {
            Self::Policy => "a changed policy denies that",
            Self::NotReady => "a proxy did not know its policies",
            Self::Plaintext | Self::WithoutTls => "the server now requires TLS",
            Self::Untrusted => "a certificate is no longer trusted",
            Self::NotActive => "the cluster is not the active cluster",
            Self::NotOffered => "the service is no longer exported to the client",
            Self::RuledOut => "the failover policy rules the cluster out",
            Self::Moved => "the traffic has moved",
            Self::Lost => "the way to another cluster was lost",
        }
    }

    /// Returns true if something has failed. The other reasons follow from what an operator has asked for.
    pub fn is_failure(self) -> bool {
        matches!(self, Self::NotReady | Self::Lost)
    }
}
