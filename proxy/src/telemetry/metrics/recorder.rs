//! Counts the records of one worker, as Telemetry objects say. It caches the series that the worker uses.

use std::{sync::Arc, time::Duration};

use isthmus_mesh::telemetry::{
    expression::Expression,
    metrics::{Metric, MetricOverride, MetricOverrides},
};

use super::{
    Metrics,
    label_set::{self, LabelSet},
};
use crate::{
    seeded_map::SeededMap,
    telemetry::{
        family::Group,
        labels::GrpcStatus,
        record::{Record, Reporter},
        series::{Counter, OpenConnection, Series},
    },
};

/// Limit of a cache. When it is reached, the cache is cleared.
const MAX_CACHED: usize = 2048;
/// Time without use after which a worker lets go of a label set.
const MAX_IDLE: Duration = Duration::from_secs(60);

/// Everything that the labels of a record depend on.
#[derive(PartialEq, Eq, Hash)]
struct Key {
    /// The fingerprints of source, destination and service.
    ends: [u64; 3],
    mutual_tls: bool,
    protocol: &'static str,
    flag: &'static str,
    code: u16,
    grpc_status: GrpcStatus,
    /// The values of [`Cache::expressions`].
    tags: Vec<String>,
}

/// The series of a key, in the order of [`Group::metrics`]. A disabled metric has none.
#[derive(Default)]
struct Entry {
    series: [Option<Arc<Series>>; 4],
    is_beyond_limit: bool,
    last_used: Duration,
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.series.iter().flatten().for_each(|series| series.set_used(self.last_used));
    }
}

/// The series of one group of metrics and one reporter.
#[derive(Default)]
struct Cache {
    overrides: Arc<MetricOverrides>,
    /// The expressions of the group's tags. One that several metrics have is evaluated once.
    expressions: Vec<Expression>,
    entries: SeededMap<Key, Entry>,
    /// The entry of all records if the whole group is disabled.
    disabled: Option<Entry>,
}

impl Cache {
    fn new(group: Group, overrides: &Arc<MetricOverrides>) -> Self {
        let changes = group.metrics().iter().filter_map(|metric| overrides.metrics.get(metric));
        let mut expressions = vec![];
        for expression in changes.filter(|change| !change.disabled).flat_map(|change| change.tags.values().flatten()) {
            if !expressions.contains(expression) {
                expressions.push(expression.clone());
            }
        }
        let is_disabled = |metric: &Metric| overrides.metrics.get(metric).is_some_and(|change| change.disabled);
        let disabled = group.metrics().iter().all(is_disabled).then(Entry::default);
        Self { overrides: Arc::clone(overrides), expressions, entries: SeededMap::default(), disabled }
    }

    fn entry(&mut self, metrics: &Metrics, group: Group, record: &Record) -> &mut Entry {
        if let Some(entry) = &mut self.disabled {
            return entry;
        }
        let key = Key {
            ends: [record.source.fingerprint, record.destination.fingerprint, record.destination_service.fingerprint],
            mutual_tls: record.mutual_tls,
            protocol: record.protocol,
            flag: record.flag(),
            code: record.code,
            grpc_status: record.grpc_status,
            tags: self.expressions.iter().map(|expression| record.tag(expression)).collect(),
        };
        if self.entries.len() >= MAX_CACHED {
            self.entries.clear();
        }
        self.entries.entry(key).or_insert_with_key(|key| {
            let tags: Vec<_> = self.expressions.iter().zip(&key.tags).collect();
            find_series(metrics, group, record, &self.overrides, &tags)
        })
    }
}

/// Expressions with their values.
type Tags<'a> = [(&'a Expression, &'a String)];

fn find_series(
    metrics: &Metrics,
    group: Group,
    record: &Record,
    overrides: &MetricOverrides,
    tags: &Tags<'_>,
) -> Entry {
    let (mut entry, unchanged) = (Entry::default(), MetricOverride::default());
    // Metrics with the same labels share their text.
    let mut last: Option<(&MetricOverride, LabelSet)> = None;
    for (slot, metric) in entry.series.iter_mut().zip(group.metrics()) {
        let change = overrides.metrics.get(metric).unwrap_or(&unchanged);
        let store = metrics.stores.iter().find(|store| store.family.metric == *metric);
        let Some(store) = store.filter(|_| !change.disabled) else { continue };
        last.take_if(|(last, _)| *last != change);
        let (_, labels) = last.get_or_insert_with(|| (change, labels_of(group, record, change, tags)));
        *slot = store.get(labels).or_else(|| {
            entry.is_beyond_limit = true;
            Some(store.get_beyond_limit(&LabelSet::other(label_set::standard(record, group))))
        });
    }
    entry
}

fn labels_of(group: Group, record: &Record, change: &MetricOverride, tags: &Tags<'_>) -> LabelSet {
    let mut labels = label_set::standard(record, group);
    for (name, expression) in &change.tags {
        match tags.iter().find(|(evaluated, _)| Some(*evaluated) == expression.as_ref()) {
            Some((_, value)) => labels.insert(name, value.as_str().into()),
            None => labels.remove(name.as_str()),
        };
    }
    LabelSet::new(&labels)
}

/// Counts the records of a worker. Each method takes the overrides of the record's reporter.
pub(crate) struct Recorder {
    metrics: Metrics,
    /// By reporter and group.
    caches: [[Cache; 3]; 2],
    /// The time at the last clean-up, which is exact enough to tell what is unused.
    now: Duration,
}

impl Recorder {
    pub(crate) fn new(metrics: Metrics, now: Duration) -> Self {
        Self { metrics, caches: Default::default(), now }
    }

    /// Counts a finished request.
    pub(crate) fn request(&mut self, record: &Record, overrides: &Arc<MetricOverrides>) {
        let microseconds = u64::try_from(record.duration.as_micros()).unwrap_or(u64::MAX);
        let values = [(1, None), (microseconds, record.trace_id()), (record.received, None), (record.sent, None)];
        let entry = self.entry(Group::Request, record, overrides);
        for (series, (amount, trace_id)) in entry.series.iter().zip(values) {
            series.iter().for_each(|series| series.observe(amount, trace_id));
        }
        if entry.is_beyond_limit {
            self.metrics.overflow.inc();
        }
    }

    /// Returns the counters of the messages of a gRPC call: from the client, and to it.
    pub(crate) fn messages(&mut self, record: &Record, overrides: &Arc<MetricOverrides>) -> [Counter; 2] {
        let [received, sent, ..] = self.entry(Group::Messages, record, overrides).series.clone();
        [received, sent].map(Counter)
    }

    /// Counts an opened connection.
    pub(crate) fn opened(&mut self, record: &Record, overrides: &Arc<MetricOverrides>) -> OpenConnection {
        let entry = self.entry(Group::Connection, record, overrides);
        let [received, sent, opened, closed] = entry.series.clone().map(Counter);
        if entry.is_beyond_limit {
            self.metrics.overflow.inc();
        }
        opened.add(1);
        received.add(record.received);
        sent.add(record.sent);
        OpenConnection { received, sent, _opened_and_closed: [opened, closed] }
    }

    /// Counts a closed connection, with the response flag that it has by now.
    pub(crate) fn closed(&mut self, record: &Record, overrides: &Arc<MetricOverrides>) {
        if let [.., Some(closed)] = &self.entry(Group::Connection, record, overrides).series {
            closed.observe(1, None);
        }
    }

    fn entry(&mut self, group: Group, record: &Record, overrides: &Arc<MetricOverrides>) -> &Entry {
        let [source, destination] = &mut self.caches;
        let [requests, connections, messages] = if record.reporter == Reporter::Source { source } else { destination };
        let cache = match group {
            Group::Request => requests,
            Group::Connection => connections,
            Group::Messages => messages,
        };
        if !Arc::ptr_eq(&cache.overrides, overrides) {
            *cache = Cache::new(group, overrides);
        }
        let entry = cache.entry(&self.metrics, group, record);
        entry.last_used = self.now;
        entry
    }

    /// Lets go of what is not used, and of sets beyond the limit, for which there may be room now.
    pub(crate) fn clean_up(&mut self, now: Duration) {
        // What was used since the last clean-up has the time of that one, and must stay for a scrape.
        let oldest = self.now.saturating_sub(self.metrics.eviction);
        let idle = now.saturating_sub(MAX_IDLE.min(self.metrics.eviction));
        self.now = now;
        for cache in self.caches.as_flattened_mut() {
            cache.entries.retain(|_, entry| entry.last_used >= idle && !entry.is_beyond_limit);
        }
        self.metrics.stores.iter().for_each(|store| store.evict(oldest));
    }
}
