use super::*;
use crate::{api::Scenario, tests::sample::Sample};

#[test]
fn any_load_fits_and_keeps_its_sum() {
    let (mut table, mut random) = (FlowTable::default(), fastrand::Rng::with_seed(1));
    let mut sum = 0;
    for _ in 0..6000 {
        let [caller, service] = [(); 2].map(|()| format!("{:x}/{:x}", random.u128(..), random.u128(..)));
        let counts = Counts { latency: (0..25).map(|_| random.u64(..1 << 30)).collect(), ..Counts::default() };
        sum += counts.total();
        table.add(FlowKey { caller: &caller, service: &service, cluster: "east" }, &counts, || true);
    }
    let bytes = Summary { traffic: Part::new(table.finish(5000)), ..Summary::default() }.encode();
    assert!(bytes.len() <= Traffic::MAX_SIZE + 64);
    let traffic = Summary::default().decode_next(&bytes).unwrap().traffic;
    assert_eq!(traffic.flows().map(|(_, counts)| counts.total()).sum::<u64>(), sum);
    assert!(traffic.flows().filter(|(key, _)| key.caller != OTHER).count() > 100);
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
        table.add(FlowKey { caller: "shop/liar", service: &service, cluster: "east" }, &counts, || true);
    }
    let bytes = Summary { traffic: Part::new(table.finish(5000)), ..Summary::default() }.encode();
    assert!(bytes.len() < Traffic::MAX_SIZE / 4, "{}", bytes.len());
    let traffic = Summary::default().decode_next(&bytes).unwrap().traffic;
    assert_eq!(traffic.flows().flat_map(|(_, counts)| &counts.declines).map(Declines::total).sum::<u64>(), 20_000);
}

#[test]
fn only_the_parts_that_changed_are_decoded_again() {
    let mut sample = Sample::new(3, 3);
    let first = Summary::default().decode_next(&sample.summary(0).encode()).unwrap();
    sample.now_ms += 5000;
    let second = first.decode_next(&sample.summary(0).encode()).unwrap();
    assert!(second.catalog.is_same(&first.catalog) && !second.traffic.is_same(&first.traffic));
}

#[test]
fn a_summary_of_the_first_format_is_read() {
    let summary = Sample::new(3, 3).summary(2);
    let stored = crate::tests::golden("formats/summary-1.bin", &summary.encode());
    let read = Summary::default().decode_next(&stored).unwrap();
    assert_eq!((&read.status.peers, &*read.catalog), (&summary.status.peers, &*summary.catalog));
    assert_eq!((&*read.config, &*read.trust), (&*summary.config, &*summary.trust));
    assert_eq!(read.traffic.flows().map(|(_, counts)| counts.total()).sum::<u64>(), 450);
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
            sample.dashboard.simulate(Scenario { drained: Some("us-east-1".into()), ..Scenario::default() });
        assert_eq!((sample.dashboard.mesh(None).clusters.len(), simulation.unwrap().clusters.len()), (3, 3));
    }
    assert!((1..300).contains(&accepted), "{accepted}");
}
