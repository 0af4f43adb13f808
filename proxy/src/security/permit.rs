//! Ends an admitted request or connection when a review denies it.

use std::{
    future::poll_fn,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll},
};

use isthmus_http::{
    Body, BodyError, Headers, Request, Response, StatusCode,
    body::{Frame, Length, Polled, Stream},
};
use isthmus_mesh::request::authorization::Claims;

use super::{
    arrival::Arrival,
    checks::{Checks, Passed},
    denial::{ACCESS_DENIED, Denial, forbidden},
    ext_authz::ResponseHeaders,
    extensions::retarget,
    open_calls::{Admitted, OpenCall, Subject},
    trailers,
};
use crate::{
    telemetry::{Record, decisions::Decisions, head::is_grpc},
    worker::{Worker, connections::Waiter},
};

/// The right of a call to go on.
pub(crate) struct Permit {
    call: Rc<OpenCall>,
    response_headers: Vec<ResponseHeaders>,
}

impl Permit {
    pub(super) fn new(
        worker: &Rc<Worker>,
        arrival: Arrival,
        subject: Subject,
        mut passed: Passed,
        decisions: Rc<Decisions>,
    ) -> Self {
        let response_headers = std::mem::take(&mut passed.response_headers);
        let may_have_waited = !passed.policies.passes_all();
        let call = worker.connections.register(Admitted { arrival, subject, passed: passed.into(), decisions });
        // A review while it waited for keys or for an authorizer has not seen it.
        if may_have_waited {
            call.review(worker);
        }
        Self { call, response_headers }
    }

    /// Returns the claims of the token that is the request's identity.
    pub(crate) fn claims(&self) -> Option<Arc<Claims>> {
        self.call.passed.borrow().claims.first().cloned()
    }

    /// Judges a request again after a script has changed its method, host or path. It passes if its client could have asked
    /// for that: the policies see the headers that they saw before, so a script that removes a credential does no harm.
    pub(crate) async fn authorize_again(
        &mut self,
        worker: &Rc<Worker>,
        request: &mut Request,
        record: &Record,
    ) -> Result<(), Box<Denial>> {
        let call = &self.call;
        let Subject::Request(kept) = &call.subject else { return Ok(()) };
        let mut head = Rc::clone(&kept.borrow());
        retarget(&mut head, &request.head);
        let mut passed = call.passed.borrow().for_target(&request.head);
        if !passed.policies.passes_all() {
            let changed = std::mem::replace(&mut request.head, head);
            let checks = Checks { worker, arrival: &call.arrival, report: None };
            let checked = checks.request(&mut passed, request, record, None).await;
            request.head = changed;
            head = checked?;
            let authorized = passed.last_authorized().unwrap_or(&head);
            for name in &passed.decided_headers {
                let headers = &mut Rc::make_mut(&mut request.head).headers;
                headers.remove_spellings(name);
                authorized.headers.values_of(name).for_each(|value| headers.append(name, value));
            }
        }
        // Authorizers that are not asked for the new target have still decided these.
        passed.decided_headers.extend(call.passed.borrow().decided_headers.iter().cloned());
        if !passed.response_headers.is_empty() {
            self.response_headers = std::mem::take(&mut passed.response_headers);
        }
        kept.replace(head);
        call.passed.replace(passed);
        // The policies may have changed while the scripts ran, and that review has judged the former target.
        call.review(worker);
        Ok(())
    }

    /// Runs `work`. `None`: the call was terminated first.
    pub(crate) async fn unless_terminated<F: Future>(&self, mut work: Pin<&mut F>) -> Option<F::Output> {
        poll_fn(|context| {
            if self.call.poll_closed(Waiter::Owner, context).is_ready() {
                return Poll::Ready(None);
            }
            work.as_mut().poll(context).map(Some)
        })
        .await
    }

    /// Completes when the call is terminated.
    pub(crate) async fn terminated(&self) {
        self.unless_terminated(Pin::new(&mut std::future::pending::<()>())).await;
    }

    /// Waits for the response to the request. It becomes a denial if the call is terminated before, and is cut off if
    /// that happens later.
    pub(crate) async fn respond(&self, responding: Pin<&mut impl Future<Output = Response>>) -> Response {
        let mut response = match (self.unless_terminated(responding).await, &self.call.subject) {
            (Some(response), _) => response,
            (None, Subject::Request(head)) => return forbidden(&head.borrow()),
            (None, _) => return Response::new(StatusCode::FORBIDDEN),
        };
        self.response_headers.iter().for_each(|changes| changes.apply(&mut response.headers));
        let has_status = response.body.length() == Length::Unknown && is_grpc(&response.headers);
        Response { body: self.guard(response.body, Waiter::Owner, has_status), ..response }
    }

    /// Lets the body of the request fail when the call is terminated.
    pub(super) fn guard_request(&self, request: &mut Request) {
        request.body = self.guard(std::mem::replace(&mut request.body, Body::empty()), Waiter::Upload, false);
    }

    fn guard(&self, body: Body, waiter: Waiter, has_status: bool) -> Body {
        body.map_stream(|stream| {
            Box::new(Guarded { stream, call: Rc::clone(&self.call), waiter, has_status, has_sent_status: false })
        })
    }
}

/// A body that passes nothing more once its call is terminated.
struct Guarded {
    stream: Box<dyn Stream>,
    call: Rc<OpenCall>,
    waiter: Waiter,
    /// True if it ends with a gRPC status.
    has_status: bool,
    has_sent_status: bool,
}

impl Stream for Guarded {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        if self.call.poll_closed(self.waiter, context).is_pending() {
            let mut polled = self.stream.poll_frame(context);
            if let (Poll::Ready(Some(Ok(Frame::Trailers(fields)))), Waiter::Upload) = (&mut polled, self.waiter) {
                trailers::remove_unchecked(fields, &self.call.arrival, &self.call.passed.borrow());
            }
            return polled;
        }
        if !self.has_status {
            return Poll::Ready(Some(Err(BodyError::new("the call is not allowed any more"))));
        }
        if std::mem::replace(&mut self.has_sent_status, true) {
            return Poll::Ready(None);
        }
        let mut trailers = Headers::new();
        trailers.append("grpc-status", b"7");
        trailers.append("grpc-message", ACCESS_DENIED);
        Poll::Ready(Some(Ok(Frame::Trailers(trailers))))
    }

    fn is_ended(&self) -> bool {
        self.has_sent_status || self.stream.is_ended()
    }
}
