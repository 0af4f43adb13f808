//! The start of a request's trace: the decision on sampling, and the headers that make the sidecar's span the parent of
//! the next hop.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant, UNIX_EPOCH},
};

use isthmus_http::{Headers, RequestHead};
use isthmus_mesh::telemetry::{
    effective::Tracer,
    provider::Protocol,
    trace_context::{Formats, Incoming, SpanId},
};
use isthmus_wire::tunnel::Accept;

use super::queue::Sender;

/// How spans are made, and their queue.
pub(super) struct SpanOutput {
    pub(super) tracer: Tracer,
    pub(super) queue: Sender,
}

/// The spans of a sampled request in this sidecar.
pub(crate) struct Trace {
    pub(super) id: SpanId,
    pub(super) parent: Option<u64>,
    pub(super) output: Arc<SpanOutput>,
    /// Its start since the Unix epoch.
    pub(super) start: Duration,
    pub(super) remote_attempts: RefCell<Vec<RemoteAttempt>>,
    /// The index of the remote attempt that [`Self::fail_attempt`] ends.
    selected: Cell<Option<usize>>,
    began: Instant,
    formats: Formats,
}

/// An attempt through two gateways. They see only TLS, so the client's sidecar reports their spans.
pub(super) struct RemoteAttempt {
    /// The spans of the local and of the remote gateway.
    pub(super) spans: [u64; 2],
    pub(super) cluster: String,
    pub(super) accept: Accept,
    pub(super) rtt: Duration,
    pub(super) start: Duration,
    /// When it was given up, and why. `None`: it ended with the request.
    pub(super) failure: Option<(Duration, String)>,
}

impl Trace {
    /// Decides on sampling and updates the headers. Returns the trace if the request is sampled.
    pub(super) fn start(output: &Arc<SpanOutput>, headers: &mut Headers) -> Option<Rc<Self>> {
        let Incoming { parent, sampled, mut formats } = Incoming::read(|name| headers.text_of(name));
        let is_sampled = sampled.unwrap_or_else(|| is_chosen(&output.tracer, headers));
        let trace = parent.map_or_else(|| fastrand::u128(1 << 64..), |parent| parent.trace);
        let span = parent.filter(|_| !is_sampled).map_or_else(|| fastrand::u64(1..), |parent| parent.span);
        if !formats.w3c {
            // It belongs to a `traceparent` that is missing or malformed.
            headers.remove("tracestate");
        }
        match output.tracer.collector.protocol {
            Protocol::Zipkin => formats.b3_multiple = true,
            _ => formats.w3c = true,
        }
        // A decision against sampling travels too, or each hop would decide again.
        let (id, parent) = (SpanId { trace, span }, parent.map(|parent| parent.span));
        set_parent(headers, formats, id, is_sampled);
        is_sampled.then(|| {
            let (start, began) = (UNIX_EPOCH.elapsed().unwrap_or_default(), Instant::now());
            Rc::new(Self {
                id,
                parent,
                output: Arc::clone(output),
                start,
                remote_attempts: RefCell::default(),
                selected: Cell::new(None),
                began,
                formats,
            })
        })
    }

    /// Returns the time since the Unix epoch, by a clock that does not jump during the request.
    pub(super) fn now(&self) -> Duration {
        self.start + self.began.elapsed()
    }

    /// Starts the spans of both gateways. Returns the head in which the remote one is the parent.
    pub(crate) fn start_remote_attempt(
        &self,
        head: &RequestHead,
        cluster: &str,
        accept: &Accept,
        rtt: Duration,
    ) -> Rc<RequestHead> {
        let spans @ [_, remote] = [fastrand::u64(1..), fastrand::u64(1..)];
        let (cluster, accept, start) = (cluster.to_owned(), accept.clone(), self.now());
        self.selected.set(Some(self.remote_attempts.borrow().len()));
        self.remote_attempts.borrow_mut().push(RemoteAttempt { spans, cluster, accept, rtt, start, failure: None });
        let mut head = head.clone();
        // Without context propagation the head has no parent to replace.
        if Incoming::read(|name| head.headers.text_of(name)).parent.is_some() {
            set_parent(&mut head.headers, self.formats, SpanId { span: remote, ..self.id }, true);
        }
        Rc::new(head)
    }

    /// Selects the attempt that fails next, among several that run at once. Returns the one that was selected before.
    pub(crate) fn select_attempt(&self, index: Option<usize>) -> Option<usize> {
        self.selected.replace(index)
    }

    /// Ends the spans of the gateways, if the attempt that failed has some.
    pub(crate) fn fail_attempt(&self, reason: &str) {
        let mut attempts = self.remote_attempts.borrow_mut();
        if let Some(attempt) = self.selected.get().and_then(|index| attempts.get_mut(index)) {
            attempt.failure.get_or_insert_with(|| (self.now(), reason.to_owned()));
        }
    }
}

fn is_chosen(tracer: &Tracer, headers: &Headers) -> bool {
    let id = headers.text_of("x-request-id");
    // Other IDs than UUIDs of version 4 may start with a time or a constant.
    let is_random = tracer.samples_by_request_id && id.len() == 36 && id.get(13..15) == Some("-4");
    let number = id.get(..8).filter(|_| is_random).and_then(|digits| u32::from_str_radix(digits, 16).ok());
    tracer.sampling.includes(number.unwrap_or_else(|| fastrand::u32(..)))
}

fn set_parent(headers: &mut Headers, formats: Formats, id: SpanId, is_sampled: bool) {
    if formats.b3_multiple {
        headers.remove("x-b3-parentspanid");
    }
    formats.write(id, is_sampled, |name, value| headers.set(name, value));
}
