//! Limits how fast a share changes: it falls at once, and rises only after a waiting period and then along a ramp.
//!
//! The position on the ramp advances with time. If the share falls during a ramp, it continues from the lower share.

use std::{collections::VecDeque, time::Duration};

/// The interval of decisions.
pub const TICK: Duration = Duration::from_millis(500);
/// The first quarter of a ramp gives a fifth of the traffic.
const FIRST_PHASE: (f64, f64) = (0.25, 0.2);
/// The share at the start of a ramp, so that there are requests to observe.
const MIN_SHARE: f64 = 0.02;
/// Shares are rounded to thousandths.
const SHARE_STEP: f64 = 0.001;

/// Returns the share at a position of the ramp. Both are 0 to 1.
#[must_use]
pub fn curve(progress: f64) -> f64 {
    let (first, fifth) = FIRST_PHASE;
    let progress = progress.clamp(0.0, 1.0);
    if progress < first {
        MIN_SHARE + (fifth - MIN_SHARE) * progress / first
    } else {
        (fifth + (1.0 - fifth) * (progress - first) / (1.0 - first)).min(1.0)
    }
}

/// Returns the position of a share on the ramp.
pub(super) fn progress_at(share: f64) -> f64 {
    let (first, fifth) = FIRST_PHASE;
    if share < fifth {
        ((share - MIN_SHARE) / (fifth - MIN_SHARE)).max(0.0) * first
    } else {
        (first + (share - fifth) / (1.0 - fifth) * (1.0 - first)).min(1.0)
    }
}

/// The minimum of a value over a time window.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WindowMin {
    values: VecDeque<(Duration, f64)>,
    /// Added to the current time. Saved values may be older than the clock of this run, which starts at 0.
    clock_offset: Duration,
}

impl WindowMin {
    /// Restores the values that a previous run saved.
    #[must_use]
    pub fn from_saved(now: Duration, kept: &[(u64, f64)]) -> Self {
        let clock_offset = Duration::from_secs(kept.iter().map(|(age, _)| *age).max().unwrap_or_default());
        let seen = |(age, value): &(u64, f64)| ((now + clock_offset).saturating_sub(Duration::from_secs(*age)), *value);
        Self { values: kept.iter().map(seen).collect(), clock_offset }
    }

    /// Returns the values to save for the next run: those below 1, each with its age in whole seconds.
    #[must_use]
    pub fn to_saved(&self, now: Duration) -> Vec<(u64, f64)> {
        let now = now + self.clock_offset;
        let reduced = self.values.iter().filter(|(_, value)| *value < 1.0);
        reduced.map(|(at, value)| (now.saturating_sub(*at).as_secs(), *value)).collect()
    }

    /// Adds a value, and returns the minimum of those not older than `within`.
    pub fn update(&mut self, now: Duration, value: f64, within: Duration) -> f64 {
        let now = now + self.clock_offset;
        while self.values.back().is_some_and(|(_, last)| *last >= value) {
            self.values.pop_back();
        }
        // Nearly all windows hold one value for ever, and there are two for each cluster of each service.
        self.values.reserve_exact(1);
        self.values.push_back((now, value));
        while self.values.front().is_some_and(|(at, _)| now.saturating_sub(*at) > within) {
            self.values.pop_front();
        }
        self.values.front().map_or(value, |(_, least)| *least)
    }

    /// Returns true if the value was the same for the whole time.
    pub(super) fn is_constant(&self) -> bool {
        self.values.len() <= 1
    }

    /// Has the effect of all updates until `now` with the same constant value.
    pub(super) fn keep(&mut self, now: Duration) {
        if let Some((at, _)) = self.values.back_mut() {
            *at = now + self.clock_offset;
        }
    }

    /// Returns how long the minimum will stay at this share or lower.
    #[must_use]
    pub fn remaining(&self, now: Duration, share: f64, within: Duration) -> Duration {
        let last = self.values.iter().rev().find(|(_, value)| *value <= share + SHARE_STEP);
        last.map_or(Duration::ZERO, |(at, _)| within.saturating_sub((now + self.clock_offset).saturating_sub(*at)))
    }
}

/// The share of a cluster, limited by a ramp.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Ramp {
    /// The position on the ramp; `None`: the share is 0.
    progress: Option<f64>,
    /// False until the share is above 0 for the first time. There is no ramp then.
    was_used: bool,
    updated_at: Option<Duration>,
}

impl Ramp {
    /// Restores the share of the previous run.
    #[must_use]
    pub fn from_saved(share: f64) -> Self {
        Self { progress: (share > 0.0).then(|| progress_at(share)), was_used: true, updated_at: None }
    }

    /// Returns true if the share has always been 0.
    #[must_use]
    pub fn is_new(&self) -> bool {
        !self.was_used
    }

    /// Has the effect of all calls of [`Ramp::advance`] until `now` that change nothing.
    pub(super) fn keep(&mut self, now: Duration) {
        self.updated_at = Some(now);
    }

    /// Advances to `now` and returns the share. It falls to `max_share` at once and rises along a ramp of this length,
    /// but only if it `may_rise`.
    pub fn advance(&mut self, now: Duration, max_share: f64, ramp: Duration, may_rise: bool) -> f64 {
        let before = self.updated_at.replace(now).unwrap_or(now);
        // After a stall of this machine nothing was observed in between, so the time does not count.
        let passed = now.saturating_sub(before).min(2 * TICK).as_secs_f64();
        let step = if ramp.is_zero() { 1.0 } else { passed / ramp.as_secs_f64() };
        let top = progress_at(max_share);
        self.progress = match self.progress {
            _ if max_share <= 0.0 => None,
            None if !self.was_used => Some(top),
            None => may_rise.then_some(if ramp.is_zero() { top } else { 0.0 }),
            Some(progress) if may_rise => Some((progress + step).min(top)),
            Some(progress) => Some(progress.min(top)),
        };
        self.was_used |= self.progress.is_some();
        self.progress.map_or(0.0, |progress| curve(progress).min(max_share))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::failover::RAMP;

    fn play(ramp: &mut Ramp, from: &mut u32, ticks: u32, max_share: f64) -> f64 {
        let mut share = 0.0;
        for _ in 0..ticks {
            *from += 1;
            share = ramp.advance(TICK * *from, max_share, RAMP, true);
        }
        share
    }

    #[test]
    fn a_share_falls_at_once_and_rises_along_the_ramp() {
        let (mut ramp, mut tick) = (Ramp::default(), 0);
        assert!((play(&mut ramp, &mut tick, 1, 1.0) - 1.0).abs() < 1e-9);
        assert!((play(&mut ramp, &mut tick, 1, 0.4) - 0.4).abs() < 1e-9);
        assert!(play(&mut ramp, &mut tick, 1, 0.0).abs() < 1e-9);
        let fifth = play(&mut ramp, &mut tick, 10, 1.0);
        assert!(fifth <= 0.2 && fifth > 0.15, "{fifth}");
        assert!(play(&mut ramp, &mut tick, 29, 1.0) < 1.0);
        assert!((play(&mut ramp, &mut tick, 2, 1.0) - 1.0).abs() < 1e-9);
    }

    #[test]
    fn the_minimum_holds_for_the_length_of_the_window() {
        let mut minimum = WindowMin::default();
        let second = Duration::from_secs(1);
        let values: Vec<_> = [1.0, 0.5, 0.8, 1.0, 1.0, 1.0]
            .into_iter()
            .zip(0u32..)
            .map(|(value, at)| minimum.update(second * at, value, 2 * second))
            .collect();
        assert_eq!(values, [1.0, 0.5, 0.5, 0.5, 0.8, 1.0]);
    }

    #[test]
    fn a_saved_minimum_keeps_its_age_after_a_restart() {
        let (mut minimum, second, within) = (WindowMin::default(), Duration::from_secs(1), Duration::from_secs(120));
        minimum.update(500 * second, 0.0, within);
        minimum.update(510 * second, 1.0, within);
        assert_eq!(minimum.remaining(510 * second, 0.0, within), 110 * second);
        let mut restored = WindowMin::from_saved(2 * second, &minimum.to_saved(510 * second));
        assert_eq!(restored.remaining(2 * second, 0.0, within), 110 * second);
        assert_eq!(restored.update(112 * second, 1.0, within), 0.0);
        assert_eq!(restored.update(113 * second, 1.0, within), 1.0);
    }

    proptest! {
        #[test]
        fn a_worse_history_never_gives_a_higher_share(
            history in proptest::collection::vec((0.0f64..=1.0, 0.0f64..=1.0, any::<bool>()), 1..80),
        ) {
            let (mut better_ramp, mut worse_ramp) = (Ramp::from_saved(1.0), Ramp::from_saved(1.0));
            for (tick, (a, b, may_rise)) in history.into_iter().enumerate() {
                let now = TICK * u32::try_from(tick).unwrap();
                let better = better_ramp.advance(now, a.max(b), RAMP, true);
                let worse = worse_ramp.advance(now, a.min(b), RAMP, may_rise);
                prop_assert!(worse <= better + 1e-9, "{worse} above {better}");
            }
        }

        #[test]
        fn the_curve_rises_steadily_and_is_invertible(a in 0.0f64..=1.0, b in 0.0f64..=1.0) {
            prop_assert!(curve(a.min(b)) <= curve(a.max(b)));
            prop_assert!((curve(progress_at(curve(a))) - curve(a)).abs() < 1e-9);
        }
    }
}
