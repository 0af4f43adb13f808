//! Pure: what a drill has moved and what has failed since, from regular queries of all importing clusters.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use isthmus_api::{FailoverRow, RATE_WINDOW, TierClusterRow};
use isthmus_mesh::{
    failover::{connections::OpenCount, drill},
    name::ClusterName,
};

use super::{
    rates::{RequestRate, importer_rate, rate_limited, service_rate},
    report::{DrillEnd, ErrorIncrease, ImporterReport, OpenConnections, Proof, Report, ServiceMove},
};
use crate::failover::control_planes::UnreachableControl;

/// A smaller fraction of traffic counts as none. It is a rounding error of the weights.
const MIN_TRAFFIC: f64 = 0.0005;

/// Callers with this many requests a second do not stop by chance when a drill begins.
const MIN_STEADY_RATE: f64 = 1.0;

/// The traffic from an importing cluster to a service.
#[derive(Clone, Debug, Default)]
struct ServiceTraffic {
    before: BTreeMap<String, f64>,
    /// True if it used the drilled cluster before the drill.
    used_drilled_cluster: bool,
    /// True if only the drilled cluster has it, and only its own clients can call it. They would be lost with it.
    is_private: bool,
    /// True if other clusters have served its requests since it moved.
    is_served_elsewhere: bool,
    /// The time after which it no longer used the drilled cluster.
    moved_after: Option<Duration>,
    current: BTreeMap<String, f64>,
    /// The connections to the drilled cluster at the last query.
    open: Option<OpenCount>,
    rate_before: RequestRate,
    /// The number of requests since the start: the sum of each rate times the time since the previous query.
    requests: f64,
    failed: f64,
}

impl ServiceTraffic {
    fn proof(&self) -> Proof {
        let has_traffic = self.requests > 0.0 || self.open.is_some_and(|count| count.open > count.to_pods);
        match self.moved_after {
            Some(_) if self.is_served_elsewhere => Proof::Served,
            Some(_) if self.rate_before.requests >= MIN_STEADY_RATE => Proof::Unanswered,
            None if self.is_private => Proof::Private,
            None if has_traffic => Proof::Stayed,
            _ => Proof::NoTraffic,
        }
    }

    /// Returns true if the error rate rose, by the same test as control uses to stop a drill.
    fn has_error_increase(&self) -> bool {
        let total = RequestRate { requests: self.requests, failed: self.failed };
        drill::has_risen(&self.rate_before.counts_over(RATE_WINDOW.as_secs_f64()), &total.counts_over(1.0))
    }
}

/// The traffic of an importing cluster.
#[derive(Clone, Debug, Default)]
struct ImporterTraffic {
    services: BTreeMap<String, ServiceTraffic>,
    rate_before: f64,
    error_ratio_before: f64,
    /// At the last query.
    rate: f64,
    error_ratio: f64,
    /// The number of requests since the start, as in [`ServiceTraffic`].
    requests: f64,
    failed: f64,
    rate_limited: f64,
    slowest_p90_ms: u64,
}

/// The traffic of all importing clusters before and during a drill.
#[derive(Debug)]
pub struct DrillMonitor {
    cluster: String,
    importers: BTreeMap<String, ImporterTraffic>,
    last_poll: Duration,
    unreachable: BTreeMap<String, String>,
}

/// The progress of an importing cluster.
#[derive(Debug)]
pub struct Progress<'a> {
    /// The importing cluster.
    pub importer: &'a str,
    /// The number of services that have moved away from the drilled cluster.
    pub moved: usize,
    /// The number of services that used it before.
    pub total: usize,
    /// Requests per second.
    pub rate: f64,
    /// The fraction of them that fails, from 0 to 1.
    pub error_ratio: f64,
}

impl DrillMonitor {
    /// Creates a monitor from the traffic before the drill.
    pub fn new(cluster: &ClusterName, responses: &[(String, Vec<FailoverRow>)]) -> Self {
        let mut monitor = Self {
            cluster: cluster.to_string(),
            importers: BTreeMap::new(),
            last_poll: Duration::ZERO,
            unreachable: BTreeMap::new(),
        };
        let rows = || responses.iter().flat_map(|(_, rows)| rows);
        let is_shared = |row: &&FailoverRow| {
            let has_drilled = row.clusters.iter().any(|one| one.cluster == cluster.as_str());
            has_drilled && (row.importer != cluster.as_str() || row.clusters.len() + row.excluded.len() > 1)
        };
        let shared: BTreeSet<_> = rows().filter(is_shared).map(|row| row.service.as_str()).collect();
        for row in rows() {
            let importer = monitor.importers.entry(row.importer.clone()).or_default();
            let before = traffic_split(row);
            let used_drilled_cluster = before.contains_key(cluster.as_str());
            let rate_before = service_rate(row);
            let service = ServiceTraffic {
                current: before.clone(),
                before,
                used_drilled_cluster,
                is_private: !shared.contains(row.service.as_str()),
                rate_before,
                ..ServiceTraffic::default()
            };
            importer.services.insert(row.service.clone(), service);
        }
        for (name, importer) in &mut monitor.importers {
            let (rate, error_ratio) = importer_rate(name, responses);
            (importer.rate_before, importer.error_ratio_before) = (rate, error_ratio);
            (importer.rate, importer.error_ratio) = (rate, error_ratio);
        }
        monitor
    }

    /// Adds the responses of a query, at this time since the start of the drill.
    pub fn update(
        &mut self,
        elapsed: Duration,
        responses: &[(String, Vec<FailoverRow>)],
        unreachable: Vec<UnreachableControl>,
    ) {
        let seconds = elapsed.saturating_sub(self.last_poll).as_secs_f64();
        self.last_poll = elapsed;
        self.unreachable.extend(unreachable.into_iter().map(|control| (control.cluster, control.reason)));
        let present: BTreeSet<_> =
            responses.iter().flat_map(|(_, rows)| rows).map(|row| row.importer.as_str()).collect();
        for (name, importer) in self.importers.iter_mut().filter(|(name, _)| present.contains(name.as_str())) {
            (importer.rate, importer.error_ratio) = importer_rate(name, responses);
            importer.requests += importer.rate * seconds;
            importer.failed += importer.rate * importer.error_ratio * seconds;
            importer.rate_limited += rate_limited(name, responses) * seconds;
        }
        for row in responses.iter().flat_map(|(_, rows)| rows) {
            let Some(importer) = self.importers.get_mut(&row.importer) else { continue };
            let used = row.clusters.iter().filter(|cluster| cluster.requests_per_second > 0.0);
            let slowest_p90_ms = used.map(|cluster| cluster.p90_ms).max().unwrap_or(0);
            importer.slowest_p90_ms = importer.slowest_p90_ms.max(slowest_p90_ms);
            let Some(service) = importer.services.get_mut(&row.service) else { continue };
            let rate = service_rate(row);
            service.requests += rate.requests * seconds;
            service.failed += rate.failed * seconds;
            service.current = traffic_split(row);
            let open = row.open_connections.iter().find(|(cluster, _)| cluster.as_str() == self.cluster);
            service.open = open.map(|(_, count)| *count);
            match (service.used_drilled_cluster, service.current.contains_key(&self.cluster)) {
                (true, false) => {
                    service.moved_after.get_or_insert(elapsed);
                    let serves = |one: &TierClusterRow| one.cluster != self.cluster && one.requests_per_second > 0.0;
                    service.is_served_elsewhere |= row.clusters.iter().any(serves);
                }
                // It returned, because no other cluster could serve it.
                (true, true) => service.moved_after = None,
                _ => {}
            }
        }
    }

    /// Returns true if no service uses the drilled cluster any more.
    pub fn has_moved(&self) -> bool {
        self.progress().all(|progress| progress.moved == progress.total)
    }

    /// Returns an importing cluster and a service that no cluster serves for it any more. The error rates do not show
    /// that: such requests are refused without an attempt.
    pub fn service_without_fallback(&self) -> Option<(&str, &str)> {
        let is_unserved = |service: &ServiceTraffic| service.used_drilled_cluster && service.current.is_empty();
        self.importers.iter().find_map(|(importer, traffic)| {
            let (service, _) = traffic.services.iter().find(|(_, service)| is_unserved(service))?;
            Some((importer.as_str(), service.as_str()))
        })
    }

    /// Returns the progress of each importing cluster.
    pub fn progress(&self) -> impl Iterator<Item = Progress<'_>> {
        self.importers.iter().map(|(name, traffic)| {
            let drilled = || traffic.services.values().filter(|service| service.used_drilled_cluster);
            Progress {
                importer: name,
                moved: drilled().filter(|service| service.moved_after.is_some()).count(),
                total: drilled().count(),
                rate: traffic.rate,
                error_ratio: traffic.error_ratio,
            }
        })
    }

    /// Returns the report at the end of the drill.
    pub fn into_report(self, origin_cluster: &str, elapsed: Duration, end: DrillEnd) -> Report {
        let error_increases = self.error_increases();
        let open_connections = self.open_connections();
        let importers = self.importers.into_iter().map(|(importer, traffic)| traffic.into_report(importer)).collect();
        Report {
            cluster: self.cluster,
            origin_cluster: origin_cluster.to_owned(),
            seconds: (elapsed.as_secs_f64() * 10.0).round() / 10.0,
            end,
            importers,
            error_increases,
            unreachable: self.unreachable,
            open_connections,
            problems: vec![],
        }
    }

    /// Returns the connections to the drilled cluster that were open at the last query.
    pub fn open_connections(&self) -> Vec<OpenConnections> {
        let mut all = vec![];
        for (importer, traffic) in &self.importers {
            for (name, service) in &traffic.services {
                let Some(count) = service.open else { continue };
                let service_moved = !service.current.contains_key(&self.cluster);
                all.push(OpenConnections { importer: importer.clone(), service: name.clone(), count, service_moved });
            }
        }
        all
    }

    fn error_increases(&self) -> Vec<ErrorIncrease> {
        let of_importer = |(importer, traffic): (&String, &ImporterTraffic)| {
            let increased = traffic.services.iter().filter(|(_, service)| service.has_error_increase());
            let increase = |(name, service): (&String, &ServiceTraffic)| ErrorIncrease {
                importer: importer.clone(),
                service: name.clone(),
                error_rate_before: service.rate_before.error_ratio(),
                error_rate: RequestRate { requests: service.requests, failed: service.failed }.error_ratio(),
            };
            increased.map(increase).collect::<Vec<_>>()
        };
        self.importers.iter().flat_map(of_importer).collect()
    }
}

impl ImporterTraffic {
    fn into_report(self, importer: String) -> ImporterReport {
        let drilled = || self.services.iter().filter(|(_, service)| service.used_drilled_cluster);
        let moved = drilled().filter(|(_, service)| service.moved_after.is_some());
        let moves = drilled().map(|(name, service)| ServiceMove {
            service: name.clone(),
            before: service.before.clone(),
            during: service.current.clone(),
            moved_after_seconds: service.moved_after.map(|after| after.as_secs_f64()),
            proof: service.proof(),
        });
        ImporterReport {
            importer,
            moved_services: moved.clone().count(),
            total_services: drilled().count(),
            move_took_seconds: moved
                .filter_map(|(_, service)| service.moved_after)
                .max()
                .map(|took| took.as_secs_f64()),
            requests: self.requests.round(),
            failed: self.failed.round(),
            rate_limited: self.rate_limited.round(),
            error_rate_before: self.error_ratio_before,
            error_rate: if self.requests > 0.0 { self.failed / self.requests } else { 0.0 },
            requests_per_second_before: self.rate_before,
            slowest_p90_ms: self.slowest_p90_ms,
            services: moves.collect(),
        }
    }
}

/// Returns the traffic split of a service, without clusters that get none.
fn traffic_split(row: &FailoverRow) -> BTreeMap<String, f64> {
    let is_used = |cluster: &&TierClusterRow| cluster.traffic > MIN_TRAFFIC;
    row.clusters.iter().filter(is_used).map(|cluster| (cluster.cluster.clone(), cluster.traffic)).collect()
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::failover::status::tests::{sample_cluster, sample_row};

    /// Two services of us: shop/cart, of whose requests eu gets this fraction, and shop/only, which only eu offers.
    pub fn responses(eu: f64, error_rate: f64) -> Vec<(String, Vec<FailoverRow>)> {
        let mut clusters = vec![sample_cluster("eu", eu), sample_cluster("us", 1.0 - eu)];
        for cluster in &mut clusters {
            (cluster.error_rate, cluster.rate_limited_per_second) = (error_rate, error_rate * 50.0);
        }
        let only = sample_row("shop/only", "us", vec![sample_cluster("eu", 1.0)]);
        vec![("us".into(), vec![sample_row("shop/cart", "us", clusters), only])]
    }

    /// A drill of eu, in which shop/cart moves within 400 ms and shop/only cannot.
    pub fn sample_monitor() -> DrillMonitor {
        let mut monitor = DrillMonitor::new(&"eu".parse().unwrap(), &responses(1.0, 0.0));
        monitor.update(Duration::from_millis(200), &responses(0.5, 0.0), vec![]);
        monitor.update(Duration::from_millis(400), &responses(0.0, 0.1), vec![]);
        let unreachable = vec![UnreachableControl { cluster: "ap".into(), reason: "refused".into() }];
        monitor.update(Duration::from_millis(1400), &responses(0.0, 0.1), unreachable);
        monitor
    }

    #[test]
    fn moves_are_timed_and_failures_counted() {
        let monitor = sample_monitor();
        assert!(!monitor.has_moved(), "shop/only cannot move");
        let progress: Vec<_> =
            monitor.progress().map(|progress| (progress.importer, progress.moved, progress.total)).collect();
        assert_eq!(progress, [("us", 1, 2)]);
        let report = monitor.into_report("us", Duration::from_millis(1400), DrillEnd::Completed);
        let us = &report.importers[0];
        assert_eq!((us.moved_services, us.total_services, us.move_took_seconds), (1, 2, Some(0.4)));
        assert_eq!(
            (us.requests, us.failed),
            (28.0, 1.0),
            "20 requests per second for 1.4 s; a tenth of 10 per second fails for 1.2 s"
        );
        assert_eq!(us.rate_limited, 12.0, "5 per second at each of two clusters for 1.2 s");
        assert_eq!((us.error_rate_before, us.slowest_p90_ms), (0.0, 4));
        assert_eq!(us.services[0].during, [("us".to_owned(), 1.0)].into());
        assert_eq!(us.services[1].moved_after_seconds, None);
        assert_eq!(report.unreachable["ap"], "refused");
    }

    #[test]
    fn service_without_fallback_is_found() {
        let mut monitor = sample_monitor();
        assert_eq!(monitor.service_without_fallback(), None);
        let unserved = sample_row("shop/only", "us", vec![sample_cluster("eu", 0.0)]);
        monitor.update(Duration::from_secs(2), &[("us".into(), vec![unserved])], vec![]);
        assert_eq!(monitor.service_without_fallback(), Some(("us", "shop/only")));
    }

    #[test]
    fn error_increase_includes_refused_requests() {
        let mut failing = sample_monitor();
        assert!(failing.error_increases().is_empty(), "one failure of 28 requests may be chance");
        failing.update(Duration::from_secs(20), &responses(0.0, 0.5), vec![]);
        let report = failing.into_report("us", Duration::from_secs(20), DrillEnd::Completed);
        assert_eq!(report.describe_error_increases().unwrap(), "shop/cart from us: 47.1 %, 0.0 % before");
        let mut refused = sample_monitor();
        let row = FailoverRow { refused_per_second: 10.0, ..sample_row("shop/only", "us", vec![]) };
        refused.update(Duration::from_secs(3), &[("us".into(), vec![row])], vec![]);
        let report = refused.into_report("us", Duration::from_secs(3), DrillEnd::Completed);
        assert_eq!((report.error_increases.len(), report.error_increases[0].service.as_str()), (1, "shop/only"));
        assert!(report.importers[0].failed >= 16.0, "refused requests are counted");
    }

    /// Returns why a drill of eu fails, in which one service of an importer goes from one row to another.
    fn failure(importer: &str, before: &[(&str, f64)], during: &[(&str, f64)], has_requests: bool) -> Option<String> {
        let responses = |split: &[(&str, f64)]| {
            let mut clusters: Vec<_> = split.iter().map(|(name, part)| sample_cluster(name, *part)).collect();
            clusters.iter_mut().filter(|_| !has_requests).for_each(|cluster| cluster.requests_per_second = 0.0);
            let row = FailoverRow { excluded: BTreeMap::new(), ..sample_row("shop/db", importer, clusters) };
            vec![(importer.to_owned(), vec![row])]
        };
        let mut monitor = DrillMonitor::new(&"eu".parse().unwrap(), &responses(before));
        monitor.update(Duration::from_secs(1), &responses(during), vec![]);
        monitor.into_report("us", Duration::from_secs(1), DrillEnd::Completed).failure()
    }

    #[test]
    fn a_drill_passes_only_if_other_clusters_have_served_requests_and_none_had_to_stay() {
        let at_home = [("eu", 1.0), ("us", 0.0)];
        let abroad = [("eu", 0.0), ("us", 1.0)];
        let only = [("eu", 1.0)];
        assert_eq!(failure("us", &at_home, &abroad, true), None);
        for (importer, before, during, has_requests, expected) in [
            ("us", &at_home[..], &abroad[..], false, "has proved nothing"),
            ("us", &abroad, &abroad, true, "has proved nothing"),
            ("eu", &only, &only, true, "has proved nothing"),
            ("us", &only, &only, true, "could not leave eu: shop/db"),
            ("eu", &at_home, &at_home, true, "could not leave eu: shop/db"),
        ] {
            let failure = failure(importer, before, during, has_requests).unwrap();
            assert!(failure.contains(expected), "{failure}");
        }
    }

    #[test]
    fn requests_that_moved_and_got_no_answer_fail_a_drill() {
        let mut monitor = DrillMonitor::new(&"eu".parse().unwrap(), &responses(1.0, 0.0));
        let mut waiting = responses(0.0, 0.0);
        waiting[0].1.truncate(1);
        waiting[0].1[0].clusters.iter_mut().for_each(|cluster| cluster.requests_per_second = 0.0);
        monitor.update(Duration::from_secs(1), &waiting, vec![]);
        let failure = monitor.into_report("us", Duration::from_secs(1), DrillEnd::Completed).failure().unwrap();
        assert!(failure.starts_with("no other cluster has answered the requests for shop/cart"), "{failure}");
    }

    #[test]
    fn service_that_returns_has_not_moved() {
        let mut monitor = sample_monitor();
        monitor.update(Duration::from_secs(2), &responses(1.0, 0.0), vec![]);
        assert_eq!(monitor.progress().map(|progress| progress.moved).sum::<usize>(), 0);
    }
}
