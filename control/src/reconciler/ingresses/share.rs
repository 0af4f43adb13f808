//! The percentage of its visitors that drains and drills leave the local cluster.

use std::time::Duration;

use isthmus_mesh::{failover_policy::RAMP, public_dns::FULL_SHARE, statement::operation::Action};

/// A drill takes the requests between services away at once. Visitors open new connections at the other ingresses, which
/// get this time to take them.
const DRILL_RAMP: Duration = Duration::from_secs(10);
/// The percentage changes in such steps, because each change goes to all proxies.
const STEP: f64 = 5.0;

#[derive(Debug, Default)]
pub(super) struct Share {
    /// The share from 0 to 1, and when it was decided. `None` after a start.
    last: Option<(f64, Duration)>,
}

impl Share {
    /// Returns the percentage. `operations` has the actions on the local cluster, each with the time since its start.
    pub(super) fn advance<'a>(
        &mut self,
        now: Duration,
        operations: impl Iterator<Item = (&'a Action, Duration)>,
    ) -> u8 {
        let left = operations.filter_map(|(action, elapsed)| match action {
            Action::Drain { .. } => Some(action.remaining_share(elapsed)),
            Action::Drill { .. } => Some((1.0 - elapsed.div_duration_f64(DRILL_RAMP)).max(0.0)),
            _ => None,
        });
        // Visitors return as slowly as the requests between services do by default.
        let ceiling = self.last.map_or(1.0, |(share, at)| share + now.saturating_sub(at).div_duration_f64(RAMP));
        let share = left.fold(ceiling.min(1.0), f64::min);
        self.last = Some((share, now));
        ((share * f64::from(FULL_SHARE) / STEP).round() * STEP) as u8
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the percentage at every fifth second. The action lasts for 20 s.
    fn course(action: &Action) -> Vec<u8> {
        let mut share = Share::default();
        let at = |second: u64| {
            let now = Duration::from_secs(second);
            share.advance(now, (second <= 20).then_some((action, now)).into_iter())
        };
        (0..=40).map(at).collect::<Vec<_>>().into_iter().step_by(5).collect()
    }

    #[test]
    fn visitors_leave_over_the_time_of_a_drain_and_return_gradually() {
        let drain = |seconds| Action::Drain { cluster: "east".parse().unwrap(), over: Duration::from_secs(seconds) };
        assert_eq!(course(&drain(20)), [100, 75, 50, 25, 0, 25, 50, 75, 100]);
        assert_eq!(course(&drain(0)), [0, 0, 0, 0, 0, 25, 50, 75, 100]);
    }

    #[test]
    fn a_drill_moves_visitors_gradually_and_the_drain_of_a_zone_moves_none() {
        let drill = Action::Drill { cluster: "east".parse().unwrap() };
        assert_eq!(course(&drill), [100, 50, 0, 0, 0, 25, 50, 75, 100]);
        assert_eq!(course(&Action::DrainZone { cluster: "east".parse().unwrap(), zone: "a".into() }), [100; 9]);
    }
}
