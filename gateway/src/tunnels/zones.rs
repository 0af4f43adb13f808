//! The zones in which the tunnels to a cluster end, and those to which a tunnel is missing.

use std::{collections::BTreeSet, time::Instant};

use isthmus_mesh::name::ClusterName;

use super::Tunnels;
use crate::tunnel::MAX_ZONE_LENGTH;

/// The most zones of one cluster that get a tunnel of their own.
const MAX_SOUGHT_ZONES: usize = 8;

impl Tunnels {
    /// Returns the zone in which the tunnel with this id ends.
    pub(crate) fn zone_of(&self, cluster: &ClusterName, id: &str) -> Option<String> {
        self.with(cluster, |peer| {
            let monitor = peer.tunnels.iter().find(|monitor| monitor.tunnel.info.id == id)?;
            Some(monitor.tunnel.peer.zone.clone())
        })?
    }

    /// Notes that a stream has an endpoint in this zone. If no tunnel ends there, and a load balancer may hide a gateway
    /// of that zone, the dial plan gets a tunnel for the zone.
    pub(crate) fn seek_zone(&self, cluster: &ClusterName, zone: &str) {
        let is_new = self.with(cluster, |peer| {
            if !(1..=MAX_ZONE_LENGTH).contains(&zone.len())
                || peer.sought_zones.len() >= MAX_SOUGHT_ZONES
                || peer.sought_zones.contains(zone)
                || peer
                    .carrier_health(Instant::now())
                    .any(|(monitor, health)| health.is_usable() && monitor.tunnel.peer.zone == zone)
            {
                return false;
            }
            let gateways: BTreeSet<_> = peer.tunnels.iter().map(|monitor| &monitor.tunnel.peer.name).collect();
            let is_balanced = gateways.len() > peer.addresses.udp.len().max(peer.addresses.tcp.len());
            is_balanced && peer.sought_zones.insert(zone.to_owned())
        });
        if is_new == Some(true) {
            self.0.plans_changed.notify_one();
        }
    }
}
