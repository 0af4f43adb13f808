//! Istio's standard metrics, and the sidecar's own.
//!
//! ```text
//! record ──► recorder: a worker's cache ──(miss)──► label_set: the labels as text ──► series: shared values ──► text
//! ```
//! A request costs one lookup in its worker's cache and some atomic additions. It takes no lock and reads no label.

mod label_set;
mod recorder;
mod store;
mod text;

use std::{num::NonZeroU32, sync::Arc, time::Duration};

use isthmus_runtime::metrics::{Format, Pending, Pieces, Source, istio_build};
use prometheus::{IntCounter, IntCounterVec, Opts, Registry};

pub(super) use self::recorder::Recorder;
use self::store::Store;
use super::{decisions::DecisionCounter, istio::IstioMetrics};
use crate::telemetry::family::FAMILIES;

/// Time without use after which a label set is forgotten, unless the configuration says otherwise.
const DEFAULT_EVICTION: Duration = Duration::from_secs(3600);

/// The metrics of one workload.
#[derive(Clone)]
pub(crate) struct Metrics {
    stores: Arc<[Store]>,
    pub(super) eviction: Duration,
    overflow: IntCounter,
    pub(crate) refused: IntCounterVec,
    pub(crate) retries: IntCounterVec,
    pub(crate) hedges: IntCounterVec,
    pub(crate) limited: IntCounterVec,
    pub(crate) declined: IntCounterVec,
    pub(crate) authorization: DecisionCounter,
    pub(crate) terminated: IntCounterVec,
    pub(crate) script_failures: IntCounterVec,
    pub(crate) udp_flows: IntCounterVec,
    pub(crate) udp_datagrams: IntCounterVec,
    pub(crate) udp_dropped: IntCounterVec,
    pub(crate) istio: IstioMetrics,
}

impl Metrics {
    pub(crate) fn new(registry: &Registry, eviction_seconds: Option<NonZeroU32>) -> Result<Self, prometheus::Error> {
        let counter = |name: &str, help: &str, labels: &[&str]| {
            let counter = IntCounterVec::new(Opts::new(name, help), labels)?;
            registry.register(Box::new(counter.clone()))?;
            Ok::<_, prometheus::Error>(counter)
        };
        let help = "Requests and connections that count under the labels `other`.";
        let overflow = IntCounter::new("isthmus_proxy_metrics_overflow_total", help)?;
        registry.register(Box::new(overflow.clone()))?;
        istio_build(registry, "proxy")?;
        Ok(Self {
            stores: FAMILIES.iter().map(Store::new).collect(),
            eviction: eviction_seconds.map_or(DEFAULT_EVICTION, |seconds| Duration::from_secs(seconds.get().into())),
            overflow,
            istio: IstioMetrics::new(registry)?,
            refused: counter(
                "isthmus_proxy_refused_total",
                "Refused connections, by port and reason.",
                &["port", "reason"],
            )?,
            limited: counter(
                "isthmus_limited_requests_total",
                "Requests and connections that exceeded the rate limit of a cluster.",
                &["destination_service", "destination_cluster"],
            )?,
            declined: counter(
                "isthmus_declined_requests_total",
                "Requests that an endpoint declined, by the state of its application.",
                &["destination_service", "destination_cluster", "reason"],
            )?,
            authorization: DecisionCounter::new(counter(
                "isthmus_proxy_authorization_total",
                "Decisions of authorization policies on requests and TCP connections.",
                &DecisionCounter::LABELS,
            )?),
            terminated: counter(
                "isthmus_proxy_terminated_total",
                "Open requests and connections that a change of policies or trust has ended.",
                &["reason"],
            )?,
            script_failures: counter(
                "isthmus_proxy_script_failures_total",
                "Runs of Lua scripts that raised an error or exceeded a limit, by reason.",
                &["reason"],
            )?,
            udp_flows: counter(
                "isthmus_proxy_udp_flows_total",
                "UDP flows that were opened, by the cluster of their endpoint.",
                &["destination_service", "destination_cluster"],
            )?,
            udp_datagrams: counter(
                "isthmus_proxy_udp_datagrams_total",
                "UDP datagrams that were passed on, by direction.",
                &["destination_service", "direction"],
            )?,
            udp_dropped: counter(
                "isthmus_proxy_udp_dropped_total",
                "UDP datagrams that were dropped, by reason.",
                &["reason"],
            )?,
            retries: counter("isthmus_proxy_retries_total", "Failed attempts, by response flag.", &["why"])?,
            hedges: counter(
                "isthmus_proxy_hedges_total",
                "Requests that were sent elsewhere because their tunnel was silent, by result.",
                &["result"],
            )?,
        })
    }

    fn text(&self, format: Format) -> Pieces {
        Self::merged_text(&[("".into(), self.clone())], format)
    }

    /// Returns the metrics of several workloads, each with the text of a label that tells its series from the others'.
    pub(crate) fn merged_text(workloads: &[(Arc<str>, Self)], format: Format) -> Pieces {
        let of_family = |(index, family)| {
            let mut all = vec![];
            for (label, metrics) in workloads {
                let series = metrics.stores.get(index).map(Store::all).unwrap_or_default();
                all.extend(series.into_iter().map(|series| (Arc::clone(label), series)));
            }
            text::pieces(family, all, format)
        };
        let families: Vec<_> = FAMILIES.iter().enumerate().map(of_family).collect();
        Box::new(families.into_iter().flatten())
    }
}

impl Source for Metrics {
    fn pieces(&self, format: Format) -> Pending<'_, Pieces> {
        Box::pin(std::future::ready(self.text(format)))
    }
}

#[cfg(test)]
mod tests;
