//! The loss of each cluster and of each region, and the matrix of services and these scenarios.

use std::collections::BTreeMap;

use crate::{
    api::{Readiness, ReadinessReport, ReadinessScenario, ReadinessState, ServiceReadiness},
    simulation::{FailureDomain, Model, Trial},
    state::{State, track_record::WEEK_MS},
};

/// The summaries at one moment. Trying every cluster of a large mesh takes seconds, for which the dashboard need not wait.
#[derive(Debug)]
pub struct Snapshot(pub(crate) State);

impl Snapshot {
    /// Returns what the loss of each cluster and of each region would do.
    #[must_use]
    pub fn readiness(&self) -> Readiness {
        let state = &self.0;
        let model = Model::new(state);
        let mut scenarios = vec![];
        let mut rows = BTreeMap::<String, BTreeMap<_, _>>::new();
        for domain in FailureDomain::all(state) {
            let report = Trial::report(&model, &domain);
            for (service, cell) in column(&report) {
                rows.entry(service.to_owned()).or_default().insert(domain.name.clone(), cell);
            }
            let clusters = domain.clusters.iter().map(ToString::to_string).collect();
            scenarios.push(ReadinessScenario { name: domain.name, clusters, report });
        }
        let mut services: Vec<_> =
            rows.into_iter().map(|(service, cells)| ServiceReadiness { service, cells }).collect();
        services.sort_by_cached_key(|row| row.cells.values().min().copied());
        Readiness {
            at_ms: state.now_ms,
            scenarios,
            services,
            checked_calls: checked_calls(state),
            calls_since_ms: calls_since_ms(state),
        }
    }
}

/// Returns the state of each service that is affected or has a finding.
fn column(report: &ReadinessReport) -> BTreeMap<&str, ReadinessState> {
    let general = report.findings.iter().find(|finding| finding.service.is_none());
    let best = general.map_or(ReadinessState::Ready, |finding| finding.state);
    let mut cells: BTreeMap<&str, _> = report.verdicts.keys().map(|service| (service.as_str(), best)).collect();
    for finding in &report.findings {
        let Some(service) = &finding.service else { continue };
        let cell = cells.entry(service).or_insert(best);
        *cell = finding.state.min(*cell);
    }
    cells
}

pub(super) fn checked_calls(state: &State) -> u64 {
    state.names().filter_map(|name| state.rehearsal(name)).fold(0, |sum, one| sum.saturating_add(one.checked_calls))
}

pub(super) fn calls_since_ms(state: &State) -> Option<u64> {
    let youngest = state.names().filter_map(|name| state.rehearsal(name)?.calls_since_ms).max()?;
    Some(youngest.clamp(state.now_ms.saturating_sub(WEEK_MS), state.now_ms))
}
