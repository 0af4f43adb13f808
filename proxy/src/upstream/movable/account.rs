//! Counts the memory that the streams of a workload hold, on all workers.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use isthmus_http::memory::Charge;

/// So much of a buffer does not count against the pod's share of a node proxy.
pub(super) const UNCHARGED: usize = 32 << 10;

/// What all streams of a workload hold for one purpose, beyond their floors.
pub(super) type Total = Arc<AtomicUsize>;

/// The memory of a workload's streams.
#[derive(Clone, Default)]
pub(crate) struct KeptBytes {
    pub(super) in_windows: Total,
    pub(super) without_window: Total,
    pub(super) read_ahead: Total,
}

/// The part that one stream has of a [`Total`].
pub(super) struct Account {
    total: Total,
    floor: usize,
    own: usize,
    charge: Charge,
}

impl Account {
    pub(super) fn new(total: Total, floor: usize) -> Self {
        Self { total, floor, own: 0, charge: Charge::new(0) }
    }

    /// Returns what this stream holds beyond its floor.
    pub(super) fn own(&self) -> usize {
        self.own
    }

    pub(super) fn of_others(&self) -> usize {
        self.total.load(Relaxed).saturating_sub(self.own)
    }

    pub(super) fn set(&mut self, held: usize) {
        self.charge.set(held.saturating_sub(UNCHARGED));
        let own = held.saturating_sub(self.floor);
        if own != self.own {
            // The addition wraps, and so also subtracts.
            self.total.fetch_add(own.wrapping_sub(self.own), Relaxed);
            self.own = own;
        }
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.set(0);
    }
}
