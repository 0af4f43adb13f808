//! The client of an inbound connection, and what it calls.

use std::{
    cell::{Cell, RefCell},
    net::{IpAddr, SocketAddr},
    rc::Rc,
    sync::Arc,
};

use isthmus_http::{Request, Transport};
use isthmus_mesh::{
    request::{admission::CallerId, ingress::ForwardedClient},
    statement::Protocol,
};
use isthmus_wire::tunnel::Metadata;

use super::application::{Application, CalledService, application_at, application_of_service};
use crate::{
    protocol::headers::is_from_envoy,
    security::{Arrival, Client, Reason},
    telemetry::{Record, Reporter, details::Downstream},
    upstream::pool::{Login, Peer},
    worker::Worker,
};

/// What the requests of an inbound connection share.
pub(super) struct Caller {
    pub(super) client: Rc<Client>,
    /// Tells its workload from other callers. Only the proxies of this mesh have one of their own.
    pub(super) id: CallerId,
    /// The value of `x-forwarded-client-cert` for it. `None`: it did not authenticate.
    pub(super) certificate: Option<String>,
    /// The same for the certificate that it has shown to the TLS of the port.
    pub(super) port_certificate: Option<String>,
    pub(super) peer: Peer,
    pub(super) downstream: Rc<Downstream>,
    /// The other end of the socket, which may be a gateway.
    pub(super) address: IpAddr,
    /// The service and its port. `None`: the client called an address of the application.
    pub(super) service: Option<CalledService>,
    /// The application at the last request.
    pub(super) application: RefCell<Application>,
    /// The generation of the snapshot that it is from.
    pub(super) generation: Cell<u64>,
}

impl Caller {
    /// Returns a client that connected to an address of the application without mTLS. `None`: it has left.
    pub(super) fn unauthenticated(worker: &Worker, stream: &impl Transport, to: SocketAddr) -> Option<Self> {
        let address = stream.tcp()?.peer_addr().ok()?;
        let generation = worker.shared.snapshot.load().generation;
        Some(Self {
            client: Rc::new(Client { address: Some(address), ..Client::default() }),
            id: CallerId::default(),
            certificate: None,
            port_certificate: None,
            peer: Peer::new(None, None, Metadata::default()),
            downstream: worker.downstream(stream),
            address: address.ip(),
            service: None,
            application: RefCell::new(application_at(worker, to, address.ip())),
            generation: Cell::new(generation),
        })
    }

    /// Returns true if it has come by mutual TLS, of this mesh or of Istio.
    pub(super) fn is_authenticated(&self) -> bool {
        self.client.identity.is_some()
    }

    /// Returns true if it has a proxy of this mesh.
    pub(super) fn has_sidecar(&self) -> bool {
        self.is_authenticated() && !self.client.is_from_istio()
    }

    /// Returns true if it is a proxy that may send the requests of other clients on the connection of this request.
    pub(super) fn shares_connection(&self, request: &Request) -> bool {
        if !self.is_authenticated() {
            // A sidecar of Istio's sends plaintext if a DestinationRule says so.
            return is_from_envoy(&request.head.headers);
        }
        let is_dedicated = self.peer.speaks_http1_v3 && Login::concerns(&request.head, &request.exchange);
        !self.peer.passes_bytes && !is_dedicated
    }

    /// Tells the security checks how its call arrives.
    pub(super) fn arrival(&self, application: &Application) -> Arrival {
        let (destination, is_tcp_port) = (application.address, application.protocol == Protocol::Tcp);
        let scheme = if self.client.port_tls.get().is_some() { "https" } else { "http" };
        Arrival {
            client: Rc::clone(&self.client),
            original_client: ForwardedClient::Peer,
            destination,
            is_tcp_port,
            scheme,
            gateway: None,
        }
    }

    /// Records that its connection is not accepted.
    pub(super) fn record_refusal(&self, worker: &Worker, reason: Reason) {
        let application = self.application.borrow();
        if reason == Reason::Plaintext {
            let text =
                format!("port {} takes only mutual TLS: its PeerAuthentication is STRICT", application.address.port());
            worker.shared.refusals.record(&self.client, &text);
        }
        let mut record = self.record(worker, &application);
        record.details.failure = Some(reason.details().into());
        let mut telemetry = worker.telemetry.borrow_mut();
        telemetry.metrics.refused.with_label_values(&["inbound", reason.label()]).inc();
        telemetry.record_denied(record);
    }

    /// Returns the application for the next request. Its port, and whether it offers the service at all, may change while
    /// the connection is open. `None`: it does not offer the service now.
    pub(super) fn application(&self, worker: &Worker) -> Option<Application> {
        let generation = worker.shared.snapshot.load().generation;
        if generation != self.generation.get() {
            let current = match &self.service {
                Some(called) => application_of_service(worker, &self.client, called, self.address)?,
                None => application_at(worker, self.application.borrow().address, self.address),
            };
            self.application.replace(current);
            self.generation.set(generation);
        }
        Some(self.application.borrow().clone()).filter(|application| application.is_endpoint)?.at_server(worker)
    }

    /// Returns the record of a connection or request that begins.
    pub(super) fn record(&self, worker: &Worker, application: &Application) -> Record {
        let peers = [self.peer.labels(), Arc::clone(&worker.shared.workload_labels)];
        let (service, upstream) = (Arc::clone(&application.destination_service), Arc::clone(&application.upstream));
        let mut record = Record::new(Reporter::Destination, peers, service, upstream);
        record.mutual_tls = self.is_authenticated();
        record.details.decisions = Some(Rc::default());
        record.details.downstream = Some(Rc::clone(&self.downstream));
        record.details.port.set(application.address.port());
        record
    }
}
