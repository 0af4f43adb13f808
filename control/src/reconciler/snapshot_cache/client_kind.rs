//! Which resources each kind of client gets.

/// Clients that get the same resources of each bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientKind {
    /// Sidecars, ingresses and node proxies, which get all but the exclusions of transit.
    Proxies,
    /// Gateways between clusters. They need neither the failover nor the routes of services.
    Gateways,
    /// Node agents, and the streams of ambient pods. They need only the roots, to verify control.
    NodeAgents,
}

impl ClientKind {
    pub(super) const ALL: [Self; 3] = [Self::Proxies, Self::Gateways, Self::NodeAgents];

    /// Returns true if these clients get the resource.
    pub(crate) fn gets(self, key: &str) -> bool {
        if self == Self::Proxies {
            return !key.starts_with("transit/");
        }
        let (kind, name) = key.split_once('/').unwrap_or((key, ""));
        match (self, kind) {
            (_, "trust") | (Self::Gateways, "mesh" | "cluster" | "transit" | "udp" | "split" | "workload") => true,
            // The names of hosts outside the mesh may have characters that no Service has.
            (Self::Gateways, "service" | "endpoints") => !name.contains(['.', '*', '_']),
            _ => false,
        }
    }
}
