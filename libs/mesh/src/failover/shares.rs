//! Turns shares into a traffic split. A tier takes its share of the requests that reach it, divides them among its
//! clusters by weight, and passes the rest to the next tier. Requests that no tier takes go to the tiers that took
//! some, so that the last healthy cluster never loses its traffic.

/// A cluster of a tier, with its weight.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct WeightedTarget {
    /// Its weight within the tier, multiplied by its share.
    pub weight: f64,
    /// True if it has usable endpoints.
    pub usable: bool,
}

/// What a cluster contributes to the share of its tier.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct TierContribution {
    /// Its own share, 0 to 1.
    pub share: f64,
    /// The number of healthy endpoints.
    pub healthy: u32,
    /// The number of endpoints in any state.
    pub total: u32,
}

/// Returns the share of a tier: min(1, healthy part ÷ `trigger`) over the endpoints of all its clusters. If a cluster's
/// own share is below 1, only as many of its endpoints count as healthy as that share needs.
#[must_use]
pub fn tier_share(members: &[TierContribution], trigger: f64) -> f64 {
    let total: f64 = members.iter().map(|member| f64::from(member.total)).sum();
    if total <= 0.0 || trigger <= 0.0 {
        return 0.0;
    }
    let healthy = |member: &TierContribution| {
        let ratio = if member.total == 0 { 0.0 } else { f64::from(member.healthy) / f64::from(member.total) };
        let ratio = if member.share < 1.0 { ratio.min(member.share.max(0.0) * trigger) } else { ratio };
        ratio * f64::from(member.total)
    };
    (members.iter().map(healthy).sum::<f64>() / total / trigger).clamp(0.0, 1.0)
}

/// Returns the part of all requests that each cluster gets, by tier. The parts sum to 1 if any cluster is usable. If
/// all shares are 0, the first usable cluster gets everything, but only with `allow_last_resort`.
#[must_use]
pub fn traffic_split(tiers: &[(f64, Vec<WeightedTarget>)], allow_last_resort: bool) -> Vec<Vec<f64>> {
    let mut remaining = 1.0f64;
    let mut split: Vec<Vec<f64>> = vec![];
    for (share, targets) in tiers {
        let weight = |target: &WeightedTarget| if target.usable { target.weight.max(0.0) } else { 0.0 };
        let sum: f64 = targets.iter().map(weight).sum();
        let assigned = if sum > 0.0 { remaining * share.clamp(0.0, 1.0) } else { 0.0 };
        remaining -= assigned;
        split
            .push(targets.iter().map(|target| if sum > 0.0 { assigned * weight(target) / sum } else { 0.0 }).collect());
    }
    let assigned = 1.0 - remaining;
    if assigned > 1e-9 {
        split.iter_mut().flatten().for_each(|traffic| *traffic /= assigned);
    } else if allow_last_resort {
        let first = tiers.iter().flat_map(|(_, targets)| targets).zip(split.iter_mut().flatten());
        if let Some((_, traffic)) = first.into_iter().find(|(target, _)| target.usable) {
            *traffic = 1.0;
        }
    }
    split
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn contribution(share: f64, healthy: u32, total: u32) -> TierContribution {
        TierContribution { share, healthy, total }
    }

    fn target(weight: f64) -> WeightedTarget {
        WeightedTarget { weight, usable: true }
    }

    #[test]
    fn a_tier_passes_on_the_traffic_that_its_healthy_endpoints_cannot_carry() {
        let close = |a: f64, b: f64| assert!((a - b).abs() < 1e-6, "{a} is not {b}");
        close(tier_share(&[contribution(1.0, 3, 3)], 0.7), 1.0);
        close(tier_share(&[contribution(1.0 / 3.0 / 0.7, 1, 3)], 0.7), 1.0 / 3.0 / 0.7);
        close(tier_share(&[contribution(0.2, 3, 3)], 0.7), 0.2);
        close(tier_share(&[contribution(1.0, 2, 2), contribution(0.0, 2, 2)], 0.7), 0.5 / 0.7);
        close(tier_share(&[contribution(0.0, 0, 0)], 0.7), 0.0);
    }

    #[test]
    fn traffic_is_split_by_share_and_weight() {
        let split = traffic_split(&[(0.5, vec![target(3.0), target(1.0)]), (1.0, vec![target(1.0)])], true);
        assert_eq!(split, [vec![0.375, 0.125], vec![0.5]]);
    }

    #[test]
    fn the_last_usable_cluster_keeps_all_traffic() {
        let unusable = WeightedTarget { weight: 1.0, usable: false };
        let left = |try_left| {
            traffic_split(&[(1.0, vec![unusable]), (0.0, vec![target(0.0)]), (0.0, vec![target(0.0)])], try_left)
        };
        assert_eq!(left(true), [[0.0], [1.0], [0.0]]);
        assert_eq!(left(false), [[0.0], [0.0], [0.0]]);
        let little = traffic_split(&[(0.1, vec![target(1.0)]), (0.0, vec![target(1.0)])], true);
        assert!((little[0][0] - 1.0).abs() < 1e-9, "the only usable cluster gets everything");
    }

    proptest! {
        #[test]
        fn traffic_sums_to_one_if_any_target_is_usable(
            tiers in proptest::collection::vec(
                (0.0f64..=1.0, proptest::collection::vec((0.0f64..5.0, any::<bool>()), 0..4)), 0..5),
        ) {
            let tiers: Vec<_> = tiers.into_iter().map(|(share, targets)| {
                let targets = targets.into_iter().map(|(weight, usable)| WeightedTarget { weight, usable }).collect::<Vec<_>>();
                (share, targets)
            }).collect();
            let any = tiers.iter().flat_map(|(_, targets)| targets).any(|target| target.usable);
            let split = traffic_split(&tiers, true);
            let sum: f64 = split.iter().flatten().sum();
            prop_assert!((sum - f64::from(u8::from(any))).abs() < 1e-6, "{sum}");
            for (target, traffic) in tiers.iter().flat_map(|(_, targets)| targets).zip(split.iter().flatten()) {
                prop_assert!(target.usable || *traffic == 0.0);
            }
        }

        #[test]
        fn worse_health_never_attracts_more_traffic_to_a_tier(
            shares in proptest::collection::vec((0.0f64..=1.0, 0.0f64..=1.0, 0u32..9, 0u32..9, 1u32..9), 1..5),
            trigger in 0.1f64..=1.0,
        ) {
            let of = |better: bool| shares.iter().map(|(a, b, x, y, spare)| {
                let total = x.max(y) + spare;
                let pick = |a: f64, b: f64| if better { a.max(b) } else { a.min(b) };
                let healthy = if better { *x.max(y) } else { *x.min(y) };
                contribution(pick(*a, *b), healthy, total)
            }).collect::<Vec<_>>();
            prop_assert!(tier_share(&of(false), trigger) <= tier_share(&of(true), trigger) + 1e-9);
        }
    }
}
