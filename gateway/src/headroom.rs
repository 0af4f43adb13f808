//! Tells whether the gateway has room for all streams of its zone. Sidecars and peers prefer it only while it has.
//!
//! A busy gateway still gets an equal share of new streams. If it got none, the whole load would swing between gateways.

use std::time::{Duration, Instant};

use isthmus_wire::tunnel::Headroom;
use parking_lot::Mutex;

/// A gateway is busy once its workers work for this part of the time, and until that falls below [`BUSY_UNTIL`].
pub(crate) const BUSY_FROM: f64 = 0.8;
const BUSY_UNTIL: f64 = 0.6;
/// A gateway is full while this part of its streams is in use.
const FULL_FROM: f64 = 0.9;
/// The time over which the work is averaged, so that a burst sends no streams to other zones.
const SMOOTHING: Duration = Duration::from_secs(2);

/// The headroom of a gateway, from regular samples.
#[derive(Debug, Default)]
pub struct HeadroomGauge(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The time of the last sample, and its busy time.
    last: Option<(Instant, Duration)>,
    utilization: f64,
    headroom: Headroom,
}

impl HeadroomGauge {
    /// Returns the headroom at the last sample.
    #[must_use]
    pub fn get(&self) -> Headroom {
        self.0.lock().headroom
    }

    /// Takes the time for which the average worker has worked so far, and the part of the streams that is in use.
    pub(crate) fn sample(&self, busy_time: Duration, streams_in_use: f64, now: Instant) {
        let mut state = self.0.lock();
        if let Some((then, before)) = state.last.replace((now, busy_time)).filter(|(then, _)| *then < now) {
            let elapsed = now.duration_since(then);
            let current = busy_time.saturating_sub(before).div_duration_f64(elapsed).min(1.0);
            // One sample never decides alone, because the whole machine may have stalled.
            let weight = elapsed.div_duration_f64(SMOOTHING).min(0.5);
            state.utilization += (current - state.utilization) * weight;
        }
        let threshold = if state.headroom == Headroom::Ample { BUSY_FROM } else { BUSY_UNTIL };
        state.headroom = if streams_in_use >= FULL_FROM {
            Headroom::Full
        } else if state.utilization >= threshold {
            Headroom::Busy
        } else {
            Headroom::Ample
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lasting_work_makes_a_gateway_busy_and_many_streams_make_it_full() {
        let gauge = HeadroomGauge::default();
        let step = Duration::from_millis(500);
        let mut now = Instant::now();
        let mut busy_time = Duration::ZERO;
        let mut after = |samples: u32, utilization: f64, streams_in_use: f64| {
            for _ in 0..samples {
                now += step;
                busy_time += step.mul_f64(utilization);
                gauge.sample(busy_time, streams_in_use, now);
            }
            gauge.get()
        };
        assert_eq!(after(3, 1.0, 0.0), Headroom::Ample, "a burst");
        assert_eq!(after(20, 0.7, 0.0), Headroom::Ample);
        assert_eq!(after(4, 1.0, 0.0), Headroom::Busy);
        assert_eq!(after(20, 0.7, 0.0), Headroom::Busy);
        assert_eq!(after(4, 0.3, 0.0), Headroom::Ample);
        assert_eq!(after(1, 0.0, 0.95), Headroom::Full);
        assert_eq!(after(1, 0.0, 0.5), Headroom::Ample);
    }
}
