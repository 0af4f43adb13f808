//! Starts the requests of a load at a constant rate.
//!
//! A benchmark, which is a release build, starts each request whether or not earlier ones were answered. A test leaves
//! requests out while too many are pending. Otherwise a machine that is too slow for the rate would fall ever further
//! behind, until requests fail for that reason alone.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use tokio::task::JoinSet;

/// Spawns `rate` tasks a second until `stop` is set, and waits for their ends. `request` gets the time at which its task
/// was due, counted from this call.
pub async fn spawn_at_rate<F>(rate: u32, stop: &AtomicBool, request: impl Fn(Duration) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    // A test keeps its whole rate as long as a request takes less than a fifth of a second.
    let max_pending = if cfg!(debug_assertions) { rate.div_ceil(5) as usize } else { usize::MAX };
    let interval = Duration::from_secs(1) / rate;
    let mut ticks = tokio::time::interval(interval);
    let mut pending = JoinSet::new();
    let mut due = Duration::ZERO;
    while !stop.load(Ordering::Relaxed) {
        ticks.tick().await;
        while pending.try_join_next().is_some() {}
        if pending.len() < max_pending {
            pending.spawn(request(due));
        }
        due += interval;
    }
    pending.join_all().await;
}
