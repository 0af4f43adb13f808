use super::{internal::PublishedSummary, *};
use crate::{api::Scenario, tests::sample::Sample};

#[test]
fn any_load_fits_and_keeps_its_sum() {
    let (mut table, mut random) = (FlowTable::default(), fastrand::Rng::with_seed(1));
    let mut sum = 0;
    for _ in 0..6000 {
        let [caller, service] = [(); 2].map(|()| format!("{:x}/{:x}", random.u128(..), random.u128(..)));
        let counts = Counts { latency: (0..25).map(|_| random.u64(..1 << 30)).collect(), ..Counts::default() };
        sum += counts.total();
        table
            .record(FlowCounts::new(FlowKey { caller: &caller, service: &service, cluster: "east" }, &counts), || true);
    }
    let bytes = ClusterSummary { traffic: Part::new(table.finish(5000)), ..ClusterSummary::default() }.encode();
    assert!(bytes.len() <= Traffic::MAX_SIZE + 64);
    let traffic = ClusterSummary::default().decode_next(&bytes).unwrap().traffic;
    assert_eq!(traffic.each_flow().map(|flow| flow.counts.total()).sum::<u64>(), sum);
    assert!(traffic.each_flow().filter(|flow| flow.key.caller != OTHER).count() > 100);
}

#[test]
fn the_names_in_declines_are_limited_and_their_sum_is_kept() {
    let mut table = FlowTable::default();
    let mut random = fastrand::Rng::with_seed(1);
    for index in 0..20_000 {
        let endpoint = format!("{:x}", random.u128(..));
        let declines = Declines { zone: endpoint.clone(), endpoint, hanging: 1, ..Declines::default() };
        let service = format!("shop/s{}", index / 100);
        let counts = Counts { declines: vec![declines], ..Counts::default() };
        table.record(
            FlowCounts::new(FlowKey { caller: "shop/liar", service: &service, cluster: "east" }, &counts),
            || true,
        );
    }
    let bytes = ClusterSummary { traffic: Part::new(table.finish(5000)), ..ClusterSummary::default() }.encode();
    assert!(bytes.len() < Traffic::MAX_SIZE / 4, "{}", bytes.len());
    let traffic = ClusterSummary::default().decode_next(&bytes).unwrap().traffic;
    assert_eq!(traffic.each_flow().flat_map(|flow| &flow.counts.declines).map(Declines::total).sum::<u64>(), 20_000);
}

#[test]
fn only_the_parts_that_changed_are_decoded_again() {
    let mut sample = Sample::new(3, 3);
    let first = ClusterSummary::default().decode_next(&sample.summary(0).encode()).unwrap();
    sample.now_ms += 5000;
    let second = first.decode_next(&sample.summary(0).encode()).unwrap();
    assert!(second.catalog.is_same(&first.catalog) && !second.traffic.is_same(&first.traffic));
}

#[test]
fn a_summary_of_the_first_format_is_read() {
    let summary = Sample::new(3, 3).summary(2);
    let stored = include_bytes!("../../formats/summary-1.bin").to_vec();
    let read = ClusterSummary::default().decode_next(&stored).unwrap();
    assert_eq!((&read.status.peers, &*read.catalog), (&summary.status.peers, &*summary.catalog));
    assert_eq!((&*read.config, &*read.trust), (&*summary.config, &*summary.trust));
    assert_eq!(read.traffic.each_flow().map(|flow| flow.counts.total()).sum::<u64>(), 450);
}

fn mutate<T: Content>(part: &mut Part<T>, random: &mut fastrand::Rng) -> bool {
    let mut bytes = part.to_bytes();
    let index = random.usize(..bytes.len());
    bytes[index] = random.u8(..);
    T::from_bytes(&bytes).map(|content| part.set(content)).is_ok()
}

#[test]
fn a_changed_byte_is_rejected_or_leaves_all_answers_working() {
    let (mut sample, mut random) = (Sample::new(3, 3), fastrand::Rng::with_seed(2));
    let (valid, mut accepted) = (sample.summary(1), 0);
    for round in 0..300 {
        let (mut summary, now_ms) = (valid.clone(), sample.now_ms + round * 5000);
        accepted += u32::from(mutate(&mut summary.catalog, &mut random) & mutate(&mut summary.traffic, &mut random));
        let bytes = summary.encode();
        assert!(sample.dashboard.receive(&sample.names[1], &bytes[..random.usize(..bytes.len())], now_ms).is_err());
        sample.dashboard.receive(&sample.names[1], &bytes, now_ms).unwrap();
        sample.dashboard.update(sample.membership.clone(), now_ms);
        let simulation =
            sample.dashboard.simulation_page(Scenario { drained: Some("us-east-1".into()), ..Scenario::default() });
        assert_eq!(
            (sample.dashboard.overview(None).clusters.len(), simulation.unwrap().simulation.clusters.len()),
            (3, 3)
        );
    }
    assert!((1..300).contains(&accepted), "{accepted}");
}

#[test]
fn the_summary_of_the_largest_mesh_is_valid_and_names_every_cluster() {
    let sample = Sample::new(250, 20);
    let mut random = fastrand::Rng::with_seed(3);
    let mut status = sample.status(0);
    let measured = |(_, mut peer): (_, Peer)| {
        peer.since_ms += random.u64(..1 << 30);
        peer.link.since_ms = Some(random.u64(..1 << 40));
        peer.link.transport_since_ms = Some(random.u64(..1 << 40));
        peer.link.rtt_ms = Some(random.f64());
        peer.link.bytes_per_second = Some(random.f64());
        (format!("production-{:x}", random.u128(..)).parse().unwrap(), peer)
    };
    status.peers = status.peers.into_iter().map(measured).collect();
    let bytes = ClusterSummary { status: Part::new(status), ..sample.summary(0) }.encode();
    let read = ClusterSummary::default().decode_next(&bytes).unwrap();
    assert_eq!((read.status.peers.len(), read.trust.trusted.len()), (249, 250));
    let entry = &read.catalog.entries[19];
    assert_eq!((entry.places.len(), entry.reserves.len()), (8, 242));
}

#[test]
fn a_large_mesh_gets_trouble_at_once_figures_seldom_and_unused_services_never() {
    let sample = Sample::new(30, 2);
    let mut shared = PublishedSummary::default();
    let mut publish = |seconds: u32, loss_ratio: f64| {
        let mut status = ClusterStatus { uptime_ms: u64::from(seconds) * 1000, ..sample.status(0) };
        for peer in status.peers.values_mut() {
            peer.link.rtt_ms = Some(seconds.into());
            peer.link.loss_ratio = Some(loss_ratio);
        }
        let mut catalog = sample.catalog(0);
        catalog.entries.resize(300, Entry { is_unused: true, reason: seconds.to_string(), ..Entry::default() });
        shared
            .update(&ClusterSummary {
                status: Part::new(status),
                catalog: Part::new(catalog),
                ..ClusterSummary::default()
            })
            .encode()
    };
    let first = publish(100, 0.0);
    assert_eq!(publish(125, 0.001), first);
    let renewed = publish(130, 0.0);
    assert_ne!(renewed, first);
    assert_ne!(publish(131, 0.05), renewed);
}

#[test]
fn a_simulation_reaches_the_reserves_of_a_route() {
    let mut sample = Sample::new(12, 3);
    for index in 0..12 {
        let bytes = sample.summary(index).encode();
        sample.dashboard.receive(&sample.names[index], &bytes, sample.now_ms).unwrap();
    }
    sample.dashboard.update(sample.membership.clone(), sample.now_ms);
    let names = Vec::from_iter(sample.names.iter().map(ToString::to_string));
    let service = Some(sample.services[2].clone());
    let drained = Scenario { drained: Some(names[..10].join(",")), service: service.clone(), ..Scenario::default() };
    let pinned = Scenario { pinned: Some(names[10].clone()), service, ..Scenario::default() };
    for scenario in [drained, pinned] {
        let rows = sample.dashboard.simulation_page(scenario).unwrap().simulation.rows;
        let row = rows.iter().find(|row| row.from == names[0] && row.service == sample.services[2]).unwrap();
        assert_eq!(row.then.get(&names[10]), Some(&1.0));
    }
}
