//! The names, labels and meanings of the metrics of a proxy. The module `telemetry` records them.

pub mod catalog;
pub mod node;
pub mod standard;
