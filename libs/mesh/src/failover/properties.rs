//! Properties of the whole decision, from policies and signals over tiers and shares to the priorities of a sidecar.

mod cases;
mod chain;

use std::{collections::BTreeSet, time::Duration};

use proptest::{collection::vec, prelude::*};

use self::{
    cases::{history, leave, written},
    chain::{Chain, NAMES, Observed, Outcome, REQUESTS, TOTAL, name, region},
};
use super::{
    TICK,
    breaker::{Breaker, BreakerDecision},
    window::{RequestStats, Window},
};
use crate::{
    failover_policy::{Constraints, Failback, FailoverPolicy, WhenNothingHealthy},
    name::ClusterName,
    request::priority::{PriorityList, Scope},
};

/// Returns true if a policy allows traffic to a cluster. It is written differently from
/// [`tiers::build`](super::tiers::build), to check it.
fn is_allowed(policy: &FailoverPolicy, index: usize) -> bool {
    let Constraints { regions, never } = &policy.constraints;
    let same = region(index) == region(0) && regions.iter().any(|member| member == "@SameAsImporter@");
    !never.contains(&name(index))
        && (regions.is_empty() || same || regions.iter().any(|member| member == region(index)))
}

/// Returns all clusters that a request may reach, whatever the random number is.
fn reachable(priorities: &PriorityList) -> BTreeSet<ClusterName> {
    let at = |index: usize| match &priorities.priorities()[index].scope {
        Scope::Remote(cluster) => cluster.clone(),
        _ => name(0),
    };
    let draws = (0..64u64).map(|nth| nth << 58 | u64::from(u32::MAX));
    let chosen: BTreeSet<usize> = draws.filter_map(|draw| priorities.choose(draw)).collect();
    chosen.into_iter().flat_map(|chosen| std::iter::once(chosen).chain(priorities.fallbacks(chosen))).map(at).collect()
}

proptest! {
    #[test]
    fn traffic_sums_to_one_if_any_cluster_may_be_used(written in written(), history in history()) {
        let mut chain = Chain::new(&written);
        for observed in history {
            let decided = chain.tick(&observed);
            let members = || decided.tiers.iter().flat_map(|tier| &tier.clusters);
            let any = match written.0.when_nothing_healthy {
                None => members().any(|member| member.cluster.healthy > 0),
                Some(WhenNothingHealthy::TryAll) => members().any(|member| member.cluster.total > 0),
                Some(WhenNothingHealthy::Fail) => decided.tiers.iter().any(|tier| {
                    let has_part = tier.clusters.iter().any(|member| member.cluster.weight > 0 && member.share > 0.0);
                    tier.share > 0.0 && has_part
                }),
            };
            let sum: f64 = decided.traffic_split.values().sum();
            prop_assert!((sum - f64::from(u8::from(any))).abs() < 1e-6, "{sum}: {decided:?}");
            prop_assert!(decided.traffic_split.values().all(|part| (0.0..=1.0 + 1e-9).contains(part)));
            let priority_count = decided.priorities.priorities().len();
            let sum: f64 = (0..priority_count).map(|index| decided.priorities.traffic(index)).sum();
            prop_assert!(!any || (sum - 1.0).abs() < 1e-6, "{sum}: {decided:?}");
        }
    }

    #[test]
    fn neither_pins_nor_fallbacks_violate_a_constraint(written in written(), history in history()) {
        let mut chain = Chain::new(&written);
        for observed in history {
            let decided = chain.tick(&observed);
            let forbidden: BTreeSet<_> =
                (0..NAMES.len()).filter(|index| !is_allowed(&written.0, *index)).map(name).collect();
            prop_assert_eq!(&decided.tier_list.excluded.keys().cloned().collect::<BTreeSet<_>>(), &forbidden);
            prop_assert!(decided.traffic_split.keys().all(|name| !forbidden.contains(name)), "{:?}", decided);
            prop_assert!(reachable(&decided.priorities).is_disjoint(&forbidden), "{:?}", decided);
        }
    }

    #[test]
    fn worse_health_never_attracts_more_traffic(
        written in written(), history in history(), index in 0..NAMES.len(),
        worse in vec((0..=TOTAL, any::<bool>(), 0.0f64..=1.0), 60), fails in any::<bool>(), errors in 0..=REQUESTS,
        millis in 1u64..4000,
    ) {
        // Endpoint health varies freely. The results of requests are good in both runs, or constantly bad in one:
        // otherwise the cluster that is ejected first also returns first.
        let (mut better, mut bad) = (Chain::new(&written), Chain::new(&written));
        // Both runs start with the cluster in use, because the first share has no ramp.
        let fine = vec![Observed { healthy: TOTAL, errors: 0, millis: 1, failed_over: false, operations: 1.0 }; NAMES.len()];
        for chain in [&mut better, &mut bad] {
            chain.tick(&fine);
            chain.windows.fill(Window::default());
        }
        for (mut observed, (healthy, left, verbs)) in history.into_iter().zip(worse) {
            (observed[index].errors, observed[index].millis) = (0, 1);
            let good = better.tick(&observed);
            let observation = &mut observed[index];
            (observation.errors, observation.millis) = if fails { (errors, millis) } else { (0, 1) };
            (observation.healthy, observation.failed_over, observation.operations) = (observation.healthy.min(healthy), observation.failed_over || left, observation.operations.min(verbs));
            let bad = bad.tick(&observed);
            let share = |decided: &Outcome| {
                let mut members = decided.tiers.iter().flat_map(|tier| &tier.clusters);
                members.find(|member| member.cluster.name == name(index)).map(|member| member.share)
            };
            let (Some(good_share), Some(bad_share)) = (share(&good), share(&bad)) else { return Ok(()) };
            prop_assert!(bad_share <= good_share + 2e-3, "{bad_share} above {good_share}");
            let part = |decided: &Outcome| decided.traffic_split[&name(index)];
            // Whether another cluster is ejected depends on this cluster, so the others may differ between the runs.
            let other_shares = |decided: &Outcome| -> Vec<f64> {
                let members = decided.tiers.iter().flat_map(|tier| &tier.clusters);
                members.filter(|member| member.cluster.name != name(index)).map(|member| member.share).collect()
            };
            // With very small shares, the rounding to thousandths can make a large difference.
            let is_comparable = bad_share <= good_share && other_shares(&good) == other_shares(&bad);
            prop_assert!(!is_comparable || part(&bad) <= part(&good) + 1e-9, "{bad:?} above {good:?}");
        }
    }

    #[test]
    fn more_errors_or_latency_never_lead_to_a_milder_decision(
        leave in leave(), errors in (0..=REQUESTS, 0..=REQUESTS), millis in (1u64..4000, 1u64..4000),
    ) {
        let severity = |errors: u64, millis: u64| {
            let (mut window, mut stats) = (Window::default(), RequestStats::default());
            (0..REQUESTS).for_each(|nth| stats.record(nth < errors, Duration::from_millis(millis)));
            window.add(TICK, &stats);
            match Breaker::default().evaluate(TICK, &window, &leave, &Failback::default()) {
                BreakerDecision::Allow => 0,
                BreakerDecision::Hold(_) => 1,
                BreakerDecision::Eject(_) => 2,
            }
        };
        let (good, bad) = ((errors.0.min(errors.1), millis.0.min(millis.1)), (errors.0.max(errors.1), millis.0.max(millis.1)));
        prop_assert!(severity(good.0, good.1) <= severity(bad.0, bad.1), "{good:?} {bad:?}");
    }

    #[test]
    fn equal_inputs_give_equal_outputs(written in written(), history in history()) {
        let (mut first, mut second) = (Chain::new(&written), Chain::new(&written));
        for observed in history {
            prop_assert_eq!(first.tick(&observed), second.tick(&observed));
        }
    }

    #[test]
    fn noise_below_the_hysteresis_changes_nothing(written in written(), history in history()) {
        let leave = &written.0.leave;
        let least = ((f64::from(TOTAL) * leave.healthy_share).ceil() as u32).max(leave.healthy_at_least);
        let most_errors = leave.error_rate.as_ref().map_or(REQUESTS, |rate| (rate.above * REQUESTS as f64) as u64);
        let slowest = leave.latency.as_ref().map_or(4000, |latency| latency.above.as_millis() as u64);
        let mut chain = Chain::new(&written);
        let mut first: Option<Outcome> = None;
        for mut observed in history {
            for observation in &mut observed {
                *observation = Observed {
                    healthy: observation.healthy.max(least),
                    errors: observation.errors.min(most_errors),
                    millis: observation.millis.min(slowest),
                    failed_over: false,
                    operations: 1.0,
                };
            }
            let decided = chain.tick(&observed);
            prop_assert!(decided.tiers.iter().flat_map(|tier| &tier.clusters).all(|member| member.share == 1.0), "{:?}", decided);
            let first = first.get_or_insert_with(|| decided.clone());
            prop_assert_eq!(&decided.traffic_split, &first.traffic_split);
        }
    }
}
