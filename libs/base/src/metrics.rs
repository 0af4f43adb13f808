//! The metrics registry of a process, and the metrics that every process has.

pub mod catalog;
mod definition;
mod endpoint;
mod format;
mod gauges;

use std::time::{SystemTime, UNIX_EPOCH};

use isthmus_types::escape;
pub use prometheus::{self, Error, Registry};
use prometheus::{
    Counter, Gauge, GaugeVec, TextEncoder,
    core::{Collector, Desc},
    proto::{MetricFamily, MetricType},
};

pub(crate) use self::endpoint::Endpoint;
pub use self::{
    definition::{Definition, Description, Handle},
    endpoint::{Application, Pending, Source},
    format::Format,
    gauges::Gauges,
};
pub use crate::metric_catalog;

/// Creates a registry with the metrics of the build and of the process.
///
/// # Errors
/// If a metric cannot be registered.
pub fn registry(role: &str) -> Result<Registry, Error> {
    let registry = Registry::new();
    build_info(&registry, role)?;
    registry.register(Box::new(Process::new()?))?;
    Ok(registry)
}

/// Registers `isthmus_build_info{role,version} 1`.
///
/// # Errors
/// If it is registered already.
pub fn build_info(registry: &Registry, role: &str) -> Result<(), Error> {
    register_info(registry, &catalog::BUILD_INFO, &[role, env!("CARGO_PKG_VERSION")])
}

/// Registers `istio_build{component,tag} 1`, by which Istio's boards count the releases in a mesh.
///
/// # Errors
/// If it is registered already.
pub fn istio_build(registry: &Registry, component: &str) -> Result<(), Error> {
    register_info(registry, &catalog::ISTIO_BUILD, &[component, env!("CARGO_PKG_VERSION")])
}

/// Registers `isthmus_component_info{local_cluster,role} 1`, by which queries tell the clusters in one Prometheus apart.
pub(crate) fn component_info(registry: &Registry, cluster: &str, role: &str) -> Result<(), Error> {
    register_info(registry, &catalog::COMPONENT_INFO, &[role, cluster])
}

fn register_info(registry: &Registry, info: &Definition<GaugeVec>, labels: &[&str]) -> Result<(), Error> {
    info.register(registry)?.get_metric_with_label_values(labels)?.set(1.0);
    Ok(())
}

/// The text of metrics, in pieces of whole lines. Each is written when it is asked for, so a scrape needs little memory.
pub type Pieces = Box<dyn Iterator<Item = String> + Send>;

/// Metrics in one piece of the text.
const PIECE: usize = 64;

/// Returns the text of metrics.
pub fn pieces(families: Vec<MetricFamily>, format: Format) -> Pieces {
    Box::new(families.into_iter().flat_map(move |mut family| {
        let kind = match family.get_field_type() {
            MetricType::COUNTER => "counter",
            MetricType::HISTOGRAM => "histogram",
            MetricType::SUMMARY => "summary",
            MetricType::GAUGE | MetricType::UNTYPED => "gauge",
        };
        let mut header = format.header(family.name(), kind, family.help());
        let mut metrics = family.take_metric().into_iter();
        std::iter::from_fn(move || {
            let some: Vec<_> = metrics.by_ref().take(PIECE).collect();
            if some.is_empty() {
                return None;
            }
            family.set_metric(some);
            let mut text = String::new();
            if let Err(error) = TextEncoder::new().encode_utf8(std::slice::from_ref(&family), &mut text) {
                tracing::debug!(%error, "metrics cannot be written");
            }
            let mut piece = std::mem::take(&mut header);
            piece.extend(escape::metrics(&text).split_inclusive('\n').filter(|line| !line.starts_with('#')));
            Some(piece)
        })
    }))
}

/// Returns all metrics in Prometheus' text format.
#[must_use]
pub fn render(registry: &Registry) -> Vec<u8> {
    pieces(registry.gather(), Format::Text).collect::<String>().into()
}

/// The standard `process_*` metrics. They are read from `/proc/self` at each scrape.
struct Process {
    cpu: Counter,
    memory: Gauge,
    files: Gauge,
    threads: Gauge,
    start: Gauge,
}

impl Process {
    fn new() -> Result<Self, Error> {
        let start = catalog::PROCESS_START_TIME_SECONDS.create()?;
        start.set(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64());
        Ok(Self {
            cpu: catalog::PROCESS_CPU_SECONDS.create()?,
            memory: catalog::PROCESS_RESIDENT_MEMORY_BYTES.create()?,
            files: catalog::PROCESS_OPEN_FDS.create()?,
            threads: catalog::PROCESS_THREADS.create()?,
            start,
        })
    }

    fn collectors(&self) -> [&dyn Collector; 5] {
        [&self.cpu, &self.memory, &self.files, &self.threads, &self.start]
    }

    fn read(&self) {
        #[cfg(target_os = "linux")]
        if let Some(fields) = ProcStat::read() {
            let seconds = fields.ticks / rustix::param::clock_ticks_per_second() as f64;
            self.cpu.inc_by((seconds - self.cpu.get()).max(0.0));
            self.threads.set(fields.threads);
            self.memory.set(fields.pages * rustix::param::page_size() as f64);
        }
        if let Ok(files) = std::fs::read_dir("/proc/self/fd") {
            // One of the entries is the directory that is being read.
            self.files.set(files.count().saturating_sub(1) as f64);
        }
    }
}

/// The fields of `/proc/self/stat` that are used (proc_pid_stat(5)).
struct ProcStat {
    ticks: f64,
    threads: f64,
    pages: f64,
}

impl ProcStat {
    fn read() -> Option<Self> {
        let text = std::fs::read_to_string("/proc/self/stat").ok()?;
        // The process name may contain spaces and brackets, so fields are counted from its last bracket. The first one
        // there is field 3.
        let fields: Vec<&str> = text.rsplit_once(')')?.1.split_ascii_whitespace().collect();
        let field = |number: usize| fields.get(number - 3)?.parse::<f64>().ok();
        Some(Self { ticks: field(14)? + field(15)?, threads: field(20)?, pages: field(24)? })
    }
}

impl Collector for Process {
    fn desc(&self) -> Vec<&Desc> {
        self.collectors().into_iter().flat_map(|collector| collector.desc()).collect()
    }
    fn collect(&self) -> Vec<MetricFamily> {
        self.read();
        self.collectors().into_iter().flat_map(|collector| collector.collect()).collect()
    }
}

#[cfg(test)]
mod tests {
    use prometheus::IntCounterVec;

    use super::*;

    #[test]
    fn a_metric_with_many_labels_is_written_in_pieces_with_one_header() {
        let registry = Registry::new();
        let counter = Definition::<IntCounterVec>::new("a", &["number"], "b").register(&registry).unwrap();
        (0..150).for_each(|number| counter.with_label_values(&[number.to_string()]).inc());
        let pieces: Vec<_> = pieces(registry.gather(), Format::Text).collect();
        assert_eq!(pieces.len(), 3);
        let text = pieces.concat();
        assert!(text.starts_with("# HELP a b\n# TYPE a counter\n") && text.lines().count() == 152, "{text}");
    }

    #[test]
    fn a_scrape_names_build_and_process() {
        let text = String::from_utf8(render(&registry("gateway").unwrap())).unwrap();
        for part in
            ["isthmus_build_info{role=\"gateway\",version=", "process_resident_memory_bytes ", "process_open_fds "]
        {
            assert!(text.contains(part), "{part} in {text}");
        }
    }
}
