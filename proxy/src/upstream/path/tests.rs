//! What the updates of a gateway mean for open connections and for new streams.

use std::net::{IpAddr, Ipv4Addr};

use futures_util::FutureExt as _;

use super::{PathState::*, *};

const GATEWAY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 1);

fn west() -> ClusterName {
    "west".parse().unwrap()
}

/// Returns the updates of a gateway with the tunnels `one` and `two` to west.
fn subscribed(version: u32) -> PathUpdates {
    let updates = PathUpdates::default();
    updates.set_gateway(GATEWAY, Up, version);
    updates.set_path(GATEWAY, &west(), Up, Duration::from_millis(3));
    updates.set_tunnel(GATEWAY, &west(), "one", Up);
    updates.set_tunnel(GATEWAY, &west(), "two", Up);
    updates
}

#[test]
fn a_path_is_as_healthy_as_its_worst_part_and_a_change_affects_only_connections_over_it() {
    assert_eq!(PathUpdates::default().state(GATEWAY, &west()), Up, "usable before the first update");
    let updates = subscribed(2);
    let mut changes = updates.changes();
    let [one, two] = ["one", "two"].map(|tunnel| updates.watch(GATEWAY, &west(), tunnel));
    updates.set_tunnel(GATEWAY, &west(), "one", Draining);
    assert_eq!([one.state(), two.state(), updates.state(GATEWAY, &west())], [Draining, Up, Up]);
    let change = changes.try_recv().unwrap();
    assert!(change.affects(GATEWAY, &west(), "one") && !change.affects(GATEWAY, &west(), "two"));
    updates.set_gateway(GATEWAY, Draining, 2);
    assert_eq!([two.state(), updates.state(GATEWAY, &west())], [Draining, Lost]);
    assert!(changes.try_recv().unwrap().affects(GATEWAY, &"north".parse().unwrap(), "three"));
    updates.set_gateway(GATEWAY, Draining, 2);
    assert!(changes.try_recv().is_err(), "a repeated state is no change");
    assert_eq!(updates.rtt(GATEWAY, &west()), Duration::from_millis(3));
}

#[test]
fn a_connection_is_lost_only_with_its_tunnel() {
    let updates = subscribed(2);
    let one = updates.watch(GATEWAY, &west(), "one");
    let mut lost = Box::pin(updates.wait_until(|| one.state() == Lost));
    updates.set_unreachable(GATEWAY);
    updates.set_tunnel(GATEWAY, &west(), "one", Suspect);
    updates.set_path(GATEWAY, &west(), Lost, Duration::ZERO);
    assert_eq!([one.state(), updates.state(GATEWAY, &west())], [Suspect, Lost]);
    assert!((&mut lost).now_or_never().is_none());
    updates.set_tunnel(GATEWAY, &west(), "one", Lost);
    assert!(lost.now_or_never().is_some());
}

#[test]
fn silence_at_a_gateway_of_version_1_is_a_loss() {
    let updates = subscribed(0);
    let [one, two] = ["one", "two"].map(|tunnel| updates.watch(GATEWAY, &west(), tunnel));
    updates.set_tunnel(GATEWAY, &west(), "one", Suspect);
    assert_eq!([one.state(), two.state()], [Lost, Up]);
    updates.set_unreachable(GATEWAY);
    assert_eq!([two.state(), updates.state(GATEWAY, &west())], [Lost, Lost]);
}

#[test]
fn a_path_is_overdue_if_all_its_usable_tunnels_are() {
    let updates = subscribed(2);
    updates.set_tunnel(GATEWAY, &west(), "one", Overdue);
    for (two, path) in [(Up, Up), (Overdue, Overdue), (Draining, Overdue), (Suspect, Overdue), (Up, Up)] {
        updates.set_tunnel(GATEWAY, &west(), "two", two);
        assert_eq!(updates.state(GATEWAY, &west()), path, "{two:?}");
    }
}

#[test]
fn what_a_new_subscription_does_not_list_is_lost() {
    let updates = subscribed(2);
    let north = "north".parse().unwrap();
    updates.set_path(GATEWAY, &north, Up, Duration::ZERO);
    updates.set_tunnel(GATEWAY, &west(), "one", Suspect);
    let [one, two] = ["one", "two"].map(|tunnel| updates.watch(GATEWAY, &west(), tunnel));
    updates.set_unreachable(GATEWAY);
    updates.begin_listing(GATEWAY);
    updates.set_gateway(GATEWAY, Up, 2);
    updates.set_path(GATEWAY, &west(), Up, Duration::ZERO);
    updates.set_tunnel(GATEWAY, &west(), "one", Up);
    updates.end_listing(GATEWAY);
    assert_eq!([one.state(), two.state()], [Up, Lost]);
    assert_eq!([updates.state(GATEWAY, &west()), updates.state(GATEWAY, &north)], [Up, Lost]);
}

#[test]
fn only_the_drain_of_a_whole_gateway_ends_the_wait_for_one() {
    let updates = subscribed(2);
    let mut drain = Box::pin(updates.next_drain());
    updates.set_tunnel(GATEWAY, &west(), "one", Draining);
    updates.set_path(GATEWAY, &west(), Draining, Duration::ZERO);
    assert!(drain.as_mut().now_or_never().is_none());
    updates.set_gateway(GATEWAY, Draining, 2);
    assert!(drain.now_or_never().is_some());
}
