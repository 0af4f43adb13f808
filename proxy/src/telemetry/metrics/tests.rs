//! From records to the text of a scrape.

use std::ops::Range;

use isthmus_mesh::telemetry::metrics::{Metric, MetricOverride, MetricOverrides};
use isthmus_wire::tunnel::Metadata;

use super::{store::MAX_LABEL_SETS, *};
use crate::{
    clock::now,
    telemetry::{DestinationService, PeerLabels, Record, Reporter},
};

const MINUTE: Duration = Duration::from_secs(60);

fn start() -> (Metrics, Recorder, Arc<MetricOverrides>) {
    let metrics = Metrics::new(&Registry::new(), None).unwrap();
    (metrics.clone(), Recorder::new(metrics, now()), Arc::default())
}

fn record(version: &str) -> Record {
    let metadata = Metadata { version: version.into(), ..Metadata::default() };
    let peers = [Arc::new(PeerLabels::new(metadata, None)), Arc::default()];
    let record = Record::new(Reporter::Source, peers, Arc::new(DestinationService::passthrough()), "".into());
    Record { protocol: "http", code: 200, duration: Duration::from_millis(2), received: 7, ..record }
}

/// Returns the values of the lines of a metric that contain a text.
fn values(metrics: &Metrics, name: &str, part: &str) -> Vec<u64> {
    let text: String = metrics.text(Format::Text).collect();
    let lines = text.lines().filter(|line| line.starts_with(name) && line.contains(part));
    lines.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect()
}

fn overrides(disabled: &[Metric], tags_of_count: &[(&str, Option<&str>)]) -> Arc<MetricOverrides> {
    let tags = tags_of_count.iter().map(|(name, value)| ((*name).into(), value.map(|text| text.parse().unwrap())));
    let count = (Metric::RequestCount, MetricOverride { disabled: false, tags: tags.collect() });
    let disabled = disabled.iter().map(|metric| (*metric, MetricOverride { disabled: true, tags: [].into() }));
    Arc::new(MetricOverrides { metrics: disabled.chain([count]).collect() })
}

fn pass(recorder: &mut Recorder, minutes: Range<u32>) {
    minutes.for_each(|minute| recorder.clean_up(now() + minute * MINUTE));
}

#[test]
fn requests_have_istios_buckets_and_escaped_labels() {
    let (metrics, mut recorder, standard) = start();
    recorder.request(&record("a\\b\"\nc"), &standard);
    assert_eq!(values(&metrics, "istio_requests_total", r#"source_version="a\\b\"\nc""#), [1]);
    let bucket = |bound| values(&metrics, "istio_request_duration_milliseconds_bucket", &format!(",le=\"{bound}\"}}"));
    assert_eq!(["1", "5", "3600000", "+Inf"].map(bucket), [[0], [1], [1], [1]]);
    assert_eq!(values(&metrics, "istio_request_duration_milliseconds_sum", ""), [2]);
    assert_eq!(values(&metrics, "istio_request_bytes_sum", ""), [7]);
    recorder.request(&record("a\u{9b}\u{202e}"), &standard);
    assert_eq!(values(&metrics, "istio_requests_total", r#"source_version="a\\u009b\\u202e""#), [1]);
    recorder.request(&Record { protocol: "grpc", code: 503, ..record("v1") }, &standard);
    assert_eq!(values(&metrics, "istio_requests_total", "grpc_response_status=\"14\""), [1]);
}

#[test]
fn overrides_change_only_their_metric_and_apply_from_the_next_request() {
    let (metrics, mut recorder, standard) = start();
    let tags = [("source_version", None), ("response_code", Some("'ok'")), ("size", Some("request.size"))];
    let changed = overrides(&[Metric::ResponseSize], &tags);
    recorder.request(&record("v1"), &changed);
    recorder.request(&record("v2"), &changed);
    assert_eq!(values(&metrics, "istio_requests_total", "response_code=\"ok\",response_flags=\"-\",size="), [2]);
    assert_eq!(values(&metrics, "istio_request_bytes_count", "response_code=\"200\""), [1, 1]);
    assert!(values(&metrics, "istio_response_bytes", "").is_empty());
    recorder.request(&record("v1"), &standard);
    assert_eq!(values(&metrics, "istio_response_bytes_count", ""), [1]);
    assert_eq!(values(&metrics, "istio_request_bytes_count", "\"v1\""), [2], "an unchanged series goes on");
}

#[test]
fn sets_that_prometheus_cannot_tell_apart_are_one_series() {
    let (metrics, mut recorder, standard) = start();
    recorder.request(&record("v1"), &standard);
    recorder.request(&record("v1"), &overrides(&[], &[("grpc_response_status", None)]));
    assert_eq!(values(&metrics, "istio_requests_total", ""), [2]);
}

#[test]
fn only_open_metrics_has_the_last_trace_of_each_bucket() {
    let (metrics, mut recorder, standard) = start();
    recorder.request(&record("v1"), &standard);
    let durations = &metrics.stores[1].all()[0];
    durations.observe(3000, Some(1));
    durations.observe(4500, Some(0xab));
    let text: String = metrics.text(Format::OpenMetrics).collect();
    assert!(text.contains("le=\"5\"} 3 # {trace_id=\"000000000000000000000000000000ab\"} 4.5 "), "{text}");
    assert!(text.contains("# TYPE istio_requests counter\n") && text.matches("trace_id").count() == 1);
    assert!(metrics.text(Format::Text).all(|piece| !piece.contains("trace_id")));
}

#[test]
fn a_label_set_is_forgotten_an_hour_after_its_last_use_unless_a_connection_is_open() {
    let (metrics, mut recorder, standard) = start();
    let connection = Record { protocol: "tcp", ..record("v1") };
    let open = recorder.opened(&connection, &standard);
    recorder.request(&record("v1"), &standard);
    pass(&mut recorder, 0..59);
    recorder.request(&record("v1"), &standard);
    pass(&mut recorder, 59..117);
    assert_eq!(values(&metrics, "istio_requests_total", ""), [2]);
    pass(&mut recorder, 117..122);
    assert!(values(&metrics, "istio_request", "").is_empty());
    open.sent.add(5);
    assert_eq!(values(&metrics, "istio_tcp_", ""), [1, 0, 7, 5]);
    recorder.closed(&connection, &standard);
    assert_eq!(values(&metrics, "istio_tcp_", ""), [1, 1, 7, 5]);
}

#[test]
fn label_sets_beyond_the_limit_count_together_and_no_piece_is_large() {
    let (metrics, mut recorder, _) = start();
    let count_only = overrides(&[Metric::RequestDuration, Metric::RequestSize, Metric::ResponseSize], &[]);
    for number in 0..MAX_LABEL_SETS + 5 {
        recorder.request(&record(&number.to_string()), &count_only);
    }
    assert!(metrics.text(Format::Text).all(|piece| piece.len() < 128 * 1024 && piece.ends_with('\n')));
    assert_eq!((values(&metrics, "istio_requests_total", "\"other\""), metrics.overflow.get()), (vec![5], 5));
    pass(&mut recorder, 120..122);
    recorder.request(&record("new"), &count_only);
    assert_eq!(values(&metrics, "istio_requests_total", "\"new\""), [1], "there is room again");
}
