//! The metrics of all pods in one scrape, and what each pod takes of the node.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_runtime::metrics::{Format, Pending, Pieces, Source};
use prometheus::{
    IntGaugeVec,
    core::{Collector, Desc},
    proto::MetricFamily,
};

use super::status::{POD_LABEL, Phase, Status, Statuses};
use crate::{
    metrics::node::{POD_CPU_SECONDS, POD_THROTTLED, PROXY_PODS},
    telemetry::Metrics,
};

/// The metrics that are in the registries of the pods, and those about the pods.
pub(super) struct PodCollector {
    statuses: Statuses,
    pods: IntGaugeVec,
}

impl PodCollector {
    pub(super) fn new(statuses: Statuses) -> prometheus::Result<Self> {
        Ok(Self { statuses, pods: PROXY_PODS.create()? })
    }
}

impl Collector for PodCollector {
    fn desc(&self) -> Vec<&Desc> {
        self.pods.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let all = self.statuses.all();
        for phase in Phase::ALL {
            let count = all.iter().filter(|status| *status.phase.lock() == phase).count();
            self.pods.with_label_values(&[phase.as_str()]).set(count.try_into().unwrap_or(i64::MAX));
        }
        let newest = self.statuses.newest();
        let mut families = self.pods.collect();
        match usage(&newest) {
            Ok(usage) => families.extend(usage),
            Err(error) => tracing::debug!(%error, "the usage of pods cannot be collected"),
        }
        let workloads = newest.values().filter_map(|status| status.workload.get());
        families.extend(workloads.flat_map(|workload| workload.registry.gather()));
        families
    }
}

fn usage(pods: &BTreeMap<String, Arc<Status>>) -> prometheus::Result<Vec<MetricFamily>> {
    let time = POD_CPU_SECONDS.create()?;
    let throttled = POD_THROTTLED.create()?;
    for (pod, status) in pods {
        let Status { account, connections, .. } = &**status;
        time.with_label_values(&[pod]).inc_by(account.time().as_secs_f64());
        throttled.with_label_values(&[pod.as_str(), "cpu"]).inc_by(account.passed_over());
        throttled.with_label_values(&[pod.as_str(), "connections"]).inc_by(connections.refused());
        throttled.with_label_values(&[pod.as_str(), "memory"]).inc_by(account.memory.budget.throttled());
    }
    Ok([time.collect(), throttled.collect()].concat())
}

/// Istio's standard metrics of all pods.
pub(super) struct PodSeries(pub(super) Statuses);

impl Source for PodSeries {
    fn pieces(&self, format: Format) -> Pending<'_, Pieces> {
        let labelled =
            |(pod, status): (String, Arc<Status>)| Some((label(&pod), status.workload.get()?.metrics.clone()));
        let workloads: Vec<_> = self.0.newest().into_iter().filter_map(labelled).collect();
        Box::pin(std::future::ready(Metrics::merged_text(&workloads, format)))
    }
}

/// Returns the text of a pod's label. The names of pods and namespaces have no character that needs an escape.
pub(super) fn label(pod: &str) -> Arc<str> {
    format!("{POD_LABEL}=\"{pod}\"").into()
}
