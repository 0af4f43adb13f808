//! The outbound TCP connections, WebSockets and streams of a worker. A regular review counts them, and closes those that
//! have to leave their cluster. An open connection costs an entry in a map of its thread, and no lock or timer.

mod body;
#[cfg(test)]
mod tests;

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, HashMap},
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use isthmus_mesh::{
    failover::connections::{OpenCount, Turn},
    name::{ClusterName, HostScope, ServiceName},
};
use tokio::sync::Notify;

use crate::upstream::endpoint_stats::EndpointStats;

/// A younger connection is a request on its way, which is neither counted nor moved.
const MIN_AGE: Duration = Duration::from_millis(900);

/// The open connections by service, cluster and zone.
pub(crate) type OpenCounts = BTreeMap<(ServiceName, ClusterName, Arc<str>), OpenCount>;

/// What a client has called, and the cluster that serves it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Placement {
    pub(crate) service: ServiceName,
    pub(crate) cluster: ClusterName,
    pub(crate) scope: HostScope,
    pub(crate) subset: Option<Box<str>>,
    pub(crate) port: u16,
    /// True if the client has chosen the pod, and so would only reconnect to it.
    pub(crate) is_to_pod: bool,
}

/// What happens to the connections of a placement.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Verdict {
    Stay,
    /// They are closed within this time.
    Move(Duration),
    Forbidden,
}

/// The result of a review.
#[derive(Default)]
pub(crate) struct Review {
    pub(crate) counts: OpenCounts,
    /// True if a connection waits for its turn or for a quiet moment.
    pub(crate) is_moving: bool,
}

/// The open connections of one worker.
#[derive(Default)]
pub(crate) struct OpenConnections {
    entries: RefCell<BTreeMap<u64, Rc<Entry>>>,
    next_number: Cell<u64>,
    added: Notify,
}

struct Entry {
    placement: Placement,
    endpoint: Arc<EndpointStats>,
    first_review: Cell<Option<Duration>>,
    /// True if bytes have passed since the last review.
    is_active: Cell<bool>,
    /// True if the client has sent the last bytes, such as a query that is still running.
    awaits_answer: Cell<bool>,
    turn: Cell<Option<Turn>>,
    close_reason: Cell<Option<&'static str>>,
    waker: RefCell<Waker>,
}

/// A connection, which counts as open until it is dropped.
pub(crate) struct OpenConnection {
    all: Rc<OpenConnections>,
    number: u64,
    entry: Rc<Entry>,
}

impl OpenConnections {
    pub(crate) fn register(self: &Rc<Self>, placement: Placement, endpoint: Arc<EndpointStats>) -> OpenConnection {
        let number = self.next_number.replace(self.next_number.get() + 1);
        let entry = Rc::new(Entry {
            placement,
            endpoint,
            first_review: Cell::new(None),
            is_active: Cell::new(true),
            awaits_answer: Cell::new(false),
            turn: Cell::new(None),
            close_reason: Cell::new(None),
            waker: RefCell::new(Waker::noop().clone()),
        });
        if self.is_empty() {
            self.added.notify_one();
        }
        self.entries.borrow_mut().insert(number, Rc::clone(&entry));
        OpenConnection { all: Rc::clone(self), number, entry }
    }

    fn is_empty(&self) -> bool {
        self.entries.borrow().is_empty()
    }

    /// Completes once there may be something to review.
    pub(crate) async fn until_used(&self) {
        if self.is_empty() {
            self.added.notified().await;
        }
    }

    /// Counts the connections, and closes those that are due. `judge` is called once for each placement and zone.
    pub(crate) fn review(&self, now: Duration, judge: impl Fn(&Placement, &str) -> Verdict) -> Review {
        let entries = self.entries.borrow();
        let mut placements = HashMap::<(&Placement, Arc<str>), (Verdict, u32)>::new();
        for entry in entries.values() {
            let (verdict, open) = placements
                .entry((&entry.placement, entry.endpoint.zone()))
                .or_insert_with_key(|(placement, zone)| (judge(placement, zone), 0));
            *open += u32::from(entry.review(now, *verdict));
        }
        let mut review = Review::default();
        for ((placement, zone), (verdict, open)) in placements.into_iter().filter(|(_, (_, open))| *open > 0) {
            let count = OpenCount { open, to_pods: if placement.is_to_pod { open } else { 0 } };
            *review.counts.entry((placement.service.clone(), placement.cluster.clone(), zone)).or_default() += count;
            review.is_moving |= matches!(verdict, Verdict::Move(_));
        }
        review
    }
}

impl Entry {
    /// Applies the verdict. Returns true if the connection is old enough to count.
    fn review(&self, now: Duration, verdict: Verdict) -> bool {
        let first_review = self.first_review.get().unwrap_or(now);
        self.first_review.set(Some(first_review));
        let is_long = now.saturating_sub(first_review) >= MIN_AGE;
        let is_quiet = !self.is_active.replace(false) && !self.awaits_answer.get();
        match verdict {
            Verdict::Forbidden => self.close("the failover policy rules its cluster out"),
            Verdict::Move(over) if is_long => {
                let turn = self.turn.get().unwrap_or_else(|| Turn::new(now, fastrand::u32(..)));
                self.turn.set(Some(turn));
                if turn.is_due(now, over, is_quiet) {
                    self.close("the traffic has moved to another cluster or zone");
                }
            }
            Verdict::Move(_) | Verdict::Stay => self.turn.set(None),
        }
        is_long
    }

    fn close(&self, reason: &'static str) {
        if self.close_reason.replace(Some(reason)).is_none() {
            let Placement { service, cluster, .. } = &self.placement;
            tracing::debug!(%service, %cluster, reason, "an open connection is closed");
            self.waker.borrow().wake_by_ref();
        }
    }
}

impl OpenConnection {
    pub(crate) fn leads_to(&self, endpoint: &Arc<EndpointStats>) -> bool {
        Arc::ptr_eq(&self.entry.endpoint, endpoint)
    }

    /// Notes that bytes have passed.
    pub(crate) fn touch(&self, is_from_client: bool) {
        self.entry.is_active.set(true);
        self.entry.awaits_answer.set(is_from_client);
    }

    /// Returns the reason once the connection has to be closed.
    pub(crate) fn poll_closed(&self, context: &Context<'_>) -> Poll<&'static str> {
        self.entry.waker.borrow_mut().clone_from(context.waker());
        self.entry.close_reason.get().map_or(Poll::Pending, Poll::Ready)
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.all.entries.borrow_mut().remove(&self.number);
    }
}
