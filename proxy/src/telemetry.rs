//! Metrics and access log. One record ends a request or a connection and writes both, so they cannot disagree.

mod access_log;
mod attributes;
pub(crate) mod details;
mod encode;
pub(crate) mod head;
mod labels;
pub(crate) mod metadata;
pub(crate) mod outputs;
pub(crate) mod queue;
mod record;
pub(crate) mod sampling;
mod series;
pub(crate) mod signals;
mod span;
mod tap;
mod text;

use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use isthmus_runtime::metrics::{Format as TextFormat, Pending, Pieces, Source};
use prometheus::{IntCounterVec, Opts, Registry};

use self::{
    labels::LabelSet,
    series::{Requests, Store},
};
pub(crate) use self::{
    labels::{DestinationService, GrpcStatus, PeerLabels},
    record::{Record, Reporter},
    series::{Connections, InUse},
};
use crate::clock::now;

/// Istio's buckets, in milliseconds.
const DURATION_BUCKETS: [f64; 19] = [
    0.5,
    1.0,
    5.0,
    10.0,
    25.0,
    50.0,
    100.0,
    250.0,
    500.0,
    1000.0,
    2500.0,
    5000.0,
    10_000.0,
    30_000.0,
    60_000.0,
    300_000.0,
    600_000.0,
    1_800_000.0,
    3_600_000.0,
];
/// Istio's buckets, in bytes.
const SIZE_BUCKETS: [f64; 8] = [1.0, 10.0, 100.0, 1000.0, 10_000.0, 100_000.0, 1_000_000.0, 10_000_000.0];

/// The metrics of the process.
#[derive(Clone)]
pub(crate) struct Metrics {
    requests: Arc<Store<Requests>>,
    connections: Arc<Store<Connections>>,
    pub(crate) refused: IntCounterVec,
    pub(crate) retries: IntCounterVec,
    pub(crate) limited: IntCounterVec,
}

impl Metrics {
    pub(crate) fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let counter = |name: &str, help: &str, labels: &[&str]| {
            let counter = IntCounterVec::new(Opts::new(name, help), labels)?;
            registry.register(Box::new(counter.clone()))?;
            Ok::<_, prometheus::Error>(counter)
        };
        Ok(Self {
            requests: Arc::default(),
            connections: Arc::default(),
            refused: counter(
                "isthmus_proxy_refused_total",
                "Refused connections, by port and reason.",
                &["port", "reason"],
            )?,
            limited: counter(
                "isthmus_limited_requests_total",
                "Requests and connections that exceeded the rate limit of a cluster.",
                &["destination_service", "destination_cluster"],
            )?,
            retries: counter("isthmus_proxy_retries_total", "Failed attempts, by response flag.", &["why"])?,
        })
    }
}

impl Source for Metrics {
    fn pieces(&self, _: TextFormat) -> Pending<'_, Pieces> {
        Box::pin(async { Box::new(text::pieces(&self.requests, &self.connections)) as Pieces })
    }
}

/// Identifies a label set. Labels that live as long as their connection are compared by address.
#[derive(PartialEq, Eq, Hash)]
struct LabelKey {
    source: *const PeerLabels,
    destination: *const PeerLabels,
    destination_service: *const DestinationService,
    reporter: Reporter,
    mutual_tls: bool,
    protocol: &'static str,
    flag: &'static str,
    code: u16,
    grpc_status: GrpcStatus,
}

/// The values of a label set, and what its key refers to by address.
type Cached = (InUse<Requests>, [Arc<PeerLabels>; 2], Arc<DestinationService>);

/// The telemetry of a worker. It keeps the label sets that it uses.
pub(crate) struct Telemetry {
    pub(crate) metrics: Metrics,
    pub(crate) log: signals::Signals,
    cache: HashMap<LabelKey, Cached>,
    /// The time at the last clean-up, which is exact enough to tell what is unused.
    now: Duration,
}

/// Limit of the cached label sets. When it is reached, the cache is cleared.
const MAX_CACHED_LABEL_SETS: usize = 1024;
/// Time without use after which a worker lets go of a label set.
const MAX_IDLE: Duration = Duration::from_secs(60);

impl Telemetry {
    pub(crate) fn new(metrics: Metrics, log: signals::Signals) -> Self {
        Self { metrics, log, cache: HashMap::new(), now: now() }
    }

    /// Records a finished request.
    pub(crate) fn record_request(&mut self, record: &Record) {
        let key = LabelKey {
            source: Arc::as_ptr(&record.source),
            destination: Arc::as_ptr(&record.destination),
            destination_service: Arc::as_ptr(&record.destination_service),
            reporter: record.reporter,
            mutual_tls: record.mutual_tls,
            protocol: record.protocol,
            flag: record.flag(),
            code: record.code,
            grpc_status: record.grpc_status,
        };
        if self.cache.len() >= MAX_CACHED_LABEL_SETS {
            self.cache.clear();
        }
        let (metrics, now) = (&self.metrics, self.now);
        let (used, ..) = self.cache.entry(key).or_insert_with(|| {
            // Kept with the entry, so that the addresses in its key stay valid.
            let peers = [Arc::clone(&record.source), Arc::clone(&record.destination)];
            (metrics.requests.get(LabelSet::new(record), now), peers, Arc::clone(&record.destination_service))
        });
        used.at = now;
        let values = &used.series.values;
        let nanoseconds = u64::try_from(record.duration.as_nanos()).unwrap_or(u64::MAX);
        values.durations.observe(&DURATION_BUCKETS, record.duration.as_secs_f64() * 1000.0, nanoseconds);
        values.received.observe(&SIZE_BUCKETS, record.received as f64, record.received);
        values.sent.observe(&SIZE_BUCKETS, record.sent as f64, record.sent);
        self.log.write(record);
    }

    /// Records an opened connection. The record keeps its label set from being forgotten while it is open.
    pub(crate) fn record_opened(&self, record: &mut Record) {
        let used = self.metrics.connections.get(LabelSet::new(record), self.now);
        used.series.values.opened.fetch_add(1, Ordering::Relaxed);
        record.opened = Some(Arc::new(used));
    }

    /// Records a closed connection.
    pub(crate) fn record_closed(&mut self, record: &Record) {
        // A flag that came later is a label of its own.
        let used = record.opened.clone().filter(|used| used.series.labels.flag == record.flag());
        let used = used.unwrap_or_else(|| Arc::new(self.metrics.connections.get(LabelSet::new(record), self.now)));
        let values = &used.series.values;
        values.closed.fetch_add(1, Ordering::Relaxed);
        values.sent.fetch_add(record.sent, Ordering::Relaxed);
        values.received.fetch_add(record.received, Ordering::Relaxed);
        self.log.write(record);
    }

    /// Lets go of what is not used, and of sets beyond the limit, for which there may be room now.
    pub(crate) fn clean_up(&mut self, now: Duration) {
        self.now = now;
        let requests = &self.metrics.requests;
        self.cache.retain(|_, (used, ..)| now.saturating_sub(used.at) < MAX_IDLE && !requests.is_other(&used.series));
        requests.forget_unused(now);
        self.metrics.connections.forget_unused(now);
    }
}

#[cfg(test)]
mod tests {
    use isthmus_core::request::response_flag::ResponseFlag;
    use isthmus_wire::tunnel::Metadata;

    use super::{series::MAX_LABEL_SETS, *};

    fn telemetry() -> Telemetry {
        let off = signals::Signals::off();
        Telemetry::new(Metrics::new(&Registry::new()).unwrap(), off)
    }

    fn record(version: &str) -> Record {
        let metadata = Metadata { version: version.into(), ..Metadata::default() };
        let peers = [Arc::new(PeerLabels::new(metadata, None)), Arc::default()];
        let service = Arc::new(DestinationService::passthrough());
        let record = Record::new(Reporter::Source, peers, service, "".into());
        Record { protocol: "http", code: 200, duration: Duration::from_millis(2), received: 7, ..record }
    }

    fn scrape(telemetry: &Telemetry) -> String {
        text::pieces(&telemetry.metrics.requests, &telemetry.metrics.connections).collect()
    }

    /// Returns the sum of a metric over all label sets.
    fn sum(text: &str, name: &str) -> u64 {
        let lines = text.lines().filter(|line| line.starts_with(name) && !line.starts_with('#'));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    }

    #[test]
    fn labels_are_read_once_a_label_set_and_not_once_a_request() {
        let (mut telemetry, record) = (telemetry(), record("v1"));
        for _ in 0..3 {
            telemetry.record_request(&record);
        }
        assert_eq!(telemetry.cache.len(), 1);
        telemetry.record_request(&Record { flag: Some(ResponseFlag::NoRouteFound), ..record });
        assert_eq!(telemetry.cache.len(), 2);
        assert_eq!(sum(&scrape(&telemetry), "istio_requests_total"), 4);
    }

    #[test]
    fn the_text_has_the_names_labels_and_buckets_of_istio() {
        let mut telemetry = telemetry();
        let mut tcp = Record { protocol: "tcp", code: 0, ..record("v1") };
        telemetry.record_request(&record("v1"));
        telemetry.record_opened(&mut tcp);
        telemetry.record_closed(&tcp);
        let text = scrape(&telemetry);
        let labels = text.lines().find_map(|line| line.strip_prefix("istio_requests_total{")).unwrap();
        let names: Vec<_> = labels.split(',').map(|label| label.split('=').next().unwrap()).collect();
        assert!(names.len() == 25 && names.is_sorted(), "{names:?}");
        for part in [
            "# TYPE istio_request_duration_milliseconds histogram",
            "source_workload_namespace=\"unknown\",le=\"1\"} 0",
            "source_workload_namespace=\"unknown\",le=\"5\"} 1",
            "source_workload_namespace=\"unknown\",le=\"+Inf\"} 1",
            "response_code=\"200\",response_flags=\"-\"",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
        assert_eq!(
            [sum(&text, "istio_request_duration_milliseconds_sum"), sum(&text, "istio_request_bytes_sum")],
            [2, 7]
        );
        assert_eq!(["opened", "closed"].map(|what| sum(&text, &format!("istio_tcp_connections_{what}"))), [1, 1]);
    }

    #[test]
    fn a_label_set_is_forgotten_an_hour_after_its_last_use_and_no_count_is_lost() {
        let (mut telemetry, mut open) = (telemetry(), Record { protocol: "tcp", ..record("v1") });
        let (start, minute) = (now(), Duration::from_secs(60));
        telemetry.record_request(&record("old"));
        telemetry.record_opened(&mut open);
        telemetry.clean_up(start + 59 * minute);
        telemetry.record_request(&record("old"));
        telemetry.clean_up(start + 118 * minute);
        assert_eq!(sum(&scrape(&telemetry), "istio_requests_total"), 2);
        telemetry.clean_up(start + 120 * minute);
        assert_eq!(sum(&scrape(&telemetry), "istio_requests_total"), 0);
        telemetry.record_closed(&open);
        let text = scrape(&telemetry);
        let [opened, closed] = ["opened", "closed"].map(|what| sum(&text, &format!("istio_tcp_connections_{what}")));
        assert_eq!((opened, closed), (1, 1), "a connection that is open for two hours");
    }

    #[test]
    fn label_sets_beyond_the_limit_count_together_and_no_piece_is_large() {
        let mut telemetry = telemetry();
        for number in 0..MAX_LABEL_SETS + 5 {
            telemetry.record_request(&record(&number.to_string()));
        }
        let (mut others, mut total) = (0, 0);
        for piece in text::pieces(&telemetry.metrics.requests, &telemetry.metrics.connections) {
            assert!(piece.len() < 128 * 1024 && piece.ends_with('\n'));
            others += sum(&piece, "isthmus_proxy_metrics_overflow_total");
            total += sum(&piece, "istio_requests_total");
        }
        assert_eq!((others, total), (5, MAX_LABEL_SETS as u64 + 5));
        telemetry.clean_up(now() + Duration::from_secs(7200));
        telemetry.record_request(&record("new"));
        assert!(scrape(&telemetry).contains("source_version=\"new\""), "there is room again");
    }
}
