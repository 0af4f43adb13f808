//! A limit that is divided among clusters, and among the proxies of one cluster.

use isthmus_mesh::failover::tiers::{Tier, TierCluster, TierList};

use super::*;

fn name(text: &str) -> ClusterName {
    text.parse().unwrap()
}

fn service() -> ServiceName {
    ServiceName::new("shop", "cart").unwrap()
}

fn limited_cluster(limit: f64) -> ClusterDecision {
    let cluster = TierCluster { name: name("eu"), weight: 1, healthy: 2, total: 2, capacity: None, limit: Some(limit) };
    let (reason, changes_when) = Default::default();
    ClusterDecision { cluster, share: 1.0, reason, changes_when, since: Duration::ZERO }
}

/// Returns the failover of an importer of the limited cluster eu, or that of eu itself.
fn failover_by_service(limit: f64, is_local: bool) -> FailoverByService {
    let tiers = vec![Tier { name: String::new(), clusters: vec![limited_cluster(limit).cluster] }];
    let tier_list = if is_local { TierList::default() } else { TierList { tiers, ..TierList::default() } };
    [(
        service(),
        ServiceFailover {
            tier_list: tier_list.into(),
            local_limit: is_local.then_some(limit),
            ..ServiceFailover::default()
        },
    )]
    .into()
}

fn clusters(names: &[&str]) -> BTreeSet<ClusterName> {
    names.iter().map(|cluster| name(cluster)).collect()
}

/// Reports a steady demand for ten seconds.
fn report_demand(limits: &mut Limits, proxy: &str, rate: u64) -> Duration {
    let mut now = Duration::ZERO;
    for _ in 0..20 {
        now += REPORT_INTERVAL;
        let (service, cluster) = (service().to_string(), "eu".into());
        let report = ServiceLoadReport { service, cluster, demand: rate / 2, ..ServiceLoadReport::default() };
        limits.record_demand(proxy, &report, now);
    }
    now
}

#[test]
fn a_limited_cluster_divides_its_limit_by_demand_and_an_unreachable_importer_keeps_its_last_quota() {
    let new = |cluster| Limits::from_saved(name(cluster), BTreeMap::new());
    let (mut east, mut west, mut eu) = (new("east"), new("west"), new("eu"));
    assert_eq!(
        east.local_quota(&service(), &limited_cluster(90.0), 3),
        Some(30.0),
        "an equal part before quotas are published"
    );
    let now = report_demand(&mut east, "a", 20);
    report_demand(&mut west, "b", 400);
    for round in 0..2 {
        eu.on_heartbeat(
            &name("east"),
            east.heartbeat(now, &failover_by_service(90.0, false), &clusters(&["west", "eu"])),
        );
        eu.on_heartbeat(
            &name("west"),
            west.heartbeat(now, &failover_by_service(90.0, false), &clusters(&["east", "eu"])),
        );
        let heartbeat = eu.heartbeat(now, &failover_by_service(90.0, true), &clusters(&["east", "west"]));
        east.on_heartbeat(&name("eu"), heartbeat.clone());
        west.on_heartbeat(&name("eu"), heartbeat);
        let quota = |limits: &Limits| limits.local_quota(&service(), &limited_cluster(90.0), 2).unwrap();
        assert!((quota(&east) - 20.0).abs() < 0.5 && (quota(&west) - 70.0).abs() < 0.5, "round {round}");
    }
    // The heartbeats of west are missing: its last demand still counts, and it keeps its quota.
    let heartbeat =
        eu.heartbeat(now + 60 * REPORT_INTERVAL, &failover_by_service(90.0, true), &clusters(&["east", "west"]));
    assert!((heartbeat.quotas[&service()][&name("west")] - 70.0).abs() < 0.5);
    let restored = Limits::from_saved(name("west"), west.to_saved());
    assert!(
        (restored.local_quota(&service(), &limited_cluster(90.0), 2).unwrap() - 70.0).abs() < 0.5,
        "after a restart too"
    );
}

#[test]
fn a_limit_set_by_importers_alone_is_divided_among_them_by_demand() {
    let new = |cluster| Limits::from_saved(name(cluster), BTreeMap::new());
    let (mut east, mut west, mut eu) = (new("east"), new("west"), new("eu"));
    let now = report_demand(&mut east, "a", 20);
    report_demand(&mut west, "b", 400);
    let unlimited = || [(service(), ServiceFailover::default())].into();
    // A limit applies only to west, which gets all of it.
    let mut west_heartbeat = west.heartbeat(now, &failover_by_service(90.0, false), &clusters(&["eu"]));
    eu.on_heartbeat(&name("west"), west_heartbeat.clone());
    eu.on_heartbeat(&name("east"), Heartbeat::default());
    west.on_heartbeat(&name("eu"), eu.heartbeat(now, &unlimited(), &clusters(&["east", "west"])));
    assert_eq!(west.local_quota(&service(), &limited_cluster(90.0), 2), Some(90.0));
    // Another limit applies to east: each importer gets its part of its own limit.
    eu.on_heartbeat(&name("east"), east.heartbeat(now, &failover_by_service(50.0, false), &clusters(&["eu"])));
    let quotas = eu.heartbeat(now, &unlimited(), &clusters(&["east", "west"]));
    for limits in [&mut east, &mut west] {
        limits.on_heartbeat(&name("eu"), quotas.clone());
    }
    assert!((west.local_quota(&service(), &limited_cluster(90.0), 2).unwrap() - 70.0).abs() < 0.5);
    assert!((east.local_quota(&service(), &limited_cluster(50.0), 2).unwrap() - 20.0).abs() < 0.5);
    assert_eq!(west.local_quota(&service(), &limited_cluster(30.0), 2), Some(30.0), "never more than its own limit");
    // Older releases publish no limits. Without one, west gets no quota here.
    west_heartbeat.limits.clear();
    eu.on_heartbeat(&name("west"), west_heartbeat);
    assert!(
        !eu.heartbeat(now, &unlimited(), &clusters(&["east", "west"])).quotas[&service()].contains_key(&name("west"))
    );
}

#[test]
fn small_quotas_are_not_rounded_to_zero_and_all_sum_to_the_limit() {
    let mut east = Limits::from_saved(name("east"), BTreeMap::new());
    let health = crate::health::HealthTracker::from_saved(name("east"), BTreeMap::new());
    let proxies: BTreeSet<String> = (0..30).map(|index| format!("proxy-{index}")).collect();
    let at = super::super::Timestamps { now: Duration::ZERO, unix_ms: 0 };
    let inputs =
        DecisionInputs { at, failover_by_service: &FailoverByService::default(), health: &health, proxies: &proxies };
    for limit in [0.3, 1.0, 1.7, 1000.0] {
        let heartbeat =
            Heartbeat { quotas: [(service(), [(name("east"), limit)].into())].into(), ..Heartbeat::default() };
        east.on_heartbeat(&name("eu"), heartbeat);
        let quotas = east.divide_among_proxies(&service(), &limited_cluster(limit), &inputs).unwrap();
        assert!((quotas.per_proxy.values().sum::<f64>() - limit).abs() < limit * 1e-6, "{quotas:?}");
        assert!(quotas.default > 0.0 && quotas.per_proxy.values().all(|part| *part > 0.0), "{quotas:?}");
    }
}

#[test]
fn an_importer_divides_its_quota_among_its_proxies_by_demand() {
    let mut east = Limits::from_saved(name("east"), BTreeMap::new());
    report_demand(&mut east, "busy", 500);
    let now = report_demand(&mut east, "calm", 10);
    let health = crate::health::HealthTracker::from_saved(name("east"), BTreeMap::new());
    let proxies = ["busy", "calm", "idle"].map(ToOwned::to_owned).into();
    let at = super::super::Timestamps { now, unix_ms: 0 };
    let inputs =
        DecisionInputs { at, failover_by_service: &FailoverByService::default(), health: &health, proxies: &proxies };
    let quotas = east.divide_among_proxies(&service(), &limited_cluster(100.0), &inputs).unwrap();
    let quota = |proxy: &str| quotas.per_proxy[proxy];
    assert!(
        (quota("calm") - 10.0).abs() < 0.5 && (quota("busy") - 90.0).abs() < 0.5 && quota("idle") < 0.1,
        "{quotas:?}"
    );
    assert!((quotas.per_proxy.values().sum::<f64>() - 100.0).abs() < 0.5 && quotas.default <= 25.0);
}
