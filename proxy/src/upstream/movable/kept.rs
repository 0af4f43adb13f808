//! Limits the bytes that streams keep for repairs.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use isthmus_http::memory::{self, Charge};

const MAX_OF_STREAM: usize = 16 << 20;
const MAX_OF_WORKLOAD: usize = 32 << 20;
/// A stream may always keep this much, so downloads do not cost a database session beside them its repair.
const FLOOR: usize = 32 << 10;

/// What all streams of a workload keep beyond their floors.
#[derive(Clone, Default)]
pub(crate) struct KeptBytes(Arc<AtomicUsize>);

/// The part of one stream.
pub(super) struct Account {
    total: KeptBytes,
    own: usize,
    charge: Charge,
}

impl Account {
    pub(super) fn new(total: KeptBytes) -> Self {
        Self { total, own: 0, charge: Charge::new(0) }
    }

    /// Returns how much the stream may keep, if that is less than it wants.
    pub(super) fn limit(&self, wanted: usize) -> Option<usize> {
        if wanted <= FLOOR {
            return None;
        }
        let of_others = self.total.0.load(Relaxed).saturating_sub(self.own);
        let room = if memory::is_tight() { 0 } else { MAX_OF_WORKLOAD.saturating_sub(of_others) };
        Some(MAX_OF_STREAM.min(FLOOR + room)).filter(|limit| *limit < wanted)
    }

    pub(super) fn set(&mut self, kept: usize) {
        let own = kept.saturating_sub(FLOOR);
        if own != self.own {
            // The addition wraps, and so also subtracts.
            self.total.0.fetch_add(own.wrapping_sub(self.own), Relaxed);
            self.charge.set(own);
            self.own = own;
        }
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_share_the_limit_of_their_workload_and_keep_their_floors() {
        let total = KeptBytes::default();
        let mut accounts = [(); 4].map(|()| Account::new(total.clone()));
        for (account, limit) in accounts.iter_mut().zip([MAX_OF_STREAM, MAX_OF_STREAM, 3 * FLOOR, FLOOR]) {
            assert_eq!(account.limit(usize::MAX), Some(limit));
            account.set(limit);
        }
        drop(accounts);
        assert_eq!(total.0.load(Relaxed), 0);
    }
}
