//! Stops drills that do harm. Each cluster stops a drill for itself if more requests to a service fail than before, if
//! more are denied or rejected, if a service misses an objective, or if no cluster can serve a service any more. So no
//! operator has to watch a drill. The drills of one command, such as those of a region, stop together.

use std::{collections::BTreeMap, time::Duration};

use isthmus_mesh::{
    failover::drill::{self, RequestCounts},
    name::{ClusterName, ServiceName},
    objective::{Indicator, Objective},
    statement::operation::Action,
};
use serde::{Deserialize, Serialize};

use super::{Operations, RefreshInputs, TrackedOperation, events::OperationEvent, to_history};
use crate::failover::history::History;

/// Requests that fail in this time after the start of a drill may have been sent before it, and do not count.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// The state of a service before a drill.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Baseline {
    /// The results of its requests.
    #[serde(rename = "shown")]
    pub requests: RequestCounts,
    /// The same with slow requests as failed ones, if it has an objective for latency.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slow: Option<RequestCounts>,
    /// True if a cluster could serve it.
    #[serde(rename = "placed")]
    pub routable: bool,
}

/// The baseline of each service.
pub type Baselines = BTreeMap<ServiceName, Baseline>;

/// The denied and rejected ones among the requests of each [`Baseline`]. Services without any are left out.
pub(super) type Rejected = BTreeMap<ServiceName, u64>;

pub(super) fn rejected_before(traffic: &dyn Traffic) -> Rejected {
    let counts = traffic.services().into_iter().map(|service| (traffic.rejected_before(&service), service));
    counts.filter(|(count, _)| *count > 0).map(|(count, service)| (service, count)).collect()
}

/// The current traffic, as drills are judged by it.
pub trait Traffic {
    /// Returns the state of all services, for a drill that starts now.
    fn baselines(&self) -> Baselines;

    /// Returns the services that this cluster knows.
    fn services(&self) -> Vec<ServiceName>;

    /// Returns the objectives of a service.
    fn objectives(&self, service: &ServiceName) -> &[Objective];

    /// Returns the results of requests to a service for each of [`drill::WINDOWS`], without those before `since`.
    fn request_counts(&self, service: &ServiceName, indicator: Indicator, since: Duration) -> Vec<RequestCounts>;

    /// Returns how many of the requests of the baseline of a service were denied or rejected.
    fn rejected_before(&self, _service: &ServiceName) -> u64 {
        0
    }

    /// Returns how many of the requests of [`Traffic::request_counts`] were denied or rejected.
    fn rejected(&self, _service: &ServiceName, _since: Duration) -> Vec<u64> {
        vec![]
    }

    /// Returns true if a cluster can serve the service.
    fn is_routable(&self, service: &ServiceName) -> bool;

    /// Returns true if the service can be served now, but not without `cluster`.
    fn depends_on(&self, service: &ServiceName, cluster: &ClusterName) -> bool;
}

impl Operations {
    /// Stops the drills that do harm. Returns true if there were any.
    pub(super) fn abort_failing_drills(&mut self, inputs: &RefreshInputs<'_>, history: &mut History) -> bool {
        let has_aborted = self.abort_drills(inputs, history, |operations, key, drill| {
            let unknown = Baselines::new();
            let baselines = operations.saved.baselines.get(key).unwrap_or(&unknown);
            let rejected = operations.saved.rejected_before.get(key);
            abort_reason(inputs.traffic, drill.operation.action.cluster(), drill, baselines, rejected)
        });
        // This runs even if no drill has just stopped, because the drills of a command arrive one by one.
        has_aborted | self.abort_drills(inputs, history, |operations, key, _| operations.reason_of_group(key))
    }

    /// Stops each running drill for which there is a reason. Returns true if there were any.
    fn abort_drills(
        &mut self,
        inputs: &RefreshInputs<'_>,
        history: &mut History,
        find_reason: impl Fn(&Self, &str, &TrackedOperation) -> Option<String>,
    ) -> bool {
        let mut aborted = vec![];
        for (key, tracked) in &self.tracked {
            let is_running = matches!(tracked.operation.action, Action::Drill { .. })
                && tracked.applies_here
                && !self.saved.aborted.contains_key(key)
                && !self.saved.expired.contains(key)
                && tracked.elapsed(inputs.at.now) < tracked.operation.duration;
            if is_running && let Some(reason) = find_reason(self, key, tracked) {
                history.add(to_history(tracked, &OperationEvent::Aborted(&reason), inputs.at.unix_ms));
                aborted.push((key.clone(), reason));
            }
        }
        let has_aborted = !aborted.is_empty();
        self.saved.aborted.extend(aborted);
        has_aborted
    }

    /// Returns the reason for which another drill of the same command was stopped.
    fn reason_of_group(&self, key: &str) -> Option<String> {
        self.saved.aborted.iter().find(|(other, _)| self.are_in_one_group(key, other)).map(|(_, reason)| reason.clone())
    }
}

/// Returns the reason to stop a drill, from the first service that has one.
fn abort_reason(
    traffic: &dyn Traffic,
    cluster: &ClusterName,
    drill: &TrackedOperation,
    baselines: &Baselines,
    rejected_before: Option<&Rejected>,
) -> Option<String> {
    let since = drill.since + SETTLE_TIME;
    traffic.services().into_iter().find_map(|service| {
        let baseline = baselines.get(&service).copied().unwrap_or_default();
        if traffic.depends_on(&service, cluster) {
            return Some(format!("only {cluster} can serve {service}"));
        }
        if baseline.routable && !traffic.is_routable(&service) {
            return Some(format!("no cluster can serve {service} any more"));
        }
        let windows = |indicator| traffic.request_counts(&service, indicator, since);
        let missed = |objective: &Objective| {
            let before = match objective.indicator {
                Indicator::Availability => baseline.requests,
                Indicator::Latency(_) => baseline.slow?,
            };
            drill::objective_stop_reason(objective, &before, windows(objective.indicator))
        };
        let requests = windows(Indicator::Availability);
        let more_rejected = || {
            let failed = rejected_before.and_then(|all| all.get(&service)).copied().unwrap_or(0);
            let during = requests.iter().zip(traffic.rejected(&service, since));
            let during = during.map(|(all, failed)| RequestCounts { failed: failed.min(all.requests), ..*all });
            drill::rejection_stop_reason(&RequestCounts { failed, ..baseline.requests }, during)
        };
        let reason = drill::stop_reason(&baseline.requests, requests.iter().copied())
            .or_else(more_rejected)
            .or_else(|| traffic.objectives(&service).iter().find_map(missed))?;
        Some(format!("{service}: {reason}"))
    })
}
