//! Measures the properties of a link in virtual time.

use proptest::prelude::*;

use super::*;

const MS: u64 = 1000;

fn udp(bytes: u16) -> Packet {
    Packet { bytes, protocol: Protocol::Udp }
}

fn tcp(bytes: u16) -> Packet {
    Packet { bytes, protocol: Protocol::Tcp }
}

/// Outcomes of `count` packets of 100 bytes, sent `gap` apart.
fn run(settings: LinkSettings, count: u32, gap: Duration) -> Vec<(Duration, PacketOutcome)> {
    let mut link = Link::new(11, settings);
    (0..count).map(|n| gap * n).map(|now| (now, link.send(now, tcp(100)))).collect()
}

fn delays(outcomes: &[(Duration, PacketOutcome)]) -> Vec<Duration> {
    let arrived = |(sent, outcome): &(Duration, PacketOutcome)| match outcome {
        PacketOutcome::ArrivesAt(at) => Some(*at - *sent),
        PacketOutcome::Dropped(_) => None,
    };
    outcomes.iter().filter_map(arrived).collect()
}

#[test]
fn without_settings_a_packet_arrives_at_once() {
    assert!(delays(&run(LinkSettings::default(), 100, Duration::from_micros(1))).iter().all(Duration::is_zero));
}

#[test]
fn the_delay_is_exact_and_the_jitter_evenly_distributed() {
    let exact =
        delays(&run(LinkSettings { delay_us: 40 * MS, ..LinkSettings::default() }, 100, Duration::from_millis(1)));
    assert!(exact.iter().all(|delay| *delay == Duration::from_millis(40)));
    let settings = LinkSettings { delay_us: 40 * MS, jitter_us: 10 * MS, ..LinkSettings::default() };
    let wide = delays(&run(settings, 20_000, Duration::from_millis(50)));
    let share = |from: u64, to: u64| {
        let within = |delay: &&Duration| (Duration::from_millis(from)..Duration::from_millis(to)).contains(*delay);
        wide.iter().filter(within).count() as f64 / wide.len() as f64
    };
    assert!((share(30, 51) - 1.0).abs() < f64::EPSILON, "all packets arrive within the jitter");
    for tenth in [30, 34, 38, 42, 46] {
        assert!((share(tenth, tenth + 4) - 0.2).abs() < 0.02, "{tenth} ms: {}", share(tenth, tenth + 4));
    }
}

#[test]
fn jitter_does_not_reorder_packets_and_reordering_has_the_configured_rate() {
    let count_overtaken = |settings| {
        let mut link = Link::new(3, settings);
        let (mut latest, mut count) = (Duration::ZERO, 0);
        for n in 0..50_000 {
            let PacketOutcome::ArrivesAt(at) = link.send(Duration::from_micros(100 * n), tcp(100)) else {
                panic!("lost")
            };
            count += u32::from(at < latest);
            latest = latest.max(at);
        }
        count
    };
    let jittery = LinkSettings { delay_us: 40 * MS, jitter_us: 10 * MS, ..LinkSettings::default() };
    assert_eq!(count_overtaken(jittery), 0);
    // A packet that is delayed by 10 ms is overtaken by the hundred that follow.
    let mut link = Link::new(3, LinkSettings { delay_us: 40 * MS, reorder: 0.05, ..LinkSettings::default() });
    let sent = (0..50_000).map(|n| link.send(Duration::from_micros(100 * n), tcp(100)));
    let late = sent.zip(0..).filter(|(outcome, n)| match outcome {
        PacketOutcome::ArrivesAt(at) => *at == Duration::from_micros(100 * n) + Duration::from_millis(50),
        PacketOutcome::Dropped(_) => false,
    });
    let share = late.count() as f64 / 50_000.0;
    assert!((share - 0.05).abs() < 0.005, "{share} of the packets were delayed, not 0.05");
    assert!(count_overtaken(LinkSettings { delay_us: 40 * MS, reorder: 0.05, ..LinkSettings::default() }) > 0);
}

#[test]
fn the_loss_rate_is_as_configured() {
    for (loss, burst) in [(0.01, 0.0), (0.2, 0.0), (0.05, 4.0)] {
        let outcomes = run(LinkSettings { loss, burst, ..LinkSettings::default() }, 200_000, Duration::from_micros(10));
        let lost = outcomes.iter().filter(|(_, outcome)| *outcome == PacketOutcome::Dropped(DropReason::Lost)).count();
        let share = lost as f64 / outcomes.len() as f64;
        assert!((share - loss).abs() < 0.1 * loss, "{share} of {loss} in bursts of {burst}");
    }
}

#[test]
fn the_rate_is_kept_and_a_full_queue_adds_its_delay() {
    let settings = LinkSettings { rate: 8_000_000, queue: 100_000, delay_us: 20 * MS, ..LinkSettings::default() };
    let mut link = Link::new(1, settings);
    let arrival_time = |link: &mut Link, now| match link.send(now, tcp(1000)) {
        PacketOutcome::ArrivesAt(at) => Some(at),
        PacketOutcome::Dropped(reason) => (reason != DropReason::QueueFull).then(|| panic!("{reason:?}")),
    };
    // For ten seconds, twice the rate is sent: half of it passes, after waiting for a full queue.
    let send_times: Vec<_> = (0..20_000).map(|n| Duration::from_micros(500 * n)).collect();
    let passed: Vec<_> = send_times.iter().filter_map(|now| Some((*now, arrival_time(&mut link, *now)?))).collect();
    let rate = passed.len() as f64 / 10_000.0;
    assert!((1.0..1.02).contains(&rate), "1 MB a second passes, and once the queue: {rate}");
    let (sent, at) = *passed.last().unwrap();
    let waited = at - sent - Duration::from_millis(20);
    assert!(
        (Duration::from_millis(98)..=Duration::from_millis(100)).contains(&waited),
        "100 kB wait 100 ms: {waited:?}"
    );
}

#[test]
fn udp_is_blocked_or_throttled_while_tcp_passes() {
    let mut link = Link::new(1, LinkSettings { udp: UdpPolicy::Blocked, ..LinkSettings::default() });
    assert_eq!(link.send(Duration::ZERO, udp(100)), PacketOutcome::Dropped(DropReason::UdpBlocked));
    assert_eq!(link.send(Duration::ZERO, tcp(100)), PacketOutcome::ArrivesAt(Duration::ZERO));
    link.update_settings(
        Duration::ZERO,
        LinkSettings { udp: UdpPolicy::Throttled(800_000), ..LinkSettings::default() },
    );
    let mut passed = 0;
    for n in 0..10_000 {
        let now = Duration::from_millis(n);
        passed += u32::from(link.send(now, udp(1000)) == PacketOutcome::ArrivesAt(now));
        assert_eq!(link.send(now, tcp(1000)), PacketOutcome::ArrivesAt(now));
    }
    // 100 kB/s of the 1 MB/s pass, for ten seconds.
    assert!((1000..=1010).contains(&passed), "{passed}");
}

#[test]
fn large_packets_and_cut_links_have_different_reasons() {
    let mut link = Link::new(1, LinkSettings { mtu: 1280, ..LinkSettings::default() });
    assert_eq!(link.send(Duration::ZERO, udp(1281)), PacketOutcome::Dropped(DropReason::TooLarge));
    assert_eq!(link.send(Duration::ZERO, udp(1280)), PacketOutcome::ArrivesAt(Duration::ZERO));
    link.update_settings(Duration::ZERO, LinkSettings { cut: true, ..LinkSettings::default() });
    assert_eq!(link.send(Duration::ZERO, udp(1281)), PacketOutcome::Dropped(DropReason::Cut));
}

#[test]
fn a_shorter_delay_applies_at_once() {
    let mut link = Link::new(1, LinkSettings { delay_us: 900 * MS, ..LinkSettings::default() });
    link.send(Duration::ZERO, tcp(100));
    link.update_settings(Duration::ZERO, LinkSettings { delay_us: MS, ..LinkSettings::default() });
    assert_eq!(link.send(Duration::ZERO, tcp(100)), PacketOutcome::ArrivesAt(Duration::from_millis(1)));
}

#[test]
fn blocked_tcp_leaves_udp_alone_and_blocked_icmp_hides_the_mtu() {
    let send = |settings, packet| Link::new(1, settings).send(Duration::ZERO, packet);
    let arrives = PacketOutcome::ArrivesAt(Duration::ZERO);
    let without_tcp = LinkSettings { tcp_blocked: true, ..LinkSettings::default() };
    assert_eq!(send(without_tcp, tcp(100)), PacketOutcome::Dropped(DropReason::ProtocolBlocked));
    assert_eq!(send(without_tcp, udp(100)), arrives);
    let black_hole = LinkSettings { mtu: 1280, icmp_blocked: true, ..LinkSettings::default() };
    assert_eq!(send(black_hole, tcp(1280)), arrives);
    assert_eq!(send(black_hole, tcp(1281)), PacketOutcome::Dropped(DropReason::SilentlyTooLarge));
    let icmp = Packet { bytes: 56, protocol: Protocol::Icmp };
    assert_eq!(send(black_hole, icmp), PacketOutcome::Dropped(DropReason::ProtocolBlocked));
}

prop_compose! {
    fn settings()(
        delay_us in 0..500_000_u64, jitter_us in 0..200_000_u64, loss in 0.0..=1.0, burst in prop_oneof![Just(0.0), 1.0..50.0],
        rate in prop_oneof![Just(0), 8_000..1_000_000_000_u64], queue in 0..1_000_000_u64, reorder in 0.0..=1.0,
        mtu in prop_oneof![Just(0), 68..1500_u16], cut in proptest::bool::weighted(0.1),
        udp in prop_oneof![Just(UdpPolicy::Open), Just(UdpPolicy::Blocked), (8_000..100_000_000_u64).prop_map(UdpPolicy::Throttled)],
    ) -> LinkSettings {
        LinkSettings { delay_us, jitter_us, loss, burst, rate, queue, reorder, mtu, cut, udp, ..LinkSettings::default() }
    }
}

proptest! {
    #[test]
    fn equal_seeds_give_equal_outcomes_within_all_limits(
        seed: u64, settings in settings(), later in settings(),
        packets in proptest::collection::vec((0..5_000_u64, 20..1500_u16, any::<bool>()), 1..200),
    ) {
        let (mut one, mut two) = (Link::new(seed, settings), Link::new(seed, settings));
        let (mut now, mut before) = (Duration::ZERO, Duration::ZERO);
        for (n, (gap, bytes, is_udp)) in packets.into_iter().enumerate() {
            now += Duration::from_micros(gap);
            if n == 100 {
                one.update_settings(now, later);
                two.update_settings(now, later);
                before = Duration::ZERO;
            }
            let packet = if is_udp { udp(bytes) } else { tcp(bytes) };
            let outcome = one.send(now, packet);
            prop_assert_eq!(outcome, two.send(now, packet));
            let current = *one.settings();
            prop_assert!(!current.cut || outcome == PacketOutcome::Dropped(DropReason::Cut));
            let PacketOutcome::ArrivesAt(at) = outcome else { continue };
            prop_assert!(at >= now + current.delay().saturating_sub(current.jitter()), "too early");
            prop_assert!(bytes <= current.max_packet_bytes() && !(is_udp && current.udp == UdpPolicy::Blocked));
            if current.reorder == 0.0 {
                prop_assert!(at >= before, "overtaken");
            }
            before = before.max(at);
        }
    }
}
