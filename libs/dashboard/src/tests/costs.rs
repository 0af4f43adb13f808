//! Bytes on their way from the ledger of each cluster to the answer for the mesh.

use super::sample::Sample;
use crate::{
    api::{CostQuery, Grouping, Price, Prices},
    summary::{
        ClusterStatus, ClusterSummary, Content, Ledger, Part, TransferKey, Transfers, Volume,
        internal::PublishedSummary,
    },
};

const GB: u64 = 1_000_000_000;
const HOUR_MS: u64 = 3_600_000;

fn key(caller: &str, cluster: &str) -> TransferKey {
    TransferKey { caller: caller.into(), service: "shop/cart".into(), cluster: cluster.into() }
}

fn sent(sent: u64) -> Volume {
    Volume { sent, ..Volume::default() }
}

#[test]
fn the_bytes_of_all_clusters_are_grouped_and_each_crossing_has_its_price() {
    let mut sample = Sample::new(3, 3);
    for (index, window_ms) in [(0, HOUR_MS), (1, HOUR_MS / 2)] {
        let mut ledger = Ledger::default();
        let crossing = Volume { cross_region: 4 * GB, at_caller: GB, at_server: GB, cross_zone: GB, ..sent(4 * GB) };
        ledger.add(key("shop/web", "eu-west-1"), &crossing);
        ledger.add(key("batch/report", "eu-west-1"), &Volume { unknown_zone: 9 * GB, ..sent(9 * GB) });
        let summary = ClusterSummary { transfers: Part::new(ledger.advance(window_ms)), ..sample.summary(index) };
        sample.dashboard.receive(&sample.names[index], &summary.encode(), sample.now_ms).unwrap();
    }
    sample.dashboard.update(sample.membership.clone(), sample.now_ms);
    let ask = |query: CostQuery| sample.dashboard.costs(&query, &Prices::default());
    let plain = ask(CostQuery::default()).unwrap();
    assert_eq!((plain.rows.len(), plain.total.cost, plain.total.cross_zone_ratio), (4, None, Some(0.25)));
    assert_eq!(plain.missing, ["eu-west-1"]);
    assert_eq!(ask(CostQuery { by: Grouping::Service, ..CostQuery::default() }).unwrap().rows.len(), 1);
    let batch = ask(CostQuery { namespace: Some("batch".into()), ..CostQuery::default() }).unwrap();
    assert_eq!((batch.total.sent_bytes, batch.total.cross_zone_ratio), (18 * GB, None));
    assert!(ask(CostQuery { service: Some("shop/typo".into()), ..CostQuery::default() }).is_err());

    let query = CostQuery { by: Grouping::Caller, zone_price: Some(Price(1.0)), ..CostQuery::default() };
    let priced = sample.dashboard.costs(&query, &Prices { between_regions: Price(2.0), ..Prices::default() }).unwrap();
    let dearest = &priced.rows[0];
    assert_eq!((dearest.caller.as_deref(), dearest.from.as_deref()), (Some("shop/web"), None));
    assert_eq!((dearest.usage.cost, dearest.usage.monthly_cost), (Some(20.0), Some(30.0 * 720.0)));
    assert!([-1.0, f64::NAN, f64::INFINITY].into_iter().all(|price| Price::try_from(price).is_err()));
}

#[test]
fn any_number_of_callers_fits_and_a_large_one_keeps_its_name_for_an_hour() {
    let mut ledger = Ledger::default();
    let mut random = fastrand::Rng::with_seed(1);
    for index in 0..10_000 {
        let caller = format!("{:x}/{:x}", random.u128(..), random.u128(..));
        ledger.add(key(&caller, &format!("cluster-{}", index % 250)), &sent(1));
    }
    ledger.add(key("no\nname", "west"), &sent(1000));
    ledger.add(key("shop/backup", "west"), &sent(GB));
    let bytes = ClusterSummary { transfers: Part::new(ledger.advance(HOUR_MS)), ..ClusterSummary::default() }.encode();
    assert!(bytes.len() <= Transfers::MAX_SIZE + 64);
    let read = ClusterSummary::default().decode_next(&bytes).unwrap().transfers;
    assert_eq!(read.rows.iter().map(|row| row.volume.sent).sum::<u64>(), GB + 11_000);
    assert!(read.rows.iter().any(|row| row.key.caller == "shop/backup"));
    assert_eq!(ledger.advance(HOUR_MS + 300_000), Transfers { window_ms: HOUR_MS, ..Transfers::default() });
}

#[test]
fn a_quiet_cluster_among_100_sends_no_byte_for_transfers_and_a_busy_one_seldom() {
    let status = Sample::new(100, 1).status(0);
    let mut ledger = Ledger::default();
    let mut shared = PublishedSummary::default();
    let mut publish = |seconds: u64, bytes: u64| {
        ledger.add_overhead(&sent(1000));
        if bytes > 0 {
            ledger.add(key("shop/web", "west"), &sent(bytes));
        }
        let status = Part::new(ClusterStatus { uptime_ms: seconds * 1000, ..status.clone() });
        let local = ClusterSummary {
            status,
            transfers: Part::new(ledger.advance(seconds * 1000)),
            ..ClusterSummary::default()
        };
        ClusterSummary { transfers: shared.update(&local).transfers.clone(), ..ClusterSummary::default() }.encode()
    };
    // These are five empty parts, as earlier releases encode them.
    let nothing = [10_u8, 0].repeat(5);
    assert_eq!(publish(5, 0), nothing);
    assert_eq!(publish(4000, 0), nothing);
    let first = publish(4005, 1);
    assert_ne!(first, nothing);
    assert_eq!(publish(4100, 1), first);
    let renewed = publish(4105, 0);
    assert_ne!(renewed, first);
    assert_eq!(publish(6000, 0), renewed);
    assert_eq!(publish(9000, 0), nothing);
}
