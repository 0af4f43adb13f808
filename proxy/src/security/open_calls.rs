//! The open requests and connections of a worker, which are checked again whenever policies or trust change.
//!
//! One task of each worker waits for changes. So an open call costs an entry in a map of its thread, and no lock.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::{Rc, Weak},
    sync::Arc,
    task::{Context, Waker},
    time::Duration,
};

use isthmus_http::{Body, Exchange, Request, RequestHead};

use super::{
    arrival::Arrival,
    checks::{Checks, Passed},
};
use crate::{
    protocol::response::unknown_peer,
    telemetry::{Record, Reporter, decisions::Decisions, head::Head},
    worker::Worker,
};

/// Time in which calls from another cluster may finish after their service has ceased to be exported there.
const EXPORT_GRACE: Duration = Duration::from_millis(750);

thread_local! {
    static OPEN: RefCell<BTreeMap<CallId, Weak<OpenCall>>> = const { RefCell::new(BTreeMap::new()) };
    static NEXT_NUMBER: Cell<u64> = const { Cell::new(0) };
}

/// The workload of a call, and a number. A thread of a node proxy has the calls of many pods, each under its own policies.
type CallId = (u64, u64);

/// What was admitted.
pub(super) enum Subject {
    /// A connection whose requests are admitted one by one.
    HttpConnection,
    /// A request, with its head as the authorizers have left it.
    Request(RefCell<Rc<RequestHead>>),
    Tcp,
}

/// Who waits for the end of a call. The body of a request may be sent by a task of its own.
#[derive(Clone, Copy)]
pub(super) enum Waiter {
    Server,
    Upload,
}

/// An admitted call.
pub(super) struct OpenCall {
    id: CallId,
    pub(super) arrival: Arrival,
    pub(super) subject: Subject,
    pub(super) passed: RefCell<Passed>,
    decisions: Rc<Decisions>,
    server: RefCell<Waker>,
    upload: RefCell<Waker>,
}

impl OpenCall {
    pub(super) fn register(
        worker: &Worker,
        arrival: Arrival,
        subject: Subject,
        passed: Passed,
        decisions: Rc<Decisions>,
    ) -> Rc<Self> {
        let id = (worker.shared.id, NEXT_NUMBER.replace(NEXT_NUMBER.get() + 1));
        let [server, upload] = [(); 2].map(|()| RefCell::new(Waker::noop().clone()));
        let call = Rc::new(Self { id, arrival, subject, passed: RefCell::new(passed), decisions, server, upload });
        OPEN.with_borrow_mut(|open| open.insert(id, Rc::downgrade(&call)));
        call
    }

    pub(super) fn is_terminated(&self) -> bool {
        self.decisions.denial.get().is_some()
    }

    /// Wakes the task when the call is terminated.
    pub(super) fn wake_on_termination(&self, waiter: Waiter, context: &Context<'_>) {
        match waiter {
            Waiter::Server => self.server.borrow_mut().clone_from(context.waker()),
            Waiter::Upload => self.upload.borrow_mut().clone_from(context.waker()),
        }
    }

    /// Terminates the call if it would not be admitted now.
    pub(super) fn review(self: &Rc<Self>, worker: &Rc<Worker>) {
        let policies = match self.arrival.check_peer(worker) {
            Ok(policies) => policies,
            Err(reason) => return self.terminate(worker, reason.label(), reason.details()),
        };
        let mut passed = self.passed.borrow_mut();
        if Arc::ptr_eq(&policies, &passed.policies) || self.is_terminated() {
            return;
        }
        if policies.passes_all() {
            // The keys of removed JWT rules are fetched for as long as something holds them.
            *passed = Passed::new(policies);
        } else {
            // It may have to wait for keys or for an authorizer, and other calls must not.
            isthmus_http::task::spawn(Box::pin(Rc::clone(self).check_again(Rc::clone(worker), passed.under(policies))));
        }
    }

    async fn check_again(self: Rc<Self>, worker: Rc<Worker>, mut passed: Passed) {
        let checks = Checks { worker: &worker, arrival: &self.arrival, report: None };
        let checked = match &self.subject {
            Subject::HttpConnection => Ok(()),
            Subject::Tcp => checks.tcp(&mut passed).await,
            Subject::Request(kept) => {
                let head = Rc::clone(&kept.borrow());
                let record = bare_record(&worker, &head);
                let mut request = Request { head, body: Body::empty(), exchange: Exchange::default() };
                let checked = checks.request(&mut passed, &mut request, &record, None).await;
                checked.map(|head| drop(kept.replace(head))).map_err(|denial| denial.details)
            }
        };
        match checked {
            Ok(()) => drop(self.passed.replace(passed)),
            Err(details) => self.terminate(&worker, "policy", &details),
        }
    }

    pub(super) fn terminate(&self, worker: &Worker, reason: &str, details: &str) {
        if self.decisions.denial.set(details.into()).is_ok() {
            tracing::debug!(client = %self.arrival.client, details, "an open call is terminated");
            worker.telemetry.borrow().metrics.terminated.with_label_values(&[reason]).inc();
            self.server.borrow().wake_by_ref();
            self.upload.borrow().wake_by_ref();
        }
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        let _ = OPEN.try_with(|open| open.borrow_mut().remove(&self.id));
    }
}

/// Returns a record from which the headers for an authorizer can be formatted.
fn bare_record(worker: &Worker, head: &Rc<RequestHead>) -> Record {
    let shared = &worker.shared;
    let peers = [unknown_peer(worker), Arc::clone(&shared.workload_labels)];
    let record =
        Record::new(Reporter::Destination, peers, Arc::clone(&shared.passthrough), Arc::clone(&shared.no_upstream));
    record.with_request(Head::new(head), "http", 0)
}

/// Reviews the open calls of this worker after each change of policies, of roots and revocation lists, or of the
/// listeners.
pub(super) async fn review_on_changes(worker: Rc<Worker>) {
    isthmus_http::task::spawn(follow_exports(Rc::clone(&worker)));
    let shared = &worker.shared;
    let (mut policies, mut servers) = (shared.policies.changes(), shared.servers.changes());
    let mut trust = shared.connector.identity().trust_changes();
    let mut istio = shared.istio.changes();
    loop {
        open_calls(&worker).for_each(|call| call.review(&worker));
        tokio::select! {
            Ok(()) = policies.changed() => {}
            Ok(()) = servers.changed() => {}
            Ok(()) = trust.changed() => {}
            Ok(()) = istio.changed() => {}
            else => return,
        }
    }
}

/// Terminates the calls of clusters that have lost an export. Their next requests get an answer on which they retry.
/// The policies of ServiceEntries come with the snapshot too, so the calls to their hosts are reviewed here.
async fn follow_exports(worker: Rc<Worker>) {
    let mut changes = worker.shared.changes();
    let lacks_export = |call: &Rc<OpenCall>| {
        !matches!(call.subject, Subject::HttpConnection)
            && call.arrival.client.lacks_export(&worker.shared.snapshot.load())
    };
    while changes.changed().await.is_ok() {
        open_calls(&worker)
            .filter(|call| call.arrival.client.guarded_host.is_some())
            .for_each(|call| call.review(&worker));
        let lacking: Vec<_> = open_calls(&worker).filter(lacks_export).map(|call| Rc::downgrade(&call)).collect();
        if !lacking.is_empty() {
            tokio::time::sleep(EXPORT_GRACE).await;
        }
        for call in lacking.iter().filter_map(Weak::upgrade).filter(lacks_export) {
            call.terminate(&worker, "not_offered", "service_not_exported");
        }
    }
}

pub(super) fn open_calls(worker: &Worker) -> impl Iterator<Item = Rc<OpenCall>> + use<> {
    let own = (worker.shared.id, 0)..=(worker.shared.id, u64::MAX);
    OPEN.with_borrow(|open| open.range(own).filter_map(|(_, call)| call.upgrade()).collect::<Vec<_>>()).into_iter()
}
