//! What a cluster says about its part of the zone. It speaks only for itself.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{DomainName, Settings};
use crate::public_host::Obstacle;

/// What a name server finds for each of its names.
pub type Health = BTreeMap<DomainName, NameHealth>;

/// What an ingress finds for the host of one name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct NameHealth {
    /// Why it cannot serve the host. `None`: it can.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<Obstacle>,
    /// True if a listener has the host with TLS.
    pub has_tls: bool,
    /// True if a resolver has asked for the name.
    pub is_asked: bool,
}

impl NameHealth {
    /// Returns why visitors would fail. They need TLS if any listed cluster has the host with TLS.
    #[must_use]
    pub fn obstacle_for(self, needs_tls: bool) -> Option<Obstacle> {
        self.obstacle.or((needs_tls && !self.has_tls).then_some(Obstacle::NoTls))
    }

    /// Joins the findings of two replicas. Any of them may get a visitor, so the worse one counts.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            obstacle: self.obstacle.or(other.obstacle),
            has_tls: self.has_tls && other.has_tls,
            is_asked: self.is_asked || other.is_asked,
        }
    }
}

/// The part of a cluster's summary about the zone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Report {
    /// Its settings, with the addresses of its load balancer. `None`: it serves no zone.
    pub settings: Option<Settings>,
    /// `None`: none of its ingresses answers queries.
    pub health: Option<Health>,
    /// The names whose visitors a drain moves away, each with the percentage of answers that still name the cluster.
    pub shares: BTreeMap<DomainName, u8>,
    /// True if a resolver has asked a listed cluster for a name. It stays true when the ingresses are gone.
    pub is_in_use: bool,
}

impl Report {
    /// Returns true if any of these clusters has the host of a name with TLS.
    #[must_use]
    pub fn needs_tls<'a>(mut all: impl Iterator<Item = &'a Self>, name: &DomainName, host: &DomainName) -> bool {
        all.any(|report| report.health_of(name, host).is_some_and(|health| health.has_tls))
    }

    /// Returns the settings if they are for a zone.
    #[must_use]
    pub fn settings_for(&self, zone: &DomainName) -> Option<&Settings> {
        self.settings.as_ref().filter(|settings| settings.zone == *zone)
    }

    /// Returns the health of a name, unless the cluster has the name for another host or not at all.
    #[must_use]
    pub fn health_of(&self, name: &DomainName, host: &DomainName) -> Option<NameHealth> {
        self.settings.as_ref()?.names.get(name).filter(|own| *own == host)?;
        self.health.as_ref()?.get(name).copied()
    }
}
