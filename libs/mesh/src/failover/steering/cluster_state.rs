//! The share of one cluster for one service: it falls with the current signals, and rises after a wait along a ramp.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{
    ClusterDecision, ClusterInputs,
    alternatives::{Candidate, Ruling},
    explanation::{Cause, Explanation},
};
use crate::{
    failover::{
        STABLE_TIME,
        breaker::{Breaker, BreakerDecision, Check, SavedBreaker},
        ramp::{Ramp, WindowMin},
        tiers::TierCluster,
        window::{RequestStats, Window},
    },
    failover_policy::{Failback, FailoverPolicy},
};

/// The state of a cluster that survives a restart. It has durations instead of times, because the clock of the next run
/// starts anew.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SavedState {
    /// The state of the circuit breaker.
    breaker: SavedBreaker,
    /// How many seconds ago the path was down, and the share at that time.
    #[serde(rename = "path")]
    path_min: Vec<(u64, f64)>,
    /// The same for unhealthy endpoints and for operations.
    #[serde(rename = "trouble")]
    health_min: Vec<(u64, f64)>,
}

/// A share with its position on the ramp.
#[derive(Clone, Debug)]
struct Share {
    ramp: Ramp,
    value: f64,
}

impl Share {
    /// Current problems limit the share itself, to `limit`. Recent problems limit how far it may rise, to `recent`.
    /// Returns true if they hold it back.
    fn advance(&mut self, now: Duration, limit: f64, recent: f64, ramp: Duration, may_rise: bool) -> bool {
        let most = if self.ramp.is_new() { limit } else { limit.min(recent.max(self.value)) };
        self.value = round_share(self.ramp.advance(now, most, ramp, may_rise));
        most < limit
    }
}

#[derive(Clone, Debug)]
pub(super) struct ClusterState {
    share: Share,
    /// The share that it would have without its breaker. It gets this share at once if no other cluster is better.
    share_without_breaker: Share,
    breaker: Breaker,
    /// The exceeded limit with which the current probe began. It stays the reason if the cluster is ejected.
    probed_for: Option<String>,
    /// The requests that its endpoints have declined.
    declines: Window,
    path_min: WindowMin,
    health_min: WindowMin,
    cause: Option<Cause>,
    since: Duration,
    /// The time of the last decision.
    decided_at: Duration,
    /// The state from the previous run. The first decision restores it.
    saved: Option<Box<SavedState>>,
}

impl ClusterState {
    pub(super) fn new(ramp: Ramp, value: f64, saved: Option<SavedState>) -> Self {
        let share = Share { ramp, value };
        Self {
            share_without_breaker: share.clone(),
            share,
            breaker: Breaker::default(),
            probed_for: None,
            declines: Window::default(),
            path_min: WindowMin::default(),
            health_min: WindowMin::default(),
            cause: None,
            since: Duration::ZERO,
            decided_at: Duration::ZERO,
            saved: saved.map(Box::new),
        }
    }

    /// Returns the last share, without the part of a probe.
    pub(super) fn share(&self) -> f64 {
        self.share.value
    }

    pub(super) fn is_kept(&self) -> bool {
        self.cause == Some(Cause::Kept)
    }

    pub(super) fn to_saved(&self) -> SavedState {
        self.saved.as_deref().cloned().unwrap_or_else(|| SavedState {
            breaker: self.breaker.to_saved(self.decided_at),
            path_min: self.path_min.to_saved(self.decided_at),
            health_min: self.health_min.to_saved(self.decided_at),
        })
    }

    pub(super) fn record_declines(&mut self, group: usize, now: Duration, requests: u64) {
        self.declines.add_from(group, now, &RequestStats { requests, ..RequestStats::default() });
    }

    /// Begins a decision with a check of the limits.
    pub(super) fn check(&mut self, now: Duration, window: &Window, policy: &FailoverPolicy) -> Check {
        self.decided_at = now;
        if let Some(saved) = self.saved.take() {
            self.breaker = Breaker::from_saved(now, saved.breaker);
            self.path_min = WindowMin::from_saved(now, &saved.path_min);
            self.health_min = WindowMin::from_saved(now, &saved.health_min);
        }
        if self.declines.is_silent(now) {
            self.declines = Window::default();
        }
        self.breaker.check(now, window, &policy.leave)
    }

    pub(super) fn candidate<'a>(&'a self, inputs: &'a ClusterInputs<'_>) -> Candidate<'a> {
        let Share { ramp, value } = &self.share_without_breaker;
        Candidate {
            name: &inputs.member.name,
            healthy: inputs.member.healthy,
            can_take_over: inputs.member.weight > 0 && max_share(inputs) > 0.0 && (*value > 0.0 || ramp.is_new()),
            is_left: self.share.value < *value,
            breaker: &self.breaker,
            check: &inputs.check,
            window: inputs.signals.window,
            declines: &self.declines,
        }
    }

    pub(super) fn decide(&mut self, inputs: &ClusterInputs<'_>) -> ClusterDecision {
        let ClusterInputs { now, member, policy, ref signals, .. } = *inputs;
        let Failback { after, ramp } = policy.failback;
        let after = after.max(STABLE_TIME);
        let (verdict, violation) = self.apply_ruling(inputs);
        let health = health_share(member, policy);
        // The failure detector has already waited for the stable time, and the breaker for its cooldown.
        let path_after = after.saturating_sub(STABLE_TIME);
        let path = self.path_min.update(now, if signals.failed_over { 0.0 } else { 1.0 }, path_after);
        let recent = path.min(self.health_min.update(now, health.min(signals.operations.0), after));
        self.share_without_breaker.advance(now, max_share(inputs), recent, ramp, true);
        let limit = if matches!(verdict, BreakerDecision::Eject(_)) { 0.0 } else { max_share(inputs) };
        let is_held_back = self.share.advance(now, limit, recent, ramp, !matches!(verdict, BreakerDecision::Hold(_)));
        let share = self.share.value;
        let rises_in =
            self.path_min.remaining(now, share, path_after).max(self.health_min.remaining(now, share, after));
        let cause = self.cause(inputs, &verdict, is_held_back && !rises_in.is_zero());
        if self.cause.replace(cause) != Some(cause) {
            self.since = now;
        }
        let explanation = Explanation {
            cluster: member,
            policy,
            signals,
            violation,
            ruling: &inputs.ruling,
            wait: self.breaker.retry_in(now).unwrap_or(rises_in),
            insufficient_data: self.breaker.insufficient_data(now, signals.window, &policy.leave),
        };
        let (reason, changes_when) = explanation.describe(cause);
        let share = without_probe(share, &inputs.ruling);
        ClusterDecision { cluster: member.clone(), share, reason, changes_when, since: self.since }
    }

    /// Returns the share after all ramps.
    pub(super) fn steady_share(&mut self, inputs: &ClusterInputs<'_>) -> f64 {
        let share = match self.apply_ruling(inputs).0 {
            BreakerDecision::Eject(_) => 0.0,
            BreakerDecision::Hold(_) if !self.share.ramp.is_new() => max_share(inputs).min(self.share.value),
            _ => max_share(inputs),
        };
        without_probe(share, &inputs.ruling)
    }

    /// Returns true if the last decision stays as it is without requests.
    pub(super) fn is_settled(&self) -> bool {
        let has_final_share = match self.cause {
            Some(Cause::Healthy) => self.share.value >= 1.0,
            Some(Cause::NoEndpoints) => self.share.value <= 0.0,
            _ => false,
        };
        has_final_share
            && self.saved.is_none()
            && self.path_min.is_constant()
            && self.health_min.is_constant()
            && self.breaker.to_saved(self.decided_at) == SavedBreaker::default()
    }

    /// Has the effect of all decisions until `now`, if the last one is settled.
    pub(super) fn keep(&mut self, now: Duration) {
        self.decided_at = now;
        self.share.ramp.keep(now);
        self.share_without_breaker.ramp.keep(now);
        self.path_min.keep(now);
        self.health_min.keep(now);
    }

    /// Returns the decision of the breaker after the ruling, and the limit that the cluster does not keep.
    fn apply_ruling(&mut self, inputs: &ClusterInputs<'_>) -> (BreakerDecision, String) {
        let mut check = inputs.check.clone();
        if let (Check::Exceeded(exceeded), Some(reason)) = (&mut check, self.probed_for.take()) {
            exceeded.reason = reason;
        }
        if inputs.ruling != Ruling::Breaker {
            // Along a ramp, most requests would stay in a worse cluster for many seconds.
            self.share = self.share_without_breaker.clone();
            let violation = self.breaker.overrule(check);
            self.probed_for = matches!(inputs.ruling, Ruling::Probe(_)).then(|| violation.clone());
            return (BreakerDecision::Allow, violation);
        }
        let verdict = self.breaker.follow(inputs.now, check, &inputs.policy.failback);
        let violation = match &verdict {
            BreakerDecision::Eject(reason) | BreakerDecision::Hold(reason) => reason.clone(),
            BreakerDecision::Allow => String::new(),
        };
        (verdict, violation)
    }

    fn cause(&self, inputs: &ClusterInputs<'_>, decision: &BreakerDecision, is_waiting: bool) -> Cause {
        let ClusterInputs { member, policy, signals, ruling, .. } = inputs;
        let is_reduced = self.share.value < 1.0;
        match decision {
            _ if signals.operations.0 < 1.0 => Cause::Operation,
            _ if signals.failed_over => Cause::FailedOver,
            _ if member.total == 0 => Cause::NoEndpoints,
            _ if member.healthy < policy.leave.healthy_at_least => Cause::TooFewHealthy,
            BreakerDecision::Eject(_) => Cause::Ejected,
            _ if matches!(ruling, Ruling::Probe(_)) => Cause::Probing,
            _ if matches!(ruling, Ruling::Keep { .. }) && self.share.value > 0.0 => Cause::Kept,
            _ if health_share(member, policy) < 1.0 => Cause::Unhealthy,
            BreakerDecision::Hold(_) if is_reduced => Cause::OnHold,
            _ if is_reduced && is_waiting => Cause::Waiting,
            _ if is_reduced => Cause::Recovering,
            _ => Cause::Healthy,
        }
    }
}

/// Returns the maximum share that the path, the endpoints and the operations allow.
fn max_share(ClusterInputs { member, policy, signals, .. }: &ClusterInputs<'_>) -> f64 {
    if signals.failed_over { 0.0 } else { health_share(member, policy).min(signals.operations.0) }
}

fn without_probe(share: f64, ruling: &Ruling) -> f64 {
    round_share(if let Ruling::Probe(part) = ruling { share * (1.0 - part) } else { share })
}

/// Rounds to thousandths, so that small differences cause no updates.
fn round_share(share: f64) -> f64 {
    (share * 1000.0).round() / 1000.0
}

/// Returns min(1, healthy part ÷ `healthyShare`), or 0 if fewer endpoints than `healthyAtLeast` are healthy.
fn health_share(member: &TierCluster, policy: &FailoverPolicy) -> f64 {
    let TierCluster { healthy, total, .. } = *member;
    if total == 0 || healthy < policy.leave.healthy_at_least {
        return 0.0;
    }
    (f64::from(healthy) / f64::from(total) / policy.leave.healthy_share).min(1.0)
}
