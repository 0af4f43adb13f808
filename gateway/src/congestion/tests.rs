//! The window on simulated links.

use super::{
    simulation::{Kind, Link, MTU, Path},
    window::MIN_WINDOW_PACKETS,
};

const LINK: Link = link(80);

/// Returns a clean link whose buffer holds one round trip.
const fn link(rtt: u64) -> Link {
    Link { rtt, mbits: 20, buffer: rtt, jitter: 0, loss: 0.0, burst: 1 }
}

fn deep(link: Link) -> Link {
    Link { buffer: 2_000, ..link }
}

#[test]
fn an_old_tunnel_fills_a_changed_link_within_seconds_and_keeps_its_queue_short() {
    let lossy = Link { loss: 0.03, ..LINK };
    for (before, after) in [
        (link(2), LINK),
        (link(30), link(50)),
        (link(30), link(600)),
        (link(300), link(450)),
        (link(600), link(30)),
        (link(600), deep(link(30))),
        (LINK, Link { buffer: 5, ..link(2) }),
        (LINK, Link { mbits: 10, ..LINK }),
        (LINK, deep(Link { mbits: 4, ..LINK })),
        (Link { mbits: 1, ..LINK }, Link { mbits: 50, ..LINK }),
        (Link { mbits: 5, ..lossy }, Link { mbits: 50, ..lossy }),
        (LINK, Link { burst: 20, ..lossy }),
        (LINK, deep(Link { jitter: 20, ..LINK })),
        (LINK, Link { buffer: 5, ..LINK }),
    ] {
        // The change may fall into any part of the period of drains.
        for age in [7, 8] {
            let mut path = Path::new(before);
            path.saturate(age);
            path.link = after;
            path.saturate(7);
            let figures = path.saturate(10);
            let is_queue_short = figures.median_queue <= after.rtt * 3 / 10 + 15;
            assert!(figures.shares[0] > 0.88 && is_queue_short && figures.overflow < 0.08, "{after:?}: {figures:?}");
        }
    }
}

#[test]
fn a_stream_whose_credit_ends_before_the_window_keeps_the_queue_short_too() {
    let mut path = Path::new(LINK);
    // The link holds 160 packets.
    path.credit = 280;
    path.saturate(5);
    assert!(path.saturate(10).median_queue < LINK.rtt / 3);
}

#[test]
fn a_link_that_loses_a_third_of_its_packets_stays_in_use() {
    let mut path = Path::new(Link { loss: 0.3, ..LINK });
    path.saturate(10);
    assert!(path.saturate(20).shares[0] > 0.55);
}

#[test]
fn two_tunnels_fill_a_link_and_keep_its_queue_short() {
    for rtt in [30, 80, 300] {
        let mut path = Path::new(deep(Link { mbits: 100, ..link(rtt) }));
        path.add(Kind::Tunnel);
        path.saturate(10);
        let figures = path.saturate(30);
        let used: f64 = figures.shares.iter().sum();
        assert!(
            used > 0.95 && figures.median_queue <= rtt * 3 / 10 && figures.p99_queue <= rtt,
            "{rtt} ms: {figures:?}"
        );
    }
}

#[test]
fn a_tunnel_and_another_flow_share_a_link() {
    for kind in [Kind::Cubic, Kind::Bbr, Kind::Tunnel] {
        for (rtt, buffer) in [(30, 30), (30, 120), (80, 80), (80, 320)] {
            let mut path = Path::new(Link { buffer, ..link(rtt) });
            path.saturate(5);
            path.add(kind);
            path.saturate(10);
            let shares = path.saturate(40).shares;
            assert!(shares.iter().all(|share| *share > 0.3), "{kind:?} on {:?}: {shares:?}", path.link);
        }
    }
}

#[test]
fn bursts_keep_their_speed_across_pauses_and_light_traffic_alone_earns_no_window() {
    let mut path = Path::new(deep(Link { mbits: 100, ..LINK }));
    let least = MIN_WINDOW_PACKETS * u64::from(MTU);
    path.trickle(50, 1);
    assert_eq!(path.window().size(), least);
    let times = [(); 12].map(|()| {
        path.trickle(3, 1);
        path.burst(800)
    });
    assert!(times[0] > 400 && times[3..].iter().all(|time| *time < 220), "{times:?}");
    path.trickle(35, 1);
    assert_eq!(path.window().size(), least, "an old rate is forgotten");
}

#[test]
fn requests_catch_up_after_a_jump_of_the_round_trip_and_the_path_does_not_count_as_full() {
    const PACKETS_A_SECOND: usize = 240;
    let mut path = Path::new(Link { mbits: 1_000, ..link(30) });
    path.trickle(8, PACKETS_A_SECOND / 20);
    path.link.rtt = 600;
    assert!(path.trickle(10, PACKETS_A_SECOND / 20) < 3 * PACKETS_A_SECOND);
    assert!(!path.window().is_path_full());
}
