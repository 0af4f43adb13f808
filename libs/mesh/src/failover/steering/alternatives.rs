//! Lets the requests for a service leave a cluster that exceeds a limit only if another cluster is better.
//!
//! | the other clusters | the cluster that exceeds a limit |
//! | --- | --- |
//! | one is better | is ejected |
//! | one has had too few requests to tell | passes on a few requests as a probe, and is ejected if they do not tell either |
//! | none is better | is kept |
//!
//! An ejection ends early if all other clusters exceed a limit too and are no better, as when the move has overloaded
//! them. What a probe or such a move has shown is remembered, so that the requests do not go back and forth.

mod candidate;

use std::{collections::BTreeMap, time::Duration};

pub(super) use self::candidate::Candidate;
use self::candidate::Evidence;
use crate::{
    failover::{
        breaker::{BreakerDecision, Check},
        comparison::{Comparison, Excess},
        window::RequestStats,
    },
    name::ClusterName,
};

/// The requests a second of a probe: enough to judge a cluster in two seconds, and few enough for a small cluster.
const PROBE_RATE: f64 = 10.0;
/// The least part of the requests that a probe moves, because shares are rounded.
const MIN_PROBE_PART: f64 = 0.01;
/// How long a probe waits for the result of the next cluster.
const PROBE_TIME: Duration = Duration::from_secs(4);
/// A cluster that fails a larger part of its requests has too little to lose to wait for a probe.
const MAX_PROBED_ERROR_RATE: f64 = 0.5;
/// How long results are remembered at first. The time doubles whenever the other clusters prove no better again.
const MIN_MEMORY: Duration = Duration::from_secs(30);
const MAX_MEMORY: Duration = Duration::from_secs(300);

/// What becomes of a cluster whose breaker would eject it or has ejected it.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Ruling {
    /// The breaker decides.
    Breaker,
    /// This part of its requests goes on to the next cluster.
    Probe(f64),
    /// It gets its whole share.
    Keep {
        /// What is known of the other clusters.
        others: String,
        /// The time until they are tried again, if they are judged from memory.
        retry_in: Option<Duration>,
    },
}

/// What is known of the alternatives to the clusters of one service.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Alternatives {
    probe: Option<Probe>,
    memory: Option<Memory>,
    /// The number of times that the memory has doubled in this outage.
    doublings: u32,
    /// The outage is over at this time, unless a cluster is above a lower limit again.
    calm_at: Duration,
}

#[derive(Clone, Debug, PartialEq)]
struct Probe {
    /// The part that each probing cluster passes on.
    parts: BTreeMap<ClusterName, f64>,
    /// The number of clusters whose result is missing.
    unknown: usize,
    until: Duration,
}

#[derive(Clone, Debug, PartialEq)]
struct Memory {
    /// The results of the clusters that were no better, with the number of their healthy endpoints at that time.
    clusters: BTreeMap<ClusterName, (RequestStats, u32)>,
    /// True if the clusters had taken over all requests. Good results of fewer requests prove nothing then.
    is_under_load: bool,
    until: Duration,
}

/// A cluster that is above a limit or has been left, with what is known of each cluster that could take over.
struct Case<'a> {
    cluster: &'a Candidate<'a>,
    excess: Excess,
    others: Vec<(&'a Candidate<'a>, Evidence)>,
}

impl Case<'_> {
    fn count(&self, comparison: Comparison) -> usize {
        self.others.iter().filter(|(_, evidence)| evidence.comparison == comparison).count()
    }

    fn is_kept(&self) -> bool {
        // A cluster that has been left returns early only if the move has failed, not because the difference is small.
        let may_stay = matches!(self.cluster.check, Check::Exceeded(_))
            || self.others.iter().all(|(_, evidence)| evidence.is_above_limit);
        may_stay && self.count(Comparison::NoBetter) == self.others.len()
    }

    fn needs_probe(&self) -> bool {
        self.count(Comparison::Better) == 0 && self.count(Comparison::Unknown) > 0 && !self.cluster.is_left
    }

    fn describe_others(&self) -> String {
        let described: Vec<_> =
            self.others.iter().map(|(other, evidence)| evidence.describe(other.name, &self.excess)).collect();
        if described.is_empty() { "none can take its requests".into() } else { described.join(", ") }
    }
}

impl Alternatives {
    /// Returns the ruling on each of the clusters of the service, in their order.
    pub(super) fn rule(&mut self, now: Duration, clusters: &[Candidate<'_>]) -> Vec<Ruling> {
        self.forget(now, clusters);
        let mut rulings = vec![Ruling::Breaker; clusters.len()];
        // The only cluster of a service is ejected, and `whenNothingHealthy` then says what becomes of the requests.
        if clusters.len() < 2 {
            return rulings;
        }
        let cases: Vec<_> = clusters.iter().map(|cluster| self.case(now, cluster, clusters)).collect();
        let was_probing = self.probe.is_some();
        self.update_probe(now, cases.iter().flatten());
        let kept: Vec<_> = cases.iter().flatten().filter(|case| case.is_kept()).collect();
        self.remember(now, &kept, was_probing && self.probe.is_none());
        for (ruling, case) in rulings.iter_mut().zip(&cases) {
            let Some(case) = case else { continue };
            if case.is_kept() {
                let is_from_memory = case.others.iter().any(|(_, evidence)| evidence.is_remembered);
                let memory = self.memory.as_ref().filter(|_| is_from_memory);
                let retry_in = memory.map(|memory| memory.until.saturating_sub(now));
                *ruling = Ruling::Keep { others: case.describe_others(), retry_in };
            } else if let Some(part) = self.probe.as_ref().and_then(|probe| probe.parts.get(case.cluster.name)) {
                *ruling = Ruling::Probe(*part);
            }
        }
        rulings
    }

    fn forget(&mut self, now: Duration, clusters: &[Candidate<'_>]) {
        let is_allowed = |cluster: &Candidate<'_>| matches!(cluster.check, Check::Decided(BreakerDecision::Allow));
        if !clusters.iter().all(is_allowed) {
            self.calm_at = now + MIN_MEMORY;
        } else if now >= self.calm_at {
            *self = Self::default();
        }
        self.memory.take_if(|memory| now >= memory.until);
        if let Some(memory) = &mut self.memory {
            // A cluster that has got more endpoints may have room now.
            memory.clusters.retain(|name, (_, healthy)| {
                clusters.iter().any(|cluster| cluster.name == name && cluster.healthy <= *healthy)
            });
        }
    }

    fn case<'a>(&self, now: Duration, cluster: &'a Candidate<'a>, all: &'a [Candidate<'a>]) -> Option<Case<'a>> {
        let excess = cluster.excess(now)?;
        let others = all.iter().filter(|other| other.name != cluster.name && other.can_take_over);
        let with_evidence = |other: &'a Candidate<'a>| {
            let current = other.evidence(now, cluster, &excess);
            let remembered = self.memory.as_ref().and_then(|memory| {
                let (stats, _) = memory.clusters.get(other.name)?;
                let comparison = excess.compare(stats, true);
                let counts = match current.comparison {
                    Comparison::Better => memory.is_under_load,
                    Comparison::Unknown => true,
                    Comparison::NoBetter => !current.is_above_limit && comparison == Comparison::NoBetter,
                };
                counts.then_some(Evidence {
                    comparison,
                    stats: Some(*stats),
                    is_above_limit: true,
                    is_remembered: true,
                })
            });
            (other, remembered.unwrap_or(current))
        };
        Some(Case { cluster, excess, others: others.map(with_evidence).collect() })
    }

    fn update_probe<'a>(&mut self, now: Duration, cases: impl Iterator<Item = &'a Case<'a>>) {
        let previous = self.probe.take();
        // If a hard failure has been everywhere before, it probably still is.
        let may_wait = |case: &Case<'_>| self.doublings > 0 || case.excess.stats.error_rate() <= MAX_PROBED_ERROR_RATE;
        let probing: Vec<_> = cases.filter(|case| case.needs_probe() && may_wait(case)).collect();
        let Some(unknown) = probing.iter().map(|case| case.count(Comparison::Unknown)).max() else { return };
        let mut probe = previous.unwrap_or(Probe { parts: BTreeMap::new(), unknown, until: now + PROBE_TIME });
        if unknown < probe.unknown {
            probe.unknown = unknown;
            probe.until = now + PROBE_TIME;
        }
        let with_part = |case: &&Case<'_>| {
            // The part is chosen once, because the probe itself lowers the rate.
            let first = || (PROBE_RATE / case.cluster.rate(now)).clamp(MIN_PROBE_PART, 1.0);
            (case.cluster.name.clone(), probe.parts.get(case.cluster.name).copied().unwrap_or_else(first))
        };
        probe.parts = probing.iter().map(with_part).collect();
        self.probe = (now < probe.until).then_some(probe);
    }

    /// Remembers the results of the other clusters if their requests return to a kept cluster now.
    fn remember(&mut self, now: Duration, kept: &[&Case<'_>], has_probe_ended: bool) {
        let is_under_load = kept.iter().any(|case| case.cluster.is_left);
        let returning = kept.iter().filter(|case| if is_under_load { case.cluster.is_left } else { has_probe_ended });
        let others = returning.flat_map(|case| &case.others);
        let clusters: BTreeMap<_, _> = others
            .filter_map(|(other, evidence)| Some((other.name.clone(), (evidence.stats?, other.healthy))))
            .collect();
        if clusters.is_empty() {
            return;
        }
        // A move does more harm than a probe, so it is repeated later.
        let doublings = self.doublings.saturating_add(is_under_load.into());
        let until = now + MIN_MEMORY.saturating_mul(2u32.saturating_pow(doublings)).min(MAX_MEMORY);
        self.doublings = self.doublings.saturating_add(1);
        let mut memory = self.memory.take().unwrap_or(Memory { clusters: BTreeMap::new(), is_under_load, until });
        memory.clusters.extend(clusters);
        memory.is_under_load |= is_under_load;
        memory.until = until;
        self.memory = Some(memory);
    }
}

#[cfg(test)]
mod tests;
