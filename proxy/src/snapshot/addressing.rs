//! How the clients of a proxy say which service they call. That decides which addresses the proxy gives out and listens on.

use crate::config::Settings;

/// How clients name their destination.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Addressing {
    /// By an address on which the sidecar of a host listens. Both names of a service have the same address.
    #[default]
    Listeners,
    /// By the original destination of a captured connection.
    Captured,
    /// By the port of the cluster proxy, to which a Service leads.
    ClusterProxy,
    /// By the routes of an ingress.
    Routes,
}

impl Addressing {
    pub(crate) fn of(config: &Settings) -> Self {
        if config.ingress.is_some() {
            Self::Routes
        } else if config.cluster_proxy {
            Self::ClusterProxy
        } else if config.capture.is_some() {
            Self::Captured
        } else {
            Self::Listeners
        }
    }

    /// Returns true if a call in the scope of the clusterset is known to be for the import, and not for the local Service.
    pub(super) fn tells_scopes_apart(self) -> bool {
        matches!(self, Self::Captured | Self::ClusterProxy)
    }
}
