//! The definition of a metric: its name, type, labels and help.
//!
//! Each component lists its metrics with [`metric_catalog`](crate::metric_catalog). Both the scrape and
//! `docs/reference/metrics.md` are made of these catalogs, and `clippy.toml` forbids other ways to name a metric.

use std::marker::PhantomData;

use prometheus::{
    Error, Histogram, HistogramOpts, HistogramVec, Opts, Registry,
    core::{Atomic, Collector, GenericCounter, GenericCounterVec, GenericGauge, GenericGaugeVec},
};

/// Defines a [`Definition`] for each metric, and `ALL` with their descriptions. The doc comment of a metric is its help.
///
/// ```text
/// metric_catalog! {
///     /// Open streams.
///     STREAMS_OPEN: IntGaugeVec = "isthmus_gateway_streams_open" { direction, cluster };
/// }
/// ```
#[macro_export]
macro_rules! metric_catalog {
    ($($(#[doc = $help:literal])+ $constant:ident: $handle:ident = $name:literal $({ $($label:ident),+ })?;)+) => {
        $(
            $(#[doc = $help])+
            pub(crate) const $constant: $crate::metrics::Definition<$crate::metrics::prometheus::$handle> =
                $crate::metrics::Definition::new($name, &[$($(stringify!($label)),+)?], concat!($($help),+));
        )+

        /// All metrics of this catalog.
        pub const ALL: &[$crate::metrics::Description] = &[$($constant.description),+];
    };
}

/// What the reference says about a metric.
#[derive(Clone, Copy, Debug)]
pub struct Description {
    /// Its full name.
    pub name: &'static str,
    /// `counter`, `gauge` or `histogram`.
    pub kind: &'static str,
    /// The names of its labels, in the order in which their values are given.
    pub labels: &'static [&'static str],
    /// Its meaning, in one line.
    pub help: &'static str,
}

/// A metric that is recorded through a handle of type `T`.
#[derive(Debug)]
pub struct Definition<T> {
    /// Its name, type, labels and help.
    pub description: Description,
    buckets: &'static [f64],
    handle: PhantomData<fn() -> T>,
}

impl<T: Handle> Definition<T> {
    /// Only for the macro, which also lists the metric.
    #[doc(hidden)]
    #[must_use]
    pub const fn new(name: &'static str, labels: &'static [&'static str], help: &'static str) -> Self {
        let description = Description { name, kind: T::KIND, labels, help: help.trim_ascii() };
        Self { description, buckets: &[], handle: PhantomData }
    }

    /// Sets the upper bounds of a histogram's buckets.
    #[must_use]
    pub const fn with_buckets(self, buckets: &'static [f64]) -> Self {
        Self { buckets, ..self }
    }

    /// Creates a handle that belongs to no registry.
    ///
    /// # Errors
    /// If a name is invalid, or if the type has no labels and the definition has some.
    #[allow(clippy::disallowed_methods, reason = "the name comes from a catalog")]
    pub fn create(&self) -> Result<T, Error> {
        let Description { name, labels, help, .. } = self.description;
        let options = Opts::new(name, help).variable_labels(labels.iter().map(ToString::to_string).collect());
        T::create(options, labels, self.buckets)
    }

    /// Creates a handle, and registers it.
    ///
    /// # Errors
    /// See [`Definition::create`]. Also if the metric is registered already.
    pub fn register(&self, registry: &Registry) -> Result<T, Error> {
        let handle = self.create()?;
        registry.register(Box::new(handle.clone()))?;
        Ok(handle)
    }
}

/// A counter, gauge or histogram of the prometheus crate, with or without labels.
pub trait Handle: Collector + Clone + 'static {
    /// Its type in a scrape.
    const KIND: &'static str;

    /// Creates it.
    ///
    /// # Errors
    /// If the arguments do not describe a valid metric of this type.
    fn create(options: Opts, labels: &[&str], buckets: &[f64]) -> Result<Self, Error>;
}

impl<P: Atomic + 'static> Handle for GenericCounter<P> {
    const KIND: &'static str = "counter";

    fn create(options: Opts, _: &[&str], _: &[f64]) -> Result<Self, Error> {
        Self::with_opts(options)
    }
}

impl<P: Atomic + 'static> Handle for GenericCounterVec<P> {
    const KIND: &'static str = "counter";

    fn create(options: Opts, labels: &[&str], _: &[f64]) -> Result<Self, Error> {
        Self::new(options, labels)
    }
}

impl<P: Atomic + 'static> Handle for GenericGauge<P> {
    const KIND: &'static str = "gauge";

    fn create(options: Opts, _: &[&str], _: &[f64]) -> Result<Self, Error> {
        Self::with_opts(options)
    }
}

impl<P: Atomic + 'static> Handle for GenericGaugeVec<P> {
    const KIND: &'static str = "gauge";

    fn create(options: Opts, labels: &[&str], _: &[f64]) -> Result<Self, Error> {
        Self::new(options, labels)
    }
}

impl Handle for Histogram {
    const KIND: &'static str = "histogram";

    fn create(options: Opts, _: &[&str], buckets: &[f64]) -> Result<Self, Error> {
        Self::with_opts(HistogramOpts::from(options).buckets(buckets.to_vec()))
    }
}

impl Handle for HistogramVec {
    const KIND: &'static str = "histogram";

    fn create(options: Opts, labels: &[&str], buckets: &[f64]) -> Result<Self, Error> {
        Self::new(HistogramOpts::from(options).buckets(buckets.to_vec()), labels)
    }
}

#[cfg(test)]
mod tests {
    use prometheus::{Registry, TextEncoder};

    metric_catalog! {
        /// Time of a call,
        /// in seconds.
        CALLS: HistogramVec = "call_seconds" { method };
        /// A type without labels.
        MISTYPED: IntGauge = "mistyped" { method };
    }

    #[test]
    fn a_scrape_and_the_catalog_describe_a_metric_alike() {
        let registry = Registry::new();
        CALLS.with_buckets(&[7.0]).register(&registry).unwrap().with_label_values(&["get"]).observe(1.0);
        let text = TextEncoder::new().encode_to_string(&registry.gather()).unwrap();
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines[0], "# HELP call_seconds Time of a call, in seconds.");
        assert_eq!(lines[1], format!("# TYPE {} {}", ALL[0].name, ALL[0].kind));
        assert_eq!(lines[2], r#"call_seconds_bucket{method="get",le="7"} 1"#);
    }

    #[test]
    fn labels_that_a_scrape_would_lack_are_an_error() {
        assert!(MISTYPED.create().is_err());
    }
}
