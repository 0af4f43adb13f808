//! Gauges that are made anew for each scrape, so that the labels of what no longer exists disappear.

use std::collections::{BTreeMap, btree_map::Entry};

use prometheus::{GaugeVec, Opts, core::Collector, proto::MetricFamily};

use super::definition::{Definition, Description};

/// The values of some gauges at one moment.
#[derive(Clone, Debug, Default)]
pub struct Gauges(BTreeMap<&'static str, GaugeVec>);

impl Gauges {
    /// Sets one value of a gauge. The values of its labels have the order of the definition.
    #[allow(clippy::disallowed_methods, reason = "the name comes from a catalog")]
    pub fn set(&mut self, gauge: &Definition<GaugeVec>, label_values: &[&str], value: impl Into<f64>) {
        let Description { name, labels, help, .. } = gauge.description;
        debug_assert_eq!(labels.len(), label_values.len(), "the labels of {name}");
        let labels: Vec<_> = labels.iter().copied().zip(label_values.iter().copied()).collect();
        self.gauge(name, help, &labels, value);
    }

    /// Sets one value by name. All values of a gauge need the same label names, in the same order.
    #[allow(clippy::disallowed_methods, reason = "this method is disallowed itself")]
    pub fn gauge(&mut self, name: &'static str, help: &str, labels: &[(&str, &str)], value: impl Into<f64>) {
        let (names, values): (Vec<_>, Vec<_>) = labels.iter().copied().unzip();
        let gauges = match self.0.entry(name) {
            Entry::Occupied(entry) => Ok(entry.into_mut()),
            Entry::Vacant(entry) => GaugeVec::new(Opts::new(name, help), &names).map(|new| entry.insert(new)),
        };
        match gauges.and_then(|gauges| gauges.get_metric_with_label_values(&values)) {
            Ok(gauge) => gauge.set(value.into()),
            Err(error) => tracing::debug!(%error, name, "a gauge cannot be set"),
        }
    }

    /// Returns them as a registry would.
    #[must_use]
    pub fn families(&self) -> Vec<MetricFamily> {
        self.0.values().flat_map(Collector::collect).collect()
    }
}
