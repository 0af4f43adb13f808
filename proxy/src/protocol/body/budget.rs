//! Limits the memory that the kept bodies of a worker thread take together.
//!
//! When the limit is reached, the oldest shares are given up for the newer ones. So requests that stall cannot keep the
//! memory from others, and no timer has to watch them.
//!
//! In the node proxy, the limit is that of the pod's [`memory::Budget`], against which the frames count by themselves. A
//! share then makes room only among the shares of its own pod.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::{Rc, Weak},
    thread::LocalKey,
};

use isthmus_http::memory::{self, BudgetId};

/// Something that keeps data, and can go on without it.
pub(super) trait Holder {
    /// Drops the data and its [`Share`], unless it cannot be spared now.
    fn give_up(&self);
}

/// The memory for one purpose.
pub(super) struct Budget {
    limit: usize,
    /// The bytes of the shares that belong to no pod.
    used: Cell<usize>,
    next_id: Cell<u64>,
    /// By the id of their share, so the oldest of a pod comes first.
    holders: RefCell<BTreeMap<ShareId, Weak<dyn Holder>>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ShareId {
    /// `None` in a sidecar.
    pod: Option<BudgetId>,
    number: u64,
}

impl Budget {
    pub(super) const fn new(limit: usize) -> Self {
        Self { limit, used: Cell::new(0), next_id: Cell::new(0), holders: RefCell::new(BTreeMap::new()) }
    }

    /// Asks the holders of shares older than `id` to give up, until `bytes` more fit. Returns false if they do not fit.
    fn make_room(&self, id: ShareId, bytes: usize) -> bool {
        let is_full = || if id.pod.is_some() { memory::is_tight() } else { self.used.get() + bytes > self.limit };
        let mut from = ShareId { number: 0, ..id };
        while is_full() {
            let Some((asked, holder)) = self.oldest(from, id) else { return false };
            holder.give_up();
            from.number = asked.number + 1;
        }
        true
    }

    fn oldest(&self, from: ShareId, before: ShareId) -> Option<(ShareId, Rc<dyn Holder>)> {
        self.holders.borrow().range(from..before).find_map(|(id, holder)| Some((*id, holder.upgrade()?)))
    }

    #[cfg(test)]
    pub(super) fn used(&self) -> usize {
        self.used.get()
    }
}

/// A part of a budget. It is returned when it is dropped.
pub(super) struct Share {
    budget: &'static LocalKey<Budget>,
    id: ShareId,
    /// What it has added to [`Budget::used`].
    bytes: usize,
}

impl Share {
    /// Returns an empty share, which is the newest one.
    pub(super) fn new(budget: &'static LocalKey<Budget>, holder: Weak<dyn Holder>) -> Self {
        let id = budget.with(|budget| {
            let number = budget.next_id.replace(budget.next_id.get() + 1);
            let id = ShareId { pod: memory::current_id(), number };
            budget.holders.borrow_mut().insert(id, holder);
            id
        });
        Self { budget, id, bytes: 0 }
    }

    /// Grows to this size. Returns false if the older shares cannot make room for that.
    #[must_use]
    pub(super) fn grow_to(&mut self, bytes: usize) -> bool {
        let more = bytes.saturating_sub(self.bytes);
        self.budget.with(|budget| {
            let fits = budget.make_room(self.id, more);
            if fits && self.id.pod.is_none() {
                budget.used.set(budget.used.get() + more);
                self.bytes += more;
            }
            fits
        })
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        // A thread that ends may have dropped its budget already.
        let _ = self.budget.try_with(|budget| {
            budget.used.set(budget.used.get() - self.bytes);
            budget.holders.borrow_mut().remove(&self.id);
        });
    }
}
