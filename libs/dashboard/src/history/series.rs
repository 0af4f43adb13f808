//! The past of the mesh and of each service: an hour in steps of 5 s, and a week in steps of 5 min.
//!
//! Each step is one [`Record`] with the values of all services. Records are appended to segment files, and segments
//! that are too old are deleted. Series are read from these files, so their length costs no memory.

mod record;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use self::record::Point;
pub use self::record::{MAX_RECORD_SIZE, Record};
use crate::{
    api::{Range, ServiceSeries, TotalSeries},
    state::rates::{Rates, STEP_MS},
};

/// The number of records in a segment.
pub const STEPS_PER_SEGMENT: u64 = 60;

/// The time between the values of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// 5 s, for an hour.
    Fine,
    /// 5 min, for a week.
    Coarse,
}

impl Resolution {
    /// Returns the time between values.
    #[must_use]
    pub const fn step_ms(self) -> u64 {
        match self {
            Self::Fine => STEP_MS,
            Self::Coarse => 300_000,
        }
    }

    fn segment_name(self, segment: u64) -> String {
        format!("{}s-{segment}.series", self.step_ms() / 1000)
    }
}

/// The values of one service, or of the mesh, within a range.
#[derive(Debug)]
pub struct Series {
    service: String,
    resolution: Resolution,
    steps: RangeInclusive<u64>,
    points: BTreeMap<u64, Point>,
}

impl Series {
    /// Creates a series without values that ends at `now_ms`. Without a service it is that of the mesh.
    #[must_use]
    pub fn new(service: Option<&str>, range: Range, now_ms: u64) -> Self {
        let (resolution, steps) = match range {
            Range::Hour => (Resolution::Fine, 720),
            Range::Day => (Resolution::Coarse, 288),
            Range::Week => (Resolution::Coarse, 2016),
        };
        let last = last_step(now_ms) * Resolution::Fine.step_ms() / resolution.step_ms();
        let steps = last.saturating_sub(steps - 1)..=last;
        Self { service: service.unwrap_or_default().to_owned(), resolution, steps, points: BTreeMap::new() }
    }

    /// Returns the names of the segments that have its values.
    #[must_use]
    pub fn segments(&self) -> Vec<String> {
        let segments = self.steps.start() / STEPS_PER_SEGMENT..=self.steps.end() / STEPS_PER_SEGMENT;
        segments.map(|segment| self.resolution.segment_name(segment)).collect()
    }

    /// Takes its values from a segment. Damaged records and those of another version are skipped.
    pub fn read(&mut self, segment: &[u8]) {
        self.points.extend(record::points(segment, &self.service).filter(|(step, _)| self.steps.contains(step)));
    }

    /// Moves the range, so that it ends at this step.
    pub(crate) fn advance(&mut self, step: u64) {
        self.steps = step.saturating_sub(self.steps.end() - self.steps.start())..=step;
        self.points.retain(|step, _| self.steps.contains(step));
    }

    fn column(&self, value: impl Fn(&Point) -> Option<f32>) -> Vec<Option<f32>> {
        self.steps.clone().map(|step| value(self.points.get(&step)?)).collect()
    }

    pub(crate) fn totals(&self) -> TotalSeries {
        let [p50_ms, p90_ms, p99_ms] = [0, 1, 2].map(|index| self.column(|point| point.latency.get(index).copied()));
        TotalSeries {
            start_ms: self.steps.start() * self.resolution.step_ms(),
            step_ms: self.resolution.step_ms(),
            rps: self.column(|point| Some(point.all)),
            failed_rps: self.column(|point| Some(point.failed)),
            p50_ms,
            p90_ms,
            p99_ms,
        }
    }

    /// Returns the values with a line for each of these clusters, and for any other that has served requests.
    pub(crate) fn by_cluster<'a>(&'a self, clusters: impl Iterator<Item = &'a String>) -> ServiceSeries {
        let clusters: BTreeSet<_> =
            clusters.chain(self.points.values().flat_map(|point| point.served.keys())).collect();
        let line = |cluster: &String| (cluster.clone(), self.column(|point| point.served_by(cluster)));
        let (rps, refused_rps) = (clusters.into_iter().map(line).collect(), self.column(|point| Some(point.refused)));
        let TotalSeries { start_ms, step_ms, failed_rps, p50_ms, p90_ms, p99_ms, .. } = self.totals();
        ServiceSeries { start_ms, step_ms, rps, refused_rps, failed_rps, p50_ms, p90_ms, p99_ms }
    }
}

/// Returns the last fine step for which the summaries of all clusters have had a second to arrive.
pub(crate) fn last_step(now_ms: u64) -> u64 {
    now_ms.saturating_sub(1000) / Resolution::Fine.step_ms()
}

/// Turns the rates of each fine step into records of both resolutions.
#[derive(Debug, Default)]
pub(crate) struct Recorder {
    /// The coarse step that is summed up.
    step: u64,
    sum: Rates,
    count: u32,
}

impl Recorder {
    /// Returns the fine record, and the coarse one if its step has ended. A step is named after its end.
    pub(crate) fn record(&mut self, step: u64, rates: &Rates, clusters: &[&str]) -> (Record, Option<Record>) {
        let fine_steps = Resolution::Coarse.step_ms() / Resolution::Fine.step_ms();
        let coarse_step = step.div_ceil(fine_steps);
        let overdue = if self.step == coarse_step { None } else { self.finish(clusters) };
        self.sum.add_loads(rates);
        (self.step, self.count) = (coarse_step, self.count + 1);
        let coarse = overdue.or_else(|| step.is_multiple_of(fine_steps).then(|| self.finish(clusters)).flatten());
        (Record::new(Resolution::Fine, step, (rates, 1), clusters), coarse)
    }

    fn finish(&mut self, clusters: &[&str]) -> Option<Record> {
        let Self { step, sum, count } = std::mem::take(self);
        (count > 0).then(|| Record::new(Resolution::Coarse, step, (&sum, count), clusters))
    }
}

#[cfg(test)]
mod tests;
