//! The clients of a bucket by their wire version, of which control now serves only those with the same resources.
#![cfg_attr(clippy, deprecated = "this is a released form; use the current one")]

use std::sync::Arc;

use isthmus_wire::buckets;

use super::{Bucket, Changes, ClientKind, VersionedResource};

/// What a client has to apply so that it has the bucket.
#[derive(Debug, Default)]
pub struct Difference {
    /// New and changed resources.
    pub upserts: Vec<Arc<VersionedResource>>,
    /// The keys of removed resources.
    pub removals: Vec<Arc<str>>,
    /// True if `upserts` has all resources of the bucket, so that the client must remove its others.
    pub complete: bool,
}

impl Difference {
    /// Returns true if the client has the bucket already.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.upserts.is_empty() && self.removals.is_empty() && !self.complete
    }
}

/// Clients that get the same resources of each bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Sidecars and ingresses, which get all but the exclusions of transit.
    Proxies,
    /// Sidecars and ingresses of wire version 2. They would reject the rules for spilling, and what is drained.
    ProxiesWithoutSpillRules,
    /// Sidecars and ingresses of wire version 1. They would also reject the resources of single pods, of terminating
    /// endpoints, of imports, of splits and of Istio.
    ProxiesWithoutWorkloads,
    /// Sidecars of release 0.1.0. The feed refuses them, so they get nothing.
    OlderSidecars,
    /// Gateways between clusters. They need neither the failover nor the routes of services.
    Gateways,
    /// Gateways of wire version 1. They use no transit, and would reject its exclusions.
    OlderGateways,
    /// Node agents, and the streams of ambient pods. They need only the roots, to verify control.
    NodeAgents,
}

impl Audience {
    /// Returns true if these clients enforce security policies and filters.
    #[must_use]
    pub fn has_policies(self) -> bool {
        matches!(self, Self::Proxies | Self::ProxiesWithoutSpillRules | Self::ProxiesWithoutWorkloads)
    }

    /// Returns true if these clients get the resource.
    #[must_use]
    pub fn gets(self, key: &str) -> bool {
        let kind = key.split_once('/').map_or(key, |(kind, _)| kind);
        let needs_version_3 = matches!(kind, "spill" | "drained" | "fences" | "connections");
        let needs_version_2 =
            matches!(kind, "workload" | "terminating" | "import" | "udp" | "split" | "istio" | "transit");
        let reads_it = match self {
            Self::Proxies | Self::Gateways | Self::NodeAgents => true,
            Self::ProxiesWithoutSpillRules => !needs_version_3,
            Self::ProxiesWithoutWorkloads | Self::OlderGateways => !needs_version_3 && !needs_version_2,
            Self::OlderSidecars => false,
        };
        reads_it && self.kind().gets(key)
    }

    fn kind(self) -> ClientKind {
        match self {
            Self::Proxies | Self::ProxiesWithoutSpillRules | Self::ProxiesWithoutWorkloads | Self::OlderSidecars => {
                ClientKind::Proxies
            }
            Self::Gateways | Self::OlderGateways => ClientKind::Gateways,
            Self::NodeAgents => ClientKind::NodeAgents,
        }
    }

    fn narrow(self, bucket: &Bucket, Changes { upserts, mut removals, complete }: Changes) -> Difference {
        let stored = upserts.iter().filter(|one| self.gets(&one.key)).filter_map(|one| bucket.find(&one.key));
        removals.retain(|key| self.gets(key));
        Difference { upserts: stored.map(|one| one.to_versioned(self.kind())).collect(), removals, complete }
    }
}

#[doc(hidden)]
impl Bucket {
    /// Returns the digest of the resources for these clients.
    #[must_use]
    pub fn digest(&self, audience: Audience) -> u64 {
        let resources = self.whole(audience).upserts;
        resources.iter().map(|resource| buckets::digest_of(&resource.key, resource.version)).fold(0, u64::wrapping_add)
    }

    /// Returns the whole bucket for these clients.
    #[must_use]
    pub fn whole(&self, audience: Audience) -> Difference {
        audience.narrow(self, self.whole_for(audience.kind()))
    }

    /// Returns what has changed after a snapshot version, or the whole bucket if that is no longer known.
    #[must_use]
    pub fn changes_since(&self, version: u64, audience: Audience) -> Difference {
        audience.narrow(self, self.changes_for(version, audience.kind()))
    }
}
