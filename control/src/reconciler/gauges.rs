//! The gauges of cluster health and failover. They are read when Prometheus asks, so without one they cost nothing.

use std::time::{Duration, Instant};

use isthmus_mesh::{
    failover::steering::traffic_split, internal::fair_share, model::ClusterHealth, name::ClusterName,
    statement::Content,
};
use isthmus_runtime::metrics::{Format, Gauges, Pending, Pieces, Source, pieces};
use tokio::sync::Mutex;

use super::{Handle, Input, Reconciler, steering::health_label};
use crate::metrics::catalog;

/// Time for which scrapes get the same values, because anybody may scrape.
const MAX_AGE: Duration = Duration::from_secs(2);
/// Time after which a scrape goes on without a busy reconciler.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The most services that are named in a label.
const MAX_SERVICES: usize = 500;

const HEALTH_STATES: [ClusterHealth; 7] = [
    ClusterHealth::Healthy,
    ClusterHealth::Recovering,
    ClusterHealth::FederationDown,
    ClusterHealth::ControlUnreachable,
    ClusterHealth::PathDown,
    ClusterHealth::Down,
    ClusterHealth::Unknown,
];

/// Asks the reconciler for its gauges.
pub struct GaugeSource {
    reconciler: Handle,
    last: Mutex<Option<(Instant, Gauges)>>,
}

impl GaugeSource {
    /// Creates the source.
    #[must_use]
    pub fn new(reconciler: Handle) -> Self {
        Self { reconciler, last: Mutex::default() }
    }

    async fn read(&self) -> Option<Gauges> {
        let mut last = self.last.lock().await;
        if last.as_ref().is_none_or(|(at, _)| at.elapsed() > MAX_AGE) {
            let gauges = self.reconciler.ask(Input::ReadGauges).await?;
            *last = Some((Instant::now(), gauges));
        }
        last.as_ref().map(|(_, gauges)| gauges.clone())
    }
}

impl Source for GaugeSource {
    fn pieces(&self, format: Format) -> Pending<'_, Pieces> {
        Box::pin(async move {
            let gauges = tokio::time::timeout(TIMEOUT, self.read()).await.ok().flatten();
            pieces(gauges.unwrap_or_default().families(), format)
        })
    }
}

impl Reconciler {
    pub(super) fn gauges(&self) -> Gauges {
        let mut gauges = Gauges::default();
        self.add_cluster_gauges(&mut gauges);
        self.add_service_gauges(&mut gauges);
        self.add_demand_gauges(&mut gauges);
        let operations = self.failover.operation_rows(self.timestamps().now);
        for verb in ["drain", "drainZone", "evacuate", "pin", "drill"] {
            let count = operations.iter().filter(|row| row.applies_here && row.verb == verb).count();
            gauges.set(&catalog::OPERATIONS, &[verb], count as f64);
        }
        gauges
    }

    fn add_cluster_gauges(&self, gauges: &mut Gauges) {
        for cluster in &self.outputs.findings.borrow().offline {
            gauges.set(&catalog::CLUSTER_OFFLINE, &[cluster.as_str()], 1.0);
        }
        // A cluster without gateways and without a path is a witness, which serves no requests.
        for row in
            self.cluster_rows().iter().filter(|row| !row.is_local && (row.tunnels > 0 || !row.gateways.is_empty()))
        {
            let cluster = row.name.as_str();
            for state in HEALTH_STATES {
                gauges.set(&catalog::CLUSTER_HEALTH, &[cluster, health_label(state)], state == row.health);
            }
            gauges.set(&catalog::CLUSTER_SHARE_RATIO, &[cluster], row.share);
            if let Some(age) = row.heartbeat_age_ms {
                gauges.set(&catalog::HEARTBEAT_AGE_SECONDS, &[cluster], age as f64 / 1e3);
            }
        }
    }

    /// Adds the demand of other clusters for each exported service. Of too many services, the idle ones are left out.
    fn add_demand_gauges(&self, gauges: &mut Gauges) {
        let mut rates = vec![];
        for (_, content) in self.compiled.contents.iter() {
            let Content::Export(export) = content.as_ref() else { continue };
            // A cluster whose control is away may still send requests, so its last demand counts until it is failed over.
            let counts = |importer: &ClusterName| {
                export.consumers.include(importer)
                    && self.health.health_of(importer).is_some_and(|(failed_over, ..)| !failed_over)
            };
            rates.push((&export.service, self.failover.demand.of_importers(&export.service, counts)));
        }
        rates.sort_by(|(_, a), (_, b)| b.total_cmp(a));
        fair_share::interleave(&mut rates, |(service, _)| service.namespace());
        for (service, rate) in rates.into_iter().take(MAX_SERVICES) {
            gauges.set(&catalog::DEMAND_REQUESTS_PER_SECOND, &[&service.to_string()], rate);
        }
    }

    fn add_service_gauges(&self, gauges: &mut Gauges) {
        let mut normal = 0;
        let mut failed_over = vec![];
        let mut unavailable = 0;
        for (service, failover) in self.compiled.failover_by_service.iter() {
            let tiers = self.failover.steering.tiers(service);
            let preferred = tiers.iter().find(|tier| tier.clusters.iter().any(|one| one.cluster.total > 0));
            let Some(preferred) = preferred else { continue };
            let split = traffic_split(tiers, failover.policy.when_nothing_healthy);
            let is_preferred = |name: &str| preferred.clusters.iter().any(|one| one.cluster.name.as_str() == name);
            let steered = split.iter().map(|(name, part)| (name.as_str(), part));
            let spilled = self.spilled(service).into_iter().flatten().map(|(name, part)| (name.as_str(), part));
            let moved: f64 = steered.chain(spilled).filter(|(name, _)| !is_preferred(name)).map(|(_, part)| part).sum();
            if moved > 0.0 {
                failed_over.push((service, moved));
            } else if split.values().any(|part| *part > 0.0) {
                normal += 1;
            } else {
                unavailable += 1;
            }
        }
        fair_share::interleave(&mut failed_over, |(service, _)| service.namespace());
        for (service, moved) in failed_over.iter().take(MAX_SERVICES) {
            gauges.set(&catalog::FAILOVER_RATIO, &[&service.to_string()], moved.min(1.0));
        }
        for (state, count) in [("normal", normal), ("failed_over", failed_over.len()), ("unavailable", unavailable)] {
            gauges.set(&catalog::SERVICES, &[state], count as f64);
        }
    }
}
