//! The one record of each endpoint: its open requests, its outlier state, and the ports at which it refuses connections. All
//! workers share it, whether they call the endpoint by its service, its name or its address.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use isthmus_mesh::{
    model::{OutlierDetection, Warmup},
    name::ClusterName,
    request::{
        balance::{self, Load},
        internal::sessions::Session,
        outlier::{self, RequestResult},
    },
};
use parking_lot::Mutex;

use super::sessions::EndpointSessions;
use crate::clock::now;

/// The statistics of one endpoint.
#[derive(Debug)]
pub(crate) struct EndpointStats {
    /// The endpoint in the access log: the address of a local one, the id of a remote one.
    pub(crate) upstream: Arc<str>,
    active_requests: AtomicU32,
    /// False while there is no outlier state. Most endpoints never fail, and their requests take no lock.
    has_failures: AtomicBool,
    outlier: Mutex<outlier::Detector>,
    /// `None` until a session has come, which for most services never happens.
    sessions: Mutex<Option<Box<EndpointSessions>>>,
    readiness: Mutex<Readiness>,
    zone: Mutex<Arc<str>>,
    ports: Mutex<BTreeMap<u16, PortHealth>>,
}

/// What is known of a port that a client has dialled at the pod itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PortHealth {
    /// A connection has failed, and no probe has followed yet.
    Suspect,
    /// A probe has failed too, or the cluster of the pod is lost.
    Down,
    /// It accepts connections, although its pod may be unready.
    Listening,
}

/// Since when an endpoint is usable, for its warm-up.
#[derive(Clone, Copy, Debug)]
enum Readiness {
    /// Since before this proxy first called its service.
    Established,
    Since(Duration),
    Unusable,
}

/// Counts an open request until it is dropped.
pub(crate) struct RequestGuard(Arc<EndpointStats>);

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.0.active_requests.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Default for EndpointStats {
    fn default() -> Self {
        Self::new("")
    }
}

impl EndpointStats {
    pub(crate) fn new(upstream: &str) -> Self {
        Self {
            upstream: upstream.into(),
            active_requests: AtomicU32::new(0),
            has_failures: AtomicBool::new(false),
            outlier: Mutex::default(),
            sessions: Mutex::default(),
            ports: Mutex::default(),
            readiness: Mutex::new(Readiness::Since(now())),
            zone: Mutex::default(),
        }
    }

    pub(crate) fn zone(&self) -> Arc<str> {
        Arc::clone(&self.zone.lock())
    }

    /// Notes its zone. A pod of a StatefulSet keeps its id when it moves to another zone.
    pub(crate) fn set_zone(&self, zone: &str) {
        let mut known = self.zone.lock();
        if **known != *zone {
            *known = zone.into();
        }
    }

    /// Notes the state of a local endpoint. `is_initial`: the service had no endpoints that this proxy knew of.
    pub(crate) fn set_usable(&self, is_usable: bool, is_initial: bool) {
        let mut readiness = self.readiness.lock();
        *readiness = match *readiness {
            _ if !is_usable => Readiness::Unusable,
            _ if is_initial => Readiness::Established,
            Readiness::Unusable => Readiness::Since(now()),
            unchanged => unchanged,
        };
    }

    /// Returns its open requests, and its weight after the warm-up so far.
    pub(crate) fn load(&self, weight: u32, warmup: Option<&Warmup>) -> Load {
        let age = || {
            if let Readiness::Since(since) = *self.readiness.lock() {
                now().saturating_sub(since)
            } else {
                Duration::MAX
            }
        };
        let weight = warmup.map_or(weight, |warmup| balance::warm_weight(weight, warmup, age()));
        Load { weight, active_requests: self.active_requests.load(Ordering::Relaxed) }
    }

    pub(crate) fn start_request(self: &Arc<Self>) -> RequestGuard {
        self.active_requests.fetch_add(1, Ordering::Relaxed);
        RequestGuard(Arc::clone(self))
    }

    /// Returns true if outlier detection remembers anything about it.
    pub(crate) fn has_failures(&self) -> bool {
        self.has_failures.load(Ordering::Acquire)
    }

    pub(crate) fn is_ejected(&self) -> bool {
        self.has_failures() && self.outlier.lock().is_ejected(now())
    }

    /// Feeds the result of a request to outlier detection. Returns true if that ejects the endpoint. `count` returns the
    /// number of endpoints that it is one of, and how many of them are ejected already.
    pub(crate) fn observe(
        &self,
        result: RequestResult,
        policy: &OutlierDetection,
        count: impl FnOnce() -> (usize, usize),
    ) -> bool {
        let counts_successes = policy.rules.as_ref().is_some_and(|rules| rules.failure_percent.is_some());
        if result == RequestResult::Success && !counts_successes && !self.has_failures() {
            return false;
        }
        let (total, ejected) = count();
        let mut detector = self.outlier.lock();
        let is_ejected = detector.observe(result, now(), policy, outlier::may_eject(total, ejected, policy));
        self.has_failures.store(*detector != outlier::Detector::default(), Ordering::Release);
        drop(detector);
        if (is_ejected || result == RequestResult::Success)
            && let Some(sessions) = &mut *self.sessions.lock()
        {
            sessions.end_failures();
        }
        is_ejected
    }

    /// Notes that a request of a session has succeeded.
    pub(crate) fn note_served_session(&self, session: Session) {
        self.sessions.lock().get_or_insert_default().serve(session, now());
    }

    /// Returns true if it has served any key more than once.
    pub(crate) fn has_returning_sessions(&self) -> bool {
        self.sessions.lock().as_ref().is_some_and(|sessions| sessions.has_returning_sessions())
    }

    /// See [`EndpointSessions::fails_its_few_sessions`].
    pub(crate) fn fails_its_few_sessions(&self) -> bool {
        self.sessions.lock().as_ref().is_some_and(|sessions| sessions.fails_its_few_sessions(now()))
    }

    /// Notes that a request of a session has failed. Returns true if outlier detection should count that. `is_guarded`: the
    /// sidecar of the endpoint sends sessions away by itself.
    pub(crate) fn note_failed_session(&self, session: Session, policy: &OutlierDetection, is_guarded: bool) -> bool {
        !self.is_ejected()
            && self.sessions.lock().get_or_insert_default().fail(session, policy.consecutive_errors, is_guarded, now())
    }
}

impl EndpointStats {
    pub(crate) fn port_health(&self, port: u16) -> Option<PortHealth> {
        self.ports.lock().get(&port).copied()
    }

    pub(crate) fn set_port_health(&self, port: u16, health: Option<PortHealth>) {
        let mut ports = self.ports.lock();
        match health {
            Some(health) => ports.insert(port, health),
            None => ports.remove(&port),
        };
    }

    /// Notes that a connection to a port of the pod has failed. A port that is down stays so.
    pub(crate) fn note_failed_connection(&self, port: u16) {
        let mut ports = self.ports.lock();
        if ports.get(&port) != Some(&PortHealth::Down) {
            ports.insert(port, PortHealth::Suspect);
        }
    }

    /// Ejects an endpoint with a wrong identity, even if it is the last one. Returns false if it was ejected already.
    pub(crate) fn reject(&self) -> bool {
        let mut detector = self.outlier.lock();
        let is_new = !detector.is_ejected(now());
        if is_new {
            detector.eject(now(), WRONG_IDENTITY_EJECTION);
            self.has_failures.store(true, Ordering::Release);
        }
        is_new
    }
}

/// The remote endpoints that requests of a service reached, by cluster and id.
#[derive(Debug, Default)]
pub(crate) struct RemoteEndpoints(Mutex<HashMap<ClusterName, HashMap<String, Arc<EndpointStats>>>>);

/// How long an endpoint with a wrong identity is ejected. Its cluster may correct it meanwhile.
const WRONG_IDENTITY_EJECTION: Duration = Duration::from_secs(30);
/// Limit of the endpoints that a stream header asks to avoid. The header has room for some hundred ids.
const MAX_AVOIDED: usize = 32;
/// Remembered endpoints of a cluster. Beyond this number, those without a connection are forgotten.
const MAX_REMEMBERED: usize = 1024;

impl RemoteEndpoints {
    /// Returns the statistics of an endpoint, by the id that its gateway sent.
    pub(crate) fn stats_of(&self, cluster: &ClusterName, id: &str) -> Arc<EndpointStats> {
        let mut all = self.0.lock();
        let by_id = all.entry(cluster.clone()).or_default();
        if by_id.len() >= MAX_REMEMBERED && !by_id.contains_key(id) {
            by_id.retain(|_, stats| Arc::strong_count(stats) > 1);
        }
        Arc::clone(by_id.entry(id.to_owned()).or_insert_with(|| Arc::new(EndpointStats::new(id))))
    }

    /// Returns the ids of ejected endpoints of a cluster, up to [`MAX_AVOIDED`].
    pub(crate) fn ejected_ids(&self, cluster: &ClusterName) -> Vec<String> {
        let all = self.0.lock();
        let by_id = all.get(cluster).into_iter().flat_map(HashMap::iter);
        by_id.filter(|(_, stats)| stats.is_ejected()).map(|(id, _)| id.clone()).take(MAX_AVOIDED).collect()
    }

    /// Returns the number of ejected endpoints of a cluster.
    pub(crate) fn ejected_count(&self, cluster: &ClusterName) -> usize {
        self.0.lock().get(cluster).map_or(0, |by_id| by_id.values().filter(|stats| stats.is_ejected()).count())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remote_endpoint_is_ejected_after_consecutive_failures_but_never_the_last_one() {
        let (remote_endpoints, policy) = (RemoteEndpoints::default(), OutlierDetection::default());
        let cluster: ClusterName = "us-east".parse().unwrap();
        let (a, b) = (remote_endpoints.stats_of(&cluster, "a"), remote_endpoints.stats_of(&cluster, "b"));
        let fail = |stats: &EndpointStats| {
            let ejected = || (2, remote_endpoints.ejected_count(&cluster));
            (0..policy.consecutive_errors).any(|_| stats.observe(RequestResult::Failure, &policy, ejected))
        };
        assert!(fail(&a) && a.is_ejected());
        assert!(!fail(&b) && !b.is_ejected());
        assert!(Arc::ptr_eq(&a, &remote_endpoints.stats_of(&cluster, "a")));
    }

    #[test]
    fn an_endpoint_with_a_wrong_identity_is_ejected_at_once_even_when_it_is_the_last() {
        let (remote_endpoints, cluster) = (RemoteEndpoints::default(), "us-east".parse().unwrap());
        let endpoint = remote_endpoints.stats_of(&cluster, "imposter");
        remote_endpoints.stats_of(&cluster, "honest");
        assert!(endpoint.reject() && !endpoint.reject(), "it is said once");
        assert_eq!(remote_endpoints.ejected_ids(&cluster), ["imposter"]);
    }

    #[test]
    fn an_endpoint_warms_up_when_it_becomes_usable_but_not_when_the_proxy_starts() {
        let warmup = Warmup { duration: Duration::from_secs(36_000), minimum_percent: 10.0, aggression: 1.0 };
        let stats = EndpointStats::new("a");
        let weight = |is_usable, is_initial| {
            stats.set_usable(is_usable, is_initial);
            stats.load(1, Some(&warmup)).weight
        };
        assert_eq!([weight(true, true), weight(true, false)], [100, 100]);
        weight(false, false);
        assert_eq!(weight(true, false), 10);
    }

    #[test]
    fn each_session_counts_once_until_a_success() {
        let stats = EndpointStats::new("a");
        let policy = OutlierDetection::default();
        let ejects = |key| {
            let session = Session { caller: 1, key, is_new: false };
            stats.note_failed_session(session, &policy, false)
                && stats.observe(RequestResult::Failure, &policy, || (2, 0))
        };
        assert!(!(1..=4).cycle().take(100).any(ejects));
        stats.observe(RequestResult::Success, &policy, || (2, 0));
        assert_eq!((1..100).find(|session| ejects(*session)), Some(5));
    }

    #[test]
    fn a_success_resets_the_consecutive_failures() {
        let (stats, policy) = (EndpointStats::new("a"), OutlierDetection::default());
        for _ in 1..policy.consecutive_errors {
            assert!(!stats.observe(RequestResult::Failure, &policy, || (2, 0)));
        }
        stats.observe(RequestResult::Success, &policy, || (2, 0));
        assert!(!stats.observe(RequestResult::Failure, &policy, || (2, 0)));
    }
}
