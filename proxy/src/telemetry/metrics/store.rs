//! The values of one metric by label set, which all workers share. Their number and their size are limited.

use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;

use super::label_set::LabelSet;
use crate::telemetry::{family::Family, series::Series};

/// Limit of the label sets of a metric.
pub(super) const MAX_LABEL_SETS: usize = 10_000;
/// Limit of the bytes of their labels. A usual set has 1 kB, so only long tags reach it.
const MAX_LABEL_BYTES: usize = 16 << 20;

/// All series of a metric.
pub(super) struct Store {
    pub(super) family: &'static Family,
    content: Mutex<Content>,
}

#[derive(Default)]
struct Content {
    series: HashMap<LabelSet, Arc<Series>>,
    label_bytes: usize,
}

impl Store {
    pub(super) fn new(family: &'static Family) -> Self {
        Self { family, content: Mutex::default() }
    }

    /// Returns the series of these labels. `None`: it is new, and there is no room for it.
    pub(super) fn get(&self, labels: &LabelSet) -> Option<Arc<Series>> {
        let mut content = self.content.lock();
        let has_room = content.series.len() < MAX_LABEL_SETS && content.label_bytes < MAX_LABEL_BYTES;
        if has_room { Some(content.entry(self.family, labels)) } else { content.series.get(labels).cloned() }
    }

    /// Returns the series of these labels, whether there is room or not.
    pub(super) fn get_beyond_limit(&self, labels: &LabelSet) -> Arc<Series> {
        self.content.lock().entry(self.family, labels)
    }

    /// Forgets what was last used before `oldest`. Nothing that a worker holds is forgotten, so no count is lost.
    pub(super) fn evict(&self, oldest: Duration) {
        let Content { series, label_bytes } = &mut *self.content.lock();
        series.retain(|_, series| Arc::strong_count(series) > 1 || series.last_used.load(Relaxed) >= oldest.as_secs());
        *label_bytes = series.keys().map(|labels| labels.text.len()).sum();
    }

    pub(super) fn all(&self) -> Vec<Arc<Series>> {
        self.content.lock().series.values().cloned().collect()
    }
}

impl Content {
    fn entry(&mut self, family: &'static Family, labels: &LabelSet) -> Arc<Series> {
        Arc::clone(self.series.entry(labels.clone()).or_insert_with(|| {
            self.label_bytes += labels.text.len();
            Arc::new(Series::new(family, Arc::clone(&labels.text)))
        }))
    }
}
