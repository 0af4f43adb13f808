//! Lets the repairs of a new member wait for the leader's snapshot.
//!
//! The snapshot has nearly all statements of the mesh. Fetching them from the peers at the same time would take each of them
//! over the network twice, and would hand them to control in hundreds of portions, each of which it compiles.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::intervals::POLL_INTERVAL;

/// Repairs begin if no part of a snapshot has come for this long. The leader may be unable to reach the member.
const MAX_SILENCE: Duration = Duration::from_secs(3);
/// They begin after this time in any case, so that a slow or faulty leader cannot keep statements from the member.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// Follows the arrival of the first state.
#[derive(Default)]
pub(super) struct FirstState(Mutex<Progress>);

#[derive(Default)]
struct Progress {
    waiting_since: Option<Instant>,
    last_part_at: Option<Instant>,
    /// The parts that are being handled. The last part takes as long as the verification of the whole snapshot.
    deliveries: usize,
}

/// Lives while a part of a snapshot is handled.
pub(super) struct Delivery<'a>(&'a FirstState);

impl FirstState {
    pub(super) fn deliver(&self) -> Delivery<'_> {
        self.0.lock().deliveries += 1;
        Delivery(self)
    }

    /// Ends once the state has arrived, or is no longer worth waiting for.
    pub(super) async fn wait(&self, has_arrived: impl Fn() -> bool) {
        while !has_arrived() && self.is_expected() {
            sleep(POLL_INTERVAL).await;
        }
    }

    fn is_expected(&self) -> bool {
        let mut progress = self.0.lock();
        let since = *progress.waiting_since.get_or_insert_with(Instant::now);
        let last_sign = progress.last_part_at.map_or(since, |at| at.max(since));
        since.elapsed() < MAX_WAIT && (progress.deliveries > 0 || last_sign.elapsed() < MAX_SILENCE)
    }
}

impl Drop for Delivery<'_> {
    fn drop(&mut self) {
        let mut progress = self.0.0.lock();
        progress.deliveries -= 1;
        progress.last_part_at = Some(Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn time_of_wait(state: &FirstState, has_arrived: bool) -> Duration {
        let began = Instant::now();
        state.wait(|| has_arrived).await;
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_is_silent_or_never_finishes_delays_repairs_once_and_briefly() {
        let state = FirstState::default();
        assert_eq!(time_of_wait(&state, true).await, Duration::ZERO);
        assert_eq!(time_of_wait(&state, false).await, MAX_SILENCE);
        assert_eq!(time_of_wait(&state, false).await, Duration::ZERO);

        let state = FirstState::default();
        let _endless = state.deliver();
        assert_eq!(time_of_wait(&state, false).await, MAX_WAIT);
        assert_eq!(time_of_wait(&state, false).await, Duration::ZERO);
    }
}
