//! Counts the bytes of streams by caller, service and cluster, and by the hops on which they cross zones.
//!
//! Only the caller's gateway counts a stream, in both directions, so the reports of all clusters add up.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use isthmus_mesh::name::{ClusterName, ServiceName, SpiffeId};
use isthmus_wire::{feed::TransferReport, tunnel::Header};
use parking_lot::Mutex;

use crate::{metrics::Metrics, tunnel::Tunnel};

/// The most counters with names at one time.
const MAX_NAMED: usize = 4_000;
/// The most triples of caller, service and cluster that get series of their own in the metrics.
const MAX_SERIES: usize = 1_000;
/// A series without bytes is removed after this time, which makes room for new names.
const SERIES_IDLE_TIME: Duration = Duration::from_secs(3600);
/// The same for a service that no longer exists. It leaves time for a last scrape.
const DELETED_IDLE_TIME: Duration = Duration::from_secs(60);
/// Stands for the callers and services beyond these limits.
const OTHER: &str = "other";

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Names {
    caller: String,
    service: String,
    cluster: ClusterName,
}

impl Names {
    fn labels<'a>(&'a self, way: &'a str) -> [&'a str; 4] {
        [&self.caller, &self.service, self.cluster.as_str(), way]
    }

    fn service_name(&self) -> Option<ServiceName> {
        let (namespace, name) = self.service.split_once('/')?;
        ServiceName::new(namespace, name).ok()
    }

    fn without_ends(&self) -> Self {
        Self { caller: OTHER.into(), service: OTHER.into(), cluster: self.cluster.clone() }
    }
}

/// Whether each hop crosses zones; `None` if a zone is not known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Crossings {
    at_caller: Option<bool>,
    on_link: Option<bool>,
    at_server: Option<bool>,
}

fn crosses(from: &str, to: &str) -> Option<bool> {
    (!from.is_empty() && !to.is_empty()).then_some(from != to)
}

#[derive(Debug, Default)]
struct Counters {
    sent: AtomicU64,
    received: AtomicU64,
}

/// Counts the bytes of one stream. The default counts nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Meter(Option<Arc<Counters>>);

impl Meter {
    /// Counts bytes to the remote cluster.
    pub(crate) fn add_sent(&self, bytes: usize) {
        if let Some(counters) = &self.0 {
            counters.sent.fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }

    /// Counts bytes from the remote cluster.
    pub(crate) fn add_received(&self, bytes: usize) {
        if let Some(counters) = &self.0 {
            counters.received.fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }
}

/// The bytes that control has not been told yet.
#[derive(Debug, Default)]
pub struct Transfers {
    counters: Mutex<HashMap<(Names, Crossings), Arc<Counters>>>,
    /// The names that the metrics have, and when each last had bytes.
    series: Mutex<HashMap<Names, Instant>>,
}

impl Transfers {
    /// Returns the meter of an accepted stream, whose header has the verified source.
    pub(crate) fn meter(&self, header: &Header, own_zone: &str, tunnel: &Tunnel, endpoint_zone: &str) -> Meter {
        let caller = match header.source_identity.parse::<SpiffeId>() {
            Ok(source) => format!("{}/{}", source.namespace(), source.service_account()),
            Err(_) => OTHER.to_owned(),
        };
        let service = format!("{}/{}", header.namespace, header.service);
        let crossings = Crossings {
            at_caller: crosses(&header.source_zone, own_zone),
            on_link: crosses(own_zone, &tunnel.peer.zone),
            at_server: crosses(&tunnel.peer.zone, endpoint_zone),
        };
        self.meter_of(Names { caller, service, cluster: tunnel.info.cluster.clone() }, crossings)
    }

    fn meter_of(&self, names: Names, crossings: Crossings) -> Meter {
        let mut all = self.counters.lock();
        let mut key = (names, crossings);
        if all.len() >= MAX_NAMED && !all.contains_key(&key) {
            key.0 = key.0.without_ends();
        }
        Meter(Some(Arc::clone(all.entry(key).or_default())))
    }

    /// Returns the bytes since the last call, and adds them to the metrics.
    pub(crate) fn take(&self, metrics: &Metrics) -> Vec<TransferReport> {
        let mut taken = Vec::new();
        self.counters.lock().retain(|key, counters| {
            // This is read first, because a stream may count its last bytes and end at any moment.
            let is_in_use = Arc::get_mut(counters).is_none();
            let sent = counters.sent.swap(0, Ordering::Relaxed);
            let received = counters.received.swap(0, Ordering::Relaxed);
            if sent > 0 || received > 0 {
                taken.push((key.clone(), sent, received));
            }
            is_in_use
        });
        let reports = taken.into_iter().map(|((names, crossings), sent, received)| {
            let report = TransferReport {
                caller: names.caller.clone(),
                service: names.service.clone(),
                cluster: names.cluster.to_string(),
                sent,
                received,
                crosses_at_caller: crossings.at_caller,
                crosses_on_link: crossings.on_link,
                crosses_at_server: crossings.at_server,
            };
            self.export(names, &report, metrics);
            report
        });
        reports.collect()
    }

    /// Removes the series that have been idle for long.
    pub(crate) fn expire_series(&self, metrics: &Metrics, exists: impl Fn(&ServiceName) -> bool, now: Instant) {
        self.series.lock().retain(|names, used_at| {
            // The series `other` is shared with names that are not listed here.
            let Some(service) = names.service_name() else { return true };
            let limit = if exists(&service) { SERIES_IDLE_TIME } else { DELETED_IDLE_TIME };
            if now.saturating_duration_since(*used_at) < limit {
                return true;
            }
            for way in ["sent", "received"] {
                let _ = metrics.caller_bytes.remove_label_values(&names.labels(way));
            }
            false
        });
    }

    fn export(&self, mut names: Names, report: &TransferReport, metrics: &Metrics) {
        let mut series = self.series.lock();
        if series.len() < MAX_SERIES || series.contains_key(&names) {
            series.insert(names.clone(), Instant::now());
        } else {
            names = names.without_ends();
        }
        for (way, bytes) in [("sent", report.sent), ("received", report.received)] {
            metrics.caller_bytes.with_label_values(&names.labels(way)).inc_by(bytes);
        }
        for (side, crosses) in [("caller", report.crosses_at_caller), ("server", report.crosses_at_server)] {
            let zone = crosses.map_or("unknown", |crosses| if crosses { "other" } else { "same" });
            metrics.zone_bytes.with_label_values(&[side, zone]).inc_by(report.sent + report.received);
        }
    }
}

/// Returns what the tunnels have sent since the last call, besides the bytes of streams.
pub(crate) fn take_overhead(tunnels: &[Arc<Tunnel>], own_zone: &str) -> Vec<TransferReport> {
    let mut sums = HashMap::<_, u64>::new();
    for tunnel in tunnels {
        let key = (&tunnel.info.cluster, crosses(own_zone, &tunnel.peer.zone));
        *sums.entry(key).or_default() += tunnel.traffic.take_overhead(tunnel.connection.stats().bytes_sent);
    }
    let reports = sums.into_iter().map(|((cluster, crosses_on_link), sent)| TransferReport {
        cluster: cluster.to_string(),
        sent,
        crosses_on_link,
        ..TransferReport::default()
    });
    reports.collect()
}

#[cfg(test)]
mod tests {
    use prometheus::core::Collector;

    use super::*;

    #[test]
    fn idle_series_are_removed_and_those_of_deleted_services_sooner() {
        let metrics = Metrics::new(&prometheus::Registry::new()).unwrap();
        let transfers = Transfers::default();
        for service in ["shop/cart", "shop/deleted"] {
            let names = Names { caller: "shop/web".into(), service: service.into(), cluster: "west".parse().unwrap() };
            transfers.meter_of(names, Crossings::default()).add_sent(1);
        }
        transfers.take(&metrics);
        for (idle, left) in [(Duration::ZERO, 4), (DELETED_IDLE_TIME, 2), (SERIES_IDLE_TIME, 0)] {
            transfers.expire_series(&metrics, |service| service.name() == "cart", Instant::now() + idle);
            assert_eq!(metrics.caller_bytes.collect()[0].get_metric().len(), left);
        }
        assert!(transfers.series.lock().is_empty());
    }

    #[test]
    fn names_are_limited_and_no_byte_is_lost_or_reported_twice() {
        let metrics = Metrics::new(&prometheus::Registry::new()).unwrap();
        let transfers = Transfers::default();
        let meter = |index: usize| {
            let cluster = "west".parse().unwrap();
            let names = Names { caller: format!("shop/c{index}"), service: "shop/cart".into(), cluster };
            transfers.meter_of(names, Crossings::default())
        };
        let open = meter(0);
        (0..5_000).for_each(|index| meter(index).add_sent(2));
        let reports = transfers.take(&metrics);
        assert_eq!(reports.len(), MAX_NAMED + 1);
        assert_eq!(reports.iter().map(|report| report.sent).sum::<u64>(), 10_000);
        assert_eq!(metrics.zone_bytes.with_label_values(&["caller", "unknown"]).get(), 10_000);
        assert_eq!(transfers.series.lock().len(), MAX_SERIES);
        assert!(transfers.take(&metrics).is_empty());
        open.add_received(7);
        drop(open);
        assert_eq!(transfers.take(&metrics)[0].received, 7);
        assert!(transfers.counters.lock().is_empty());
    }
}
