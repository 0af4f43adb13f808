//! How a request or connection has reached the proxy, and whether its connection is acceptable at all.

use std::{
    net::{IpAddr, SocketAddr},
    rc::Rc,
    sync::Arc,
};

use isthmus_mesh::{
    model::security::MtlsMode,
    request::{
        authorization::{self, AddressDoubts, CallingProxy, Doubt},
        ingress::ForwardedClient,
    },
};

use super::{
    client::{Client, Proof},
    denial::Reason,
};
use crate::{
    jwt::Authenticator,
    worker::{Worker, policies::PortPolicies},
};

/// The facts of a call that are not in its bytes.
#[derive(Clone)]
pub(crate) struct Arrival {
    pub(crate) client: Rc<Client>,
    /// What a trusted proxy in front says of the client. An ingress always names its client, unless that is unknown.
    pub(crate) original_client: ForwardedClient,
    /// The application's address and port, or those of the ingress.
    pub(crate) destination: SocketAddr,
    /// True if that port is declared as TCP or TLS.
    pub(crate) is_tcp_port: bool,
    /// `http` or `https`.
    pub(crate) scheme: &'static str,
    /// At an ingress, the Gateway whose routes the call gets.
    pub(crate) gateway: Option<Arc<str>>,
}

impl Arrival {
    /// Returns the address that a trusted proxy has named.
    pub(crate) fn named_client(&self) -> Option<IpAddr> {
        match self.original_client {
            ForwardedClient::Named(address) => Some(address),
            ForwardedClient::Peer | ForwardedClient::Unknown => None,
        }
    }

    /// Returns the policies of the port, if it accepts the connection.
    pub(crate) fn check_peer(&self, worker: &Worker) -> Result<Arc<PortPolicies>, Reason> {
        if let Some(host) = &self.client.guarded_host {
            let shared = &worker.shared;
            let state = shared.snapshot.load().service(host).ok_or(Reason::NotReady)?;
            let policies = shared.policies.of_host(&state, self.destination.port(), &shared.config, &shared.jwt_keys);
            return policies.ok_or(Reason::NotReady);
        }
        let policies = worker.shared.policies.of_call(self.destination.port(), self.gateway.as_deref());
        let policies = policies.ok_or(Reason::NotReady)?;
        match &self.client.proof {
            Proof::None if policies.mtls == MtlsMode::Strict => Err(Reason::Plaintext),
            Proof::Mesh(peer) | Proof::Istio(peer) if peer.check().is_err() => Err(Reason::Untrusted),
            Proof::External(is_trusted) if !is_trusted() => Err(Reason::Untrusted),
            _ => self.check_port_tls(worker).map(|()| self.remaining(policies)),
        }
    }

    /// Returns the policies that have yet to judge the call. A waypoint that Istio runs has applied its own.
    fn remaining(&self, policies: Arc<PortPolicies>) -> Arc<PortPolicies> {
        let Some(waypoints) = &policies.waypoints else { return policies };
        let chosen = match (&self.client.service, &self.client.identity) {
            (Some((service, port)), _) => waypoints.of_service(service, *port),
            (None, Some(caller)) if self.client.is_from_istio() => waypoints.after_waypoint(caller),
            _ => None,
        };
        chosen.unwrap_or(policies)
    }

    /// Checks that a client has passed the TLS of its port, if a Sidecar object gives that any.
    fn check_port_tls(&self, worker: &Worker) -> Result<(), Reason> {
        let table = worker.shared.servers.table.load();
        let Some(port) = table.inbound_tls(self.destination.port()) else { return Ok(()) };
        let handshake = self.client.port_tls.get().ok_or(Reason::WithoutTls)?;
        let is_admitted = port.acceptor.as_ref().is_some_and(|acceptor| handshake.is_admitted_by(acceptor));
        if is_admitted { Ok(()) } else { Err(Reason::Untrusted) }
    }

    /// Returns what authorization policies see of the connection.
    pub(super) fn attributes(&self, worker: &Worker, policies: &PortPolicies) -> authorization::Call<'_> {
        let source_ip = self.client.address.map(|address| address.ip());
        let has_tls = !self.client.counts_as_plaintext(policies.mtls);
        let doubts = self.doubts(worker, None);
        authorization::Call {
            peer: self.client.identity.as_ref().filter(|_| has_tls),
            is_from_istio: self.client.is_from_istio(),
            source_ip,
            // The address of an ingress must not admit a client that the ingress has not named.
            remote_ip: self.named_client().or(source_ip).filter(|_| doubts.remote != Doubt::Any),
            doubts,
            destination_ip: Some(self.destination.ip()),
            port: self.destination.port(),
            sni: Some(self.client.server_name.as_str()).filter(|name| has_tls && !name.is_empty()),
            ..Default::default()
        }
    }

    /// Returns what else the client's addresses may be. `named` is the original client according to a request.
    pub(super) fn doubts(&self, worker: &Worker, named: Option<IpAddr>) -> AddressDoubts {
        let is_remote = self.client.address.is_none();
        let named_client = self.named_client().or(named);
        let doubts =
            AddressDoubts::from(CallingProxy { is_remote, is_ingress: self.client.is_ingress(worker), named_client });
        if self.original_client == ForwardedClient::Unknown {
            AddressDoubts { remote: Doubt::Any, ..doubts }
        } else {
            doubts
        }
    }

    /// Returns true if only requests with a token may pass. At an undeclared port, a lenient server may take the bytes of
    /// a TCP connection for a request.
    pub(super) fn refuses_tcp(&self, policies: &PortPolicies) -> bool {
        !self.is_tcp_port && policies.authenticators().any(Authenticator::requires_token)
    }
}
