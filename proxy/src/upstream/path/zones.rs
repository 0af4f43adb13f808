//! Chooses among the local gateways. Clouds bill the bytes that cross zones, so a proxy prefers the gateways of its own
//! zone, but never to a healthier one.

use std::net::SocketAddr;

use isthmus_core::name::ClusterName;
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

impl PathUpdates {
    /// Records the zone of a gateway, and its room for more streams.
    pub(crate) fn set_zone(&self, gateway: SocketAddr, zone: &str, headroom: Headroom) {
        let mut entries = self.gateways.lock();
        let entry = entries.entry(gateway).or_default();
        zone.clone_into(&mut entry.zone);
        entry.headroom = headroom;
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
