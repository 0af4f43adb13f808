//! The problems and the burn rates as gauges. They are read when Prometheus asks.

use std::time::Duration;

use isthmus_dashboard::Dashboard;
use isthmus_mesh::duration::format_duration;
use isthmus_runtime::metrics::{Format, Gauges, Pending, Pieces, Source, pieces};
use serde::Serialize;

use super::Observer;
use crate::metrics::catalog;

/// Time after which a scrape goes on without them.
const TIMEOUT: Duration = Duration::from_secs(2);

impl Source for Observer {
    fn pieces(&self, format: Format) -> Pending<'_, Pieces> {
        Box::pin(async move {
            let gauges = tokio::time::timeout(TIMEOUT, self.answer(gauges)).await;
            pieces(gauges.ok().and_then(Result::ok).unwrap_or_default().families(), format)
        })
    }
}

/// Returns the name of a variant in the API.
fn label(variant: impl Serialize) -> String {
    serde_json::to_value(variant).ok().and_then(|name| Some(name.as_str()?.to_owned())).unwrap_or_default()
}

fn gauges(dashboard: &Dashboard) -> Gauges {
    let mut gauges = Gauges::default();
    for problem in dashboard.problems() {
        let cluster = problem.cluster.as_deref().unwrap_or_default();
        let service = problem.service.as_deref().unwrap_or_default();
        gauges.set(&catalog::PROBLEMS, &[&label(problem.kind), &label(problem.level), cluster, service], 1.0);
    }
    for (service, objectives) in dashboard.objectives() {
        for (name, burn) in objectives.iter().flat_map(|one| one.burn_rates.iter().map(|burn| (&one.name, burn))) {
            let window = format_duration(Duration::from_millis(burn.window_ms));
            gauges.set(&catalog::SLO_BURN_RATE, &[service.as_str(), name, &window], burn.rate.unwrap_or_default());
        }
    }
    gauges
}
