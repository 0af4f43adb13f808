//! The open requests and connections of a worker, which are checked again whenever policies or trust change.
//!
//! One task of each worker waits for changes, so an open call costs only its entry in the worker's registry.

use std::{
    cell::RefCell,
    rc::{Rc, Weak},
    sync::Arc,
    time::Duration,
};

use isthmus_http::{Body, Exchange, Request, RequestHead};
use isthmus_mesh::internal::close_reason::CloseReason;

use super::{
    arrival::Arrival,
    checks::{Checks, Passed},
};
use crate::{
    protocol::response::unknown_peer,
    telemetry::{Record, Reporter, decisions::Decisions, head::Head},
    worker::{Worker, connections::Connection},
};

/// Time in which calls from another cluster may finish after their service has ceased to be exported there.
const EXPORT_GRACE: Duration = Duration::from_millis(750);

/// What was admitted.
pub(super) enum Subject {
    /// A connection whose requests are admitted one by one.
    HttpConnection,
    /// A request, with its head as the authorizers have left it.
    Request(RefCell<Rc<RequestHead>>),
    Tcp,
}

/// The state of an admitted call.
pub(super) struct Admitted {
    pub(super) arrival: Arrival,
    pub(super) subject: Subject,
    pub(super) passed: RefCell<Passed>,
    pub(super) decisions: Rc<Decisions>,
}

pub(super) type OpenCall = Connection<Admitted>;

impl OpenCall {
    /// Terminates the call if it would not be admitted now.
    pub(super) fn review(self: &Rc<Self>, worker: &Rc<Worker>) {
        let policies = match self.arrival.check_peer(worker) {
            Ok(policies) => policies,
            Err(reason) => return self.terminate(reason.into()),
        };
        let mut passed = self.passed.borrow_mut();
        if Arc::ptr_eq(&policies, &passed.policies) || self.is_closed() {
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
            Err(details) => self.terminate_with(CloseReason::Policy, &details),
        }
    }

    pub(super) fn terminate(&self, reason: CloseReason) {
        self.terminate_with(reason, reason.details());
    }

    fn terminate_with(&self, reason: CloseReason, details: &str) {
        if self.close(None, reason) {
            let _ = self.decisions.denial.set(details.into());
            tracing::debug!(client = %self.arrival.client, details, "an open call is terminated");
        }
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
            call.terminate(CloseReason::NotOffered);
        }
    }
}

pub(super) fn open_calls(worker: &Worker) -> impl Iterator<Item = Rc<OpenCall>> + use<> {
    worker.connections.all::<Admitted>().into_iter()
}
