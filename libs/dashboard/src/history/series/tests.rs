use super::*;
use crate::summary::{Counts, FlowCounts, FlowKey, FlowTable};

/// The first step of a segment of both resolutions.
const STEP: u64 = 360_000_000;

fn rates(services: impl IntoIterator<Item = (String, u64)>) -> Rates {
    let mut rates = Rates::default();
    for (service, requests) in services {
        let (mut table, counts) = (FlowTable::default(), Counts { latency: vec![0, requests], ..Counts::default() });
        table.record(FlowCounts::new(FlowKey { caller: "a/b", service: &service, cluster: "east" }, &counts), || true);
        rates.add_traffic("east", &table.finish(1000), |_| true);
    }
    rates
}

fn record(recorder: &mut Recorder, step: u64, requests: u64) -> (Record, Option<Record>) {
    recorder.record(STEP + step, &rates([("shop/cart".into(), requests)]), &["east", "west"])
}

fn read(service: &str, range: Range, step: u64, segment: &[u8]) -> ServiceSeries {
    let mut series = Series::new(Some(service), range, (STEP + step) * 5000 + 1000);
    series.read(segment);
    series.by_cluster(["east".into(), "west".into()].iter())
}

#[test]
fn a_record_of_the_first_format_tells_no_requests_from_no_report() {
    let stored = crate::tests::golden("formats/series-1.bin", &record(&mut Recorder::default(), 1, 8).0.bytes);
    let cart = read("shop/cart", Range::Hour, 1, &stored);
    assert_eq!(
        (&cart.rps["east"][718..], cart.rps["west"][719], cart.p50_ms[719]),
        (&[None, Some(8.0)][..], None, Some(1.5))
    );
    assert_eq!(cart.start_ms + 719 * cart.step_ms, (STEP + 1) * 5000);
    assert_eq!(read("shop/idle", Range::Hour, 1, &stored).rps["east"][719], Some(0.0));
}

#[test]
fn a_coarse_step_is_the_mean_of_its_fine_steps() {
    let mut recorder = Recorder::default();
    let coarse = (1..=120).filter_map(|step| record(&mut recorder, step, step).1);
    let segment: Vec<_> = coarse.flat_map(|record| record.bytes).collect();
    assert_eq!(read("shop/cart", Range::Week, 120, &segment).rps["east"][2013..], [None, Some(30.5), Some(90.5)]);
}

#[test]
fn damage_at_any_byte_loses_only_its_record() {
    let [first, second, third] = [1, 2, 3].map(|step| record(&mut Recorder::default(), step, step).0.bytes);
    for index in 0..second.len() {
        let mut flipped = second.clone();
        flipped[index] ^= 0x10;
        for damaged in [&flipped, &second[..index]] {
            let series = read("shop/cart", Range::Hour, 3, &[&first, damaged, &third].concat());
            assert_eq!(series.rps["east"][717..], [Some(1.0), None, Some(3.0)], "byte {index}");
        }
    }
}

#[test]
fn a_full_record_keeps_the_busiest_services() {
    let rates = rates((1..=8000).map(|number| (format!("shop/s{number}"), number)));
    let bytes = Recorder::default().record(STEP, &rates, &["east"]).0.bytes;
    assert!(bytes.len() <= MAX_RECORD_SIZE);
    assert_eq!(
        ["shop/s8000", "shop/s1"].map(|name| read(name, Range::Hour, 0, &bytes).rps["east"][719]),
        [Some(8000.0), None]
    );
}
