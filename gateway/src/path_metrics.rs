//! Keeps the gauges of the paths up to date. Only what has changed is written, because a large mesh has about eight series
//! for each cluster, and most of them stay the same for days.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::name::ClusterName;
use isthmus_runtime::wall_clock::{millis, unix_ms};

use crate::{
    metrics::{Metrics, gauge_value},
    path::State,
    transport::Transport,
    tunnels::PathDetails,
};

const STATES: [State; 4] = [State::Up, State::Draining, State::Suspect, State::Lost];

/// What the gauges say of each cluster.
#[derive(Default)]
pub(crate) struct PathMetrics(BTreeMap<ClusterName, Shown>);

/// The values of a path that change rarely.
#[derive(PartialEq)]
struct Shown {
    state: State,
    tunnels: u32,
    transport: Transport,
    transport_cause: &'static str,
    /// In Unix seconds.
    transport_since: u64,
    findings: BTreeSet<String>,
}

impl PathMetrics {
    pub(crate) fn update(&mut self, metrics: &Metrics, paths: &BTreeMap<ClusterName, PathDetails>) {
        for (cluster, shown) in self.0.extract_if(.., |cluster, _| !paths.contains_key(cluster)) {
            shown.remove(metrics, cluster.as_str());
        }
        let now_ms = unix_ms();
        for (cluster, path) in paths {
            let next = Shown::new(path, now_ms);
            if self.0.get(cluster) != Some(&next) {
                self.0.get(cluster).inspect(|shown| shown.remove(metrics, cluster.as_str()));
                next.write(metrics, cluster.as_str());
                self.0.insert(cluster.clone(), next);
            }
            if path.tunnels > 0 {
                metrics.path_rtt.with_label_values(&[cluster.as_str()]).set(path.status.rtt_us as f64 / 1e6);
                metrics.path_loss.with_label_values(&[cluster.as_str()]).set(f64::from(path.loss_ppm) / 1e6);
            }
        }
    }
}

impl Shown {
    fn new(path: &PathDetails, now_ms: u64) -> Self {
        Self {
            state: path.status.state,
            tunnels: path.tunnels,
            transport: path.transport,
            transport_cause: path.transport_cause,
            transport_since: now_ms.saturating_sub(millis(path.transport_age)) / 1000,
            findings: path.findings.iter().map(|finding| finding.kind.clone()).collect(),
        }
    }

    fn write(&self, metrics: &Metrics, cluster: &str) {
        metrics.tunnels.with_label_values(&[cluster]).set(i64::from(self.tunnels));
        for state in STATES {
            metrics.path_state.with_label_values(&[cluster, state.as_str()]).set(i64::from(state == self.state));
        }
        let labels = [cluster, self.transport.as_str(), self.transport_cause];
        metrics.transport_since.with_label_values(&labels).set(gauge_value(self.transport_since));
        for kind in &self.findings {
            metrics.path_findings.with_label_values(&[cluster, kind]).set(1);
        }
    }

    /// Removing fails only for a series that does not exist, such as the round trip of a path without a tunnel.
    fn remove(&self, metrics: &Metrics, cluster: &str) {
        let _ = metrics.tunnels.remove_label_values(&[cluster]);
        let _ = metrics.path_rtt.remove_label_values(&[cluster]);
        let _ = metrics.path_loss.remove_label_values(&[cluster]);
        for state in STATES {
            let _ = metrics.path_state.remove_label_values(&[cluster, state.as_str()]);
        }
        let _ = metrics.transport_since.remove_label_values(&[cluster, self.transport.as_str(), self.transport_cause]);
        for kind in &self.findings {
            let _ = metrics.path_findings.remove_label_values(&[cluster, kind]);
        }
    }
}
