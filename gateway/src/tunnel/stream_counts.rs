//! Counts the open streams of a tunnel, with guards.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use super::Tunnel;

/// Counts a stream on its tunnel until it is dropped.
#[derive(Debug)]
pub struct StreamGuard {
    tunnel: Arc<Tunnel>,
    counter: fn(&Tunnel) -> &AtomicUsize,
}

impl Tunnel {
    /// Returns the number of open streams.
    #[must_use]
    pub fn streams(&self) -> usize {
        self.opened() + self.accepted_streams()
    }

    /// Returns the number of open streams that this gateway opened.
    #[must_use]
    pub fn opened(&self) -> usize {
        self.opened.load(Ordering::Relaxed)
    }

    /// Returns the number of open streams that the peer opened.
    #[must_use]
    pub fn accepted_streams(&self) -> usize {
        self.accepted.load(Ordering::Relaxed)
    }

    /// Returns the number of streams whose local reader has taken nothing for a while.
    #[must_use]
    pub fn stalled_streams(&self) -> usize {
        self.stalled.load(Ordering::Relaxed)
    }

    /// Counts a stream that this gateway opens, until the guard is dropped.
    pub fn count_opened(self: &Arc<Self>) -> StreamGuard {
        StreamGuard::new(self, |tunnel| &tunnel.opened)
    }

    /// Counts a stream that the peer opened, until the guard is dropped.
    pub fn count_accepted(self: &Arc<Self>) -> StreamGuard {
        StreamGuard::new(self, |tunnel| &tunnel.accepted)
    }

    /// Counts a stream as stalled, until the guard is dropped.
    pub fn count_stalled(self: &Arc<Self>) -> StreamGuard {
        StreamGuard::new(self, |tunnel| &tunnel.stalled)
    }

    /// Counts a tunnel in transit that runs on this one and ends here, until the guard is dropped.
    pub fn count_carried(self: &Arc<Self>) -> StreamGuard {
        StreamGuard::new(self, |tunnel| &tunnel.carried)
    }

    /// Returns true if streams of this gateway run on the tunnel, directly or in transit.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        self.opened() > 0 || self.carried.load(Ordering::Relaxed) > 0
    }
}

impl StreamGuard {
    fn new(tunnel: &Arc<Tunnel>, counter: fn(&Tunnel) -> &AtomicUsize) -> Self {
        counter(tunnel).fetch_add(1, Ordering::Relaxed);
        Self { tunnel: tunnel.clone(), counter }
    }
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        (self.counter)(&self.tunnel).fetch_sub(1, Ordering::Relaxed);
    }
}
