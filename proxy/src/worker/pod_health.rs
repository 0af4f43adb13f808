//! Which pods have to be probed, among those that the application calls by name or address, and which are refused. What is
//! known of a pod is in the [record of its endpoint](crate::upstream::endpoint_stats).
//!
//! A client with a list of hosts tries the next host if a connection is refused, but gives up if it is accepted and then
//! reset. The kernel accepts before the proxy can try the pod, so the proxy has to know beforehand.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use isthmus_mesh::{mcs::PodName, name::ServiceName};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

/// The most ports of a service that are probed.
pub(crate) const MAX_PORTS: usize = 8;
/// The most addresses of local pods that are probed.
const MAX_ADDRESSES: usize = 64;
/// A service or an address is forgotten after this time without a lookup or a connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// How long the first lookup of a service waits for the probes of its unready pods.
const FIRST_PROBES_TIMEOUT: Duration = Duration::from_millis(500);

/// Pods, each with a port as clients dial it.
pub(crate) type PodPorts = BTreeSet<(PodName, u16)>;

/// What the application has done with the pods of a service.
#[derive(Default)]
pub(crate) struct Calls {
    last: Duration,
    pub(crate) ports: BTreeSet<u16>,
    /// The pods to which a connection has failed since the last probes.
    pub(crate) failed: BTreeSet<PodName>,
}

/// What the probes of a service have found.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Findings {
    pub(crate) down: PodPorts,
    /// The pods whose records say anything about a port.
    pub(crate) watched: BTreeSet<PodName>,
    /// The ports that count.
    pub(crate) ports: BTreeSet<u16>,
}

/// The calls and findings of one workload.
#[derive(Default)]
pub(crate) struct PodHealth {
    calls: Mutex<BTreeMap<ServiceName, Calls>>,
    pub(crate) findings: watch::Sender<BTreeMap<ServiceName, Findings>>,
    /// The real addresses of local pods at which a connection has failed, each with the time of the failure.
    pub(crate) failed_addresses: Mutex<BTreeMap<SocketAddr, Duration>>,
    /// The failed addresses that have refused a probe too.
    pub(crate) down_addresses: watch::Sender<BTreeSet<SocketAddr>>,
    /// Starts the next probes at once.
    pub(crate) urgent: Notify,
}

impl PodHealth {
    fn record(&self, service: &ServiceName, now: Duration, change: impl FnOnce(&mut Calls)) {
        let mut all = self.calls.lock();
        let calls = all.entry(service.clone()).or_insert_with(|| {
            self.urgent.notify_one();
            Calls::default()
        });
        calls.last = now;
        change(calls);
    }

    pub(crate) fn record_lookup(&self, service: &ServiceName, now: Duration) {
        self.record(service, now, |_| {});
    }

    pub(crate) fn record_connection(
        &self,
        service: &ServiceName,
        pod: &PodName,
        port: u16,
        has_failed: bool,
        now: Duration,
    ) {
        let is_news = has_failed && !self.is_down(service, pod, port);
        self.record(service, now, |calls| {
            if calls.ports.len() < MAX_PORTS {
                calls.ports.insert(port);
            }
            if is_news && calls.ports.contains(&port) && calls.failed.insert(pod.clone()) {
                self.urgent.notify_one();
            }
        });
    }

    /// Returns the services to probe, and forgets the idle services.
    pub(crate) fn take_calls(&self, now: Duration) -> BTreeMap<ServiceName, Calls> {
        let mut all = self.calls.lock();
        all.retain(|_, calls| now.saturating_sub(calls.last) < IDLE_TIMEOUT);
        self.findings.send_if_modified(|findings| {
            let before = findings.len();
            findings.retain(|service, _| all.contains_key(service));
            findings.len() != before
        });
        let take = |calls: &mut Calls| Calls {
            last: calls.last,
            ports: calls.ports.clone(),
            failed: std::mem::take(&mut calls.failed),
        };
        all.iter_mut().map(|(service, calls)| (service.clone(), take(calls))).collect()
    }

    pub(crate) fn is_probed(&self, service: &ServiceName) -> bool {
        self.findings.borrow().contains_key(service)
    }

    pub(crate) async fn until_probed(&self, service: &ServiceName) {
        let mut findings = self.findings.subscribe();
        let _ = tokio::time::timeout(FIRST_PROBES_TIMEOUT, findings.wait_for(|all| all.contains_key(service))).await;
    }

    pub(crate) fn is_down(&self, service: &ServiceName, pod: &PodName, port: u16) -> bool {
        self.findings.borrow().get(service).is_some_and(|findings| findings.down.contains(&(pod.clone(), port)))
    }

    /// Notes a failed connection to the real address of a pod, which a name under `cluster.local` gives.
    pub(crate) fn record_failure_at(&self, address: SocketAddr, now: Duration) {
        let mut failed = self.failed_addresses.lock();
        if failed.len() < MAX_ADDRESSES && failed.insert(address, now).is_none() {
            self.urgent.notify_one();
        }
    }

    /// Returns the addresses to probe, and forgets old failures.
    pub(crate) fn suspect_addresses(&self, now: Duration) -> Vec<SocketAddr> {
        let mut failed = self.failed_addresses.lock();
        failed.retain(|_, at| now.saturating_sub(*at) < IDLE_TIMEOUT);
        failed.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_asks_for_one_probe_and_an_idle_service_is_forgotten() {
        let health = PodHealth::default();
        let service: ServiceName = "shop/db".parse().unwrap();
        let pod: PodName = "db-0.west".parse().unwrap();
        health.record_connection(&service, &pod, 5432, true, Duration::ZERO);
        let failed = health.take_calls(Duration::ZERO).remove(&service).unwrap().failed;
        let down = failed.into_iter().map(|pod| (pod, 5432)).collect();
        assert!(health.take_calls(Duration::ZERO)[&service].failed.is_empty());
        health.findings.send_replace([(service.clone(), Findings { down, ..Findings::default() })].into());
        assert!(health.is_down(&service, &pod, 5432) && !health.is_down(&service, &pod, 8008));
        assert!(health.take_calls(IDLE_TIMEOUT).is_empty());
        assert!(!health.is_down(&service, &pod, 5432));
    }
}
