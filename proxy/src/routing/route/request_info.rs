//! What is noted of a request before it is routed, for the record at its end.

use std::{net::IpAddr, rc::Rc, sync::Arc, time::Instant};

use isthmus_http::{Body, Request};

use crate::{
    protocol::{
        mesh_headers,
        response::{Measurement, count_request, unknown_peer},
    },
    routing::forward::Outcome,
    telemetry::{
        DestinationService, Record, Reporter,
        decisions::Decisions,
        details::Downstream,
        head::{self, Head},
        sampling::Trace,
    },
    worker::Worker,
};

/// What the record needs of a request, taken before the request is forwarded.
pub(crate) struct RequestInfo {
    pub(crate) head: Head,
    protocol: &'static str,
    received: u64,
    measurement: Measurement,
    pub(crate) downstream: Option<Rc<Downstream>>,
    /// The client that a trusted proxy has named in a header.
    pub(crate) forwarded_client: Option<IpAddr>,
    trace: Option<Rc<Trace>>,
    decisions: Option<Rc<Decisions>>,
    /// The answer, if the policies of an ingress have denied it.
    pub(crate) denial: Option<Box<Outcome>>,
    /// True if it has come to a server of an ingress that is declared as gRPC-Web.
    pub(crate) translates_grpc_web: bool,
}

impl RequestInfo {
    pub(crate) fn new(request: &Request) -> Self {
        let headers = &request.head.headers;
        let protocol = head::protocol(headers);
        let received = head::content_length(headers);
        let measurement = Measurement { began: Instant::now(), received: None, exchange: request.exchange.clone() };

        Self {
            head: Head::new(&request.head),
            protocol,
            received,
            measurement,
            downstream: None,
            forwarded_client: None,
            trace: None,
            decisions: None,
            denial: None,
            translates_grpc_web: false,
        }
    }

    /// Starts to trace and measure the request of a client.
    pub(crate) fn begin(worker: &Worker, downstream: Rc<Downstream>, request: &mut Request) -> Self {
        if request.head.headers.iter().any(|(name, _)| mesh_headers::is_of_request(name)) {
            // Only a sidecar may set these headers, so those of a client are removed.
            Rc::make_mut(&mut request.head).headers.retain(|name, _| !mesh_headers::is_of_request(name));
        }
        let trace = worker.telemetry.borrow_mut().log.start(Reporter::Source, &mut request.head);
        let mut info = Self { downstream: Some(downstream), trace, ..Self::new(request) };
        let body = std::mem::replace(&mut request.body, Body::empty());
        let (body, received) = count_request(worker, Reporter::Source, body, info.protocol);
        request.body = body;
        info.measurement.received = received;
        info
    }

    /// Returns a record for the security checks of an ingress. The final record shares their decisions.
    pub(crate) fn record_of_checks(&mut self, worker: &Worker) -> Record {
        let head = self.head.clone();
        let downstream = self.downstream.clone();
        let trace = self.trace.clone();
        let decisions = Some(Rc::clone(self.decisions.get_or_insert_default()));
        let measurement =
            Measurement { received: None, exchange: self.measurement.exchange.clone(), ..self.measurement };
        let copy = Self { head, measurement, downstream, trace, decisions, denial: None, ..*self };
        copy.record(worker, &worker.shared.passthrough, &worker.shared.no_upstream).0
    }

    /// Returns the record of a request that has no response yet.
    pub(crate) fn record(
        self,
        worker: &Worker,
        destination_service: &Arc<DestinationService>,
        upstream: &Arc<str>,
    ) -> (Record, Measurement) {
        let peers = [Arc::clone(&worker.shared.workload_labels), unknown_peer(worker)];
        let mut record = Record::new(Reporter::Source, peers, Arc::clone(destination_service), Arc::clone(upstream));
        record.details.downstream = self.downstream;
        record.details.forwarded_client = self.forwarded_client;
        record.details.trace = self.trace;
        record.details.decisions = self.decisions;
        (record.with_request(self.head, self.protocol, self.received), self.measurement)
    }
}
