//! Decides when a draining gateway refuses new streams.
//!
//! A draining gateway still accepts streams from peers that have no other tunnel yet. It refuses new streams once none
//! has arrived for [`QUIET_PERIOD`] (500 ms), and after [`HANDOVER_TIMEOUT`] (5 s) at the latest. The longer wait for a
//! load balancer [precedes the drain](crate::handover).

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use tokio::{sync::Notify, time::Instant};

/// The longest time for which a tunnel to a draining gateway is still used, if there is no other tunnel. Behind a load
/// balancer all tunnels may lead to the draining gateway, and another one has to be dialled first.
pub const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);
/// The gate closes after this time without a new stream. A sidecar in another cluster learns of the drain over two
/// hops, and the streams that it opens meanwhile must not be refused.
pub const QUIET_PERIOD: Duration = Duration::from_millis(500);

/// Open until a drain has run for a while.
#[derive(Debug, Default)]
pub struct DrainGate {
    closed: AtomicBool,
    attempts: AtomicU64,
    closing: Notify,
}

impl DrainGate {
    /// Returns true if new streams are refused.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }

    /// Counts a new stream. Returns true if it may be opened.
    pub fn admit(&self) -> bool {
        self.attempts.fetch_add(1, Ordering::Relaxed);
        !self.is_closed()
    }

    /// Closes the gate once no stream arrives any more.
    pub async fn shut(&self) {
        let began = Instant::now();
        let mut before = None;
        while began.elapsed() < HANDOVER_TIMEOUT {
            let attempts = Some(self.attempts.load(Ordering::Relaxed));
            if attempts == before {
                break;
            }
            before = attempts;
            tokio::time::sleep(QUIET_PERIOD).await;
        }
        self.closed.store(true, Ordering::Relaxed);
        self.closing.notify_waiters();
    }

    /// Ends when the gate is closed.
    pub async fn closed(&self) {
        // The future exists before the check, so it gets a notification that comes in between.
        let closing = self.closing.notified();
        if !self.is_closed() {
            closing.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn it_closes_after_a_quiet_period_or_at_the_timeout() {
        let idle_gate = DrainGate::default();
        let began = Instant::now();
        assert!(idle_gate.admit());
        idle_gate.shut().await;
        assert!(!idle_gate.admit() && began.elapsed() == QUIET_PERIOD);

        let busy_gate = DrainGate::default();
        let began = Instant::now();
        let new_streams = async {
            while busy_gate.admit() {
                tokio::time::sleep(QUIET_PERIOD / 2).await;
            }
        };
        tokio::join!(new_streams, busy_gate.shut());
        assert!(
            (HANDOVER_TIMEOUT..HANDOVER_TIMEOUT + QUIET_PERIOD).contains(&began.elapsed()),
            "{:?}",
            began.elapsed()
        );
    }
}
