//! Random packet loss, of single packets or in bursts as on real networks.
//!
//! Bursts follow the Gilbert-Elliott model: a good state without loss, a bad state that loses everything, and a
//! probability for each transition. Both probabilities are derived from the loss rate and the mean burst length.

use fastrand::Rng;

/// Remembers whether a burst is in progress.
#[derive(Clone, Copy, Debug, Default)]
pub struct LossModel {
    in_burst: bool,
}

impl LossModel {
    /// Returns true if the next packet is lost. `share` is the loss rate, `burst` the mean number of packets lost in a
    /// row; 0 makes losses independent. If the bursts are too short for the loss rate, they become longer.
    pub fn drops_next(&mut self, random: &mut Rng, share: f64, burst: f64) -> bool {
        if share <= 0.0 || share >= 1.0 {
            self.in_burst = false;
            return share >= 1.0;
        }
        if burst == 0.0 {
            self.in_burst = false;
            return random.f64() < share;
        }
        // The mean of a geometric distribution is 1 / p; the share of bad states is begins / (begins + ends).
        let burst = burst.max(share / (1.0 - share));
        let ends = 1.0 / burst;
        let begins = ends * share / (1.0 - share);
        self.in_burst = if self.in_burst { random.f64() >= ends } else { random.f64() < begins };
        self.in_burst
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The measured loss rate and the mean burst length.
    fn measure(share: f64, burst: f64) -> (f64, f64) {
        let (mut random, mut loss) = (Rng::with_seed(7), LossModel::default());
        let (mut lost, mut runs, mut before) = (0_u32, 0_u32, false);
        let packets = 400_000;
        for _ in 0..packets {
            let is_lost = loss.drops_next(&mut random, share, burst);
            lost += u32::from(is_lost);
            runs += u32::from(is_lost && !before);
            before = is_lost;
        }
        (f64::from(lost) / f64::from(packets), f64::from(lost) / f64::from(runs.max(1)))
    }

    fn is_near(value: f64, expected: f64) -> bool {
        (value - expected).abs() <= expected * 0.08
    }

    #[test]
    fn loss_rate_and_mean_burst_are_as_configured() {
        for (share, burst) in [(0.01, 3.0), (0.05, 10.0), (0.3, 2.0), (0.5, 40.0), (0.02, 1.0)] {
            let (lost, run) = measure(share, burst);
            assert!(
                is_near(lost, share) && is_near(run, burst),
                "{share} in bursts of {burst}: {lost} in bursts of {run}"
            );
        }
    }

    #[test]
    fn without_bursts_losses_are_independent() {
        for share in [0.01, 0.2, 0.6] {
            let (lost, run) = measure(share, 0.0);
            assert!(is_near(lost, share) && is_near(run, 1.0 / (1.0 - share)), "{share}: {lost} in runs of {run}");
        }
    }

    #[test]
    fn the_loss_rate_takes_precedence_over_the_burst_length() {
        let (lost, run) = measure(0.9, 2.0);
        assert!(is_near(lost, 0.9) && run >= 8.0, "{lost} in bursts of {run}");
        assert_eq!(measure(0.0, 5.0).0, 0.0);
        assert_eq!(measure(1.0, 5.0).0, 1.0);
    }
}
