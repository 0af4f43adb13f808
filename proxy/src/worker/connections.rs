//! The open connections, streams and requests of a worker, and the reasons for which the mesh closes them.
//!
//! Each kind has its own state and its own review: [`Routed`](super::routed::Routed) for outbound connections, and the calls that
//! `security` has admitted. An entry costs a place in a map of its thread, and no lock or timer.

use std::{
    any::Any,
    cell::{Cell, RefCell},
    collections::BTreeMap,
    ops::Deref,
    rc::{Rc, Weak},
    sync::Arc,
    task::{Context, Poll, Waker},
};

use isthmus_mesh::{internal::close_reason::CloseReason, name::ServiceName};
use isthmus_wire::feed::ClosedConnections;
use parking_lot::Mutex;
use prometheus::IntCounterVec;
use tokio::sync::Notify;

/// The pairs of a service and a reason in one report to control.
const MAX_REPORTED: usize = 32;

/// The connections that all workers of a workload have closed since the last report. Inbound connections have no service.
#[derive(Default)]
pub(crate) struct ClosedCounts(Mutex<BTreeMap<(Option<ServiceName>, CloseReason), u64>>);

impl ClosedCounts {
    fn add(&self, service: Option<&ServiceName>, reason: CloseReason) {
        let mut counts = self.0.lock();
        let key = (service.cloned(), reason);
        if counts.len() < MAX_REPORTED || counts.contains_key(&key) {
            *counts.entry(key).or_default() += 1;
        }
    }

    pub(crate) fn take(&self) -> Vec<ClosedConnections> {
        let counts = std::mem::take(&mut *self.0.lock());
        let reports = counts.into_iter().map(|((service, reason), count)| ClosedConnections {
            service: service.map(|service| service.to_string()).unwrap_or_default(),
            reason: reason.label().into(),
            count,
        });
        reports.collect()
    }
}

/// The registry of one worker.
pub(crate) struct Connections {
    entries: RefCell<BTreeMap<u64, Weak<dyn Any>>>,
    next_number: Cell<u64>,
    /// Wakes the review of outbound connections, which sleeps while there are none.
    pub(crate) routed: Notify,
    terminated: IntCounterVec,
    closed: Arc<ClosedCounts>,
}

impl Connections {
    pub(crate) fn new(terminated: IntCounterVec, closed: Arc<ClosedCounts>) -> Rc<Self> {
        Rc::new(Self {
            entries: RefCell::default(),
            next_number: Cell::new(0),
            routed: Notify::new(),
            terminated,
            closed,
        })
    }

    /// Adds a connection, which counts as open until it is dropped.
    pub(crate) fn register<T: 'static>(self: &Rc<Self>, state: T) -> Rc<Connection<T>> {
        let number = self.next_number.replace(self.next_number.get() + 1);
        let connection = Rc::new(Connection {
            registry: Rc::clone(self),
            number,
            close_reason: Cell::new(None),
            wakers: [(); 2].map(|()| RefCell::new(Waker::noop().clone())),
            state,
        });
        self.entries.borrow_mut().insert(number, Rc::<Connection<T>>::downgrade(&connection));
        connection
    }

    /// Returns the connections of one kind.
    pub(crate) fn all<T: 'static>(&self) -> Vec<Rc<Connection<T>>> {
        self.entries.borrow().values().filter_map(|entry| entry.upgrade()?.downcast().ok()).collect()
    }

    /// Counts a connection that the mesh has ended, for the metric and for the diagnosis.
    pub(crate) fn count_closed(&self, service: Option<&ServiceName>, reason: CloseReason) {
        self.terminated.with_label_values(&[reason.label()]).inc();
        self.closed.add(service, reason);
    }
}

/// Who waits for the end of a connection. The body of a request may be sent by a task of its own.
#[derive(Clone, Copy)]
pub(crate) enum Waiter {
    Owner,
    Upload,
}

/// An open connection with the state of its kind.
pub(crate) struct Connection<T> {
    registry: Rc<Connections>,
    number: u64,
    close_reason: Cell<Option<CloseReason>>,
    wakers: [RefCell<Waker>; 2],
    state: T,
}

impl<T> Connection<T> {
    /// Tells its tasks to end it. `service` is the one that an outbound connection leads to. Returns false if it was closed
    /// before.
    pub(crate) fn close(&self, service: Option<&ServiceName>, reason: CloseReason) -> bool {
        if self.is_closed() {
            return false;
        }
        self.close_reason.set(Some(reason));
        self.registry.count_closed(service, reason);
        self.wakers.iter().for_each(|waker| waker.borrow().wake_by_ref());
        true
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.close_reason.get().is_some()
    }

    /// Returns the reason once it has to end.
    pub(crate) fn poll_closed(&self, waiter: Waiter, context: &Context<'_>) -> Poll<CloseReason> {
        if let Some(reason) = self.close_reason.get() {
            return Poll::Ready(reason);
        }
        let [owner, upload] = &self.wakers;
        let waker = match waiter {
            Waiter::Owner => owner,
            Waiter::Upload => upload,
        };
        waker.borrow_mut().clone_from(context.waker());
        Poll::Pending
    }
}

impl<T> Deref for Connection<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.state
    }
}

impl<T> Drop for Connection<T> {
    fn drop(&mut self) {
        self.registry.entries.borrow_mut().remove(&self.number);
    }
}
