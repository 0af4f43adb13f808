//! Chooses among the local gateways. Clouds bill the bytes that cross zones, so a proxy prefers the gateways of its own
//! zone, but never to a healthier one.

use std::net::SocketAddr;

use isthmus_mesh::name::ClusterName;
use isthmus_wire::tunnel::Headroom;

use super::{PathState, PathUpdates};

/// The order among gateways whose paths are equally healthy, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Preference {
    /// It is in the proxy's zone, and has room.
    SameZone,
    Neutral,
    /// It is close to refusing streams.
    Full,
}

/// Where an open stream begins and ends.
pub(crate) struct Ends<'a> {
    /// The proxy's zone.
    pub(crate) zone: &'a str,
    pub(crate) cluster: &'a ClusterName,
    pub(crate) endpoint_zone: &'a str,
}

impl PathUpdates {
    /// Records the zone of a gateway, and its room for more streams.
    pub(crate) fn set_zone(&self, gateway: SocketAddr, zone: &str, headroom: Headroom) {
        let mut entries = self.gateways.lock();
        let entry = entries.entry(gateway).or_default();
        zone.clone_into(&mut entry.zone);
        entry.headroom = headroom;
    }

    /// Records the zone in which a known tunnel ends.
    pub(crate) fn set_tunnel_zone(&self, gateway: SocketAddr, cluster: &ClusterName, tunnel: &str, zone: &str) {
        self.gateways.lock().entry(gateway).or_default().set_tunnel_zone(cluster, tunnel, zone);
    }

    /// Returns true if a stream that passes `gateway` and its `tunnel` should take a new leg through `candidate`.
    pub(crate) fn is_better_way(
        &self,
        candidate: SocketAddr,
        gateway: SocketAddr,
        tunnel: &str,
        ends: &Ends<'_>,
    ) -> bool {
        let entries = self.gateways.lock();
        let Some((old, new)) = entries.get(&gateway).zip(entries.get(&candidate)) else { return false };
        if candidate != gateway && new.headroom != Headroom::Ample {
            return false;
        }
        let is_near = |zone: &str| !zone.is_empty() && zone == ends.zone;
        // The preference for its zone has put all streams on the old gateway, and they are more than it can carry.
        if is_near(&old.zone) && !is_near(&new.zone) && old.headroom != Headroom::Ample {
            return true;
        }
        let arrives = old.tunnels_in(ends.cluster, ends.endpoint_zone).iter().any(|(id, _)| *id == tunnel);
        let would_arrive =
            new.tunnels_in(ends.cluster, ends.endpoint_zone).iter().any(|(_, state)| *state == PathState::Up);
        u8::from(is_near(&new.zone)) + u8::from(would_arrive) > u8::from(is_near(&old.zone)) + u8::from(arrives)
    }

    /// Returns how good a gateway is for a new stream from `zone` to the cluster. The least rank is the best.
    pub(crate) fn rank(&self, gateway: SocketAddr, cluster: &ClusterName, zone: &str) -> (PathState, Preference) {
        let preference = self.gateways.lock().get(&gateway).map_or(Preference::Neutral, |entry| match entry.headroom {
            Headroom::Ample if !zone.is_empty() && entry.zone == zone => Preference::SameZone,
            Headroom::Ample | Headroom::Busy => Preference::Neutral,
            Headroom::Full => Preference::Full,
        });
        (self.state(gateway, cluster), preference)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gateway(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    fn west() -> ClusterName {
        "west".parse().unwrap()
    }

    /// Returns gateways 1 and 2 in the zones a and b, and gateway 3 of a release that states no zone.
    fn three_gateways() -> PathUpdates {
        let updates = PathUpdates::default();
        for (port, zone) in [(1, "a"), (2, "b"), (3, "")] {
            updates.set_gateway(gateway(port), PathState::Up, 2);
            updates.set_zone(gateway(port), zone, Headroom::Ample);
        }
        updates
    }

    fn best(updates: &PathUpdates, zone: &str) -> Vec<u16> {
        let rank = |port: u16| updates.rank(gateway(port), &west(), zone);
        (1..=3).filter(|port| (1..=3).all(|other| rank(*port) <= rank(other))).collect()
    }

    #[test]
    fn an_open_stream_moves_only_to_cross_fewer_zones_or_to_relieve_the_gateway_of_its_zone() {
        let updates = three_gateways();
        let cluster = west();
        let ends = Ends { zone: "a", cluster: &cluster, endpoint_zone: "west-b" };
        let moves = |from: u16, tunnel: &str, to: u16| updates.is_better_way(gateway(to), gateway(from), tunnel, &ends);
        assert!(moves(2, "far", 1));
        assert!(!moves(1, "far", 1) && !moves(1, "far", 2) && !moves(2, "far", 3));
        updates.set_tunnel(gateway(1), &cluster, "near", PathState::Up);
        updates.set_tunnel_zone(gateway(1), &cluster, "near", "west-b");
        assert!(moves(1, "far", 1) && !moves(1, "near", 1));
        updates.set_tunnel(gateway(1), &cluster, "near", PathState::Draining);
        assert!(!moves(1, "far", 1));
        updates.set_zone(gateway(1), "a", Headroom::Busy);
        assert!(moves(1, "far", 2) && !moves(2, "far", 1));
        updates.set_zone(gateway(2), "b", Headroom::Busy);
        assert!(!moves(1, "far", 2));
    }

    #[test]
    fn the_gateway_of_the_zone_is_preferred_while_it_is_healthy_and_has_room() {
        let updates = three_gateways();
        assert_eq!(best(&updates, "a"), [1]);
        assert_eq!(best(&updates, "c"), [1, 2, 3]);
        assert_eq!(best(&updates, ""), [1, 2, 3], "two unknown zones are not the same zone");
        updates.set_zone(gateway(1), "a", Headroom::Busy);
        assert_eq!(best(&updates, "a"), [1, 2, 3]);
        updates.set_zone(gateway(1), "a", Headroom::Full);
        assert_eq!(best(&updates, "a"), [2, 3]);
        updates.set_gateway(gateway(2), PathState::Draining, 2);
        assert_eq!(best(&updates, "b"), [3]);
        updates.set_unreachable(gateway(3));
        assert_eq!(best(&updates, "b"), [1]);
    }
}
