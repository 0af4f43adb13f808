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
use prometheus::{IntCounter, IntCounterVec, Registry};

pub(super) use self::recorder::Recorder;
use self::store::Store;
use super::{decisions::DecisionCounter, istio::IstioMetrics};
use crate::{metrics::catalog, telemetry::family::FAMILIES};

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
    pub(crate) moves: IntCounterVec,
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
        istio_build(registry, "proxy")?;
        Ok(Self {
            stores: FAMILIES.iter().map(Store::new).collect(),
            eviction: eviction_seconds.map_or(DEFAULT_EVICTION, |seconds| Duration::from_secs(seconds.get().into())),
            overflow: catalog::METRICS_OVERFLOW.register(registry)?,
            istio: IstioMetrics::new(registry)?,
            refused: catalog::REFUSED.register(registry)?,
            limited: catalog::LIMITED_REQUESTS.register(registry)?,
            declined: catalog::DECLINED_REQUESTS.register(registry)?,
            authorization: DecisionCounter::new(catalog::AUTHORIZATION.register(registry)?),
            terminated: catalog::TERMINATED.register(registry)?,
            script_failures: catalog::SCRIPT_FAILURES.register(registry)?,
            udp_flows: catalog::UDP_FLOWS.register(registry)?,
            udp_datagrams: catalog::UDP_DATAGRAMS.register(registry)?,
            udp_dropped: catalog::UDP_DROPPED.register(registry)?,
            retries: catalog::RETRIES.register(registry)?,
            hedges: catalog::HEDGES.register(registry)?,
            moves: catalog::MOVES.register(registry)?,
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
