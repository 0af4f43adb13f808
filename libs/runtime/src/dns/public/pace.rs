//! Lets a limited number of steps pass each second, in the order in which they arrive.

use std::time::Duration;

use tokio::{sync::Mutex, time::Instant};

/// The limit holds for each slice, so that the thread never works for long without a pause.
const SLICE: Duration = Duration::from_millis(10);
const SLICES_A_SECOND: u32 = 100;

#[derive(Debug)]
pub(super) struct Pace {
    steps_in_slice: u32,
    /// Tokio's mutex is fair, so a connection that keeps asking cannot starve the others.
    slice: Mutex<Slice>,
}

#[derive(Debug)]
struct Slice {
    end: Instant,
    steps: u32,
}

impl Pace {
    pub(super) fn new(steps_a_second: u32) -> Self {
        let slice = Slice { end: Instant::now(), steps: 0 };
        Self { steps_in_slice: steps_a_second / SLICES_A_SECOND, slice: Mutex::new(slice) }
    }

    /// Completes when the next step may be taken.
    pub(super) async fn step(&self) {
        let mut slice = self.slice.lock().await;
        if slice.steps >= self.steps_in_slice {
            tokio::time::sleep_until(slice.end).await;
        }
        let now = Instant::now();
        if now >= slice.end {
            *slice = Slice { end: now + SLICE, steps: 0 };
        }
        slice.steps += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_saves_no_steps_for_later() {
        let pace = Pace::new(1000);
        tokio::time::sleep(Duration::from_secs(60)).await;
        let began = Instant::now();
        for _ in 0..=2000 {
            pace.step().await;
        }
        assert_eq!(began.elapsed(), Duration::from_secs(2));
    }
}
