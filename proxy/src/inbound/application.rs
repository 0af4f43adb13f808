//! The port of the application that a client reaches, and what the services of this workload say about it.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use isthmus_mesh::{
    model::port_protocol,
    name::{EndpointId, HostScope, ServiceName},
    statement::Protocol,
};

use super::dialled::Dialled;
use crate::{
    security::Client,
    snapshot::{ServiceState, Snapshot},
    telemetry::{DestinationService, Record},
    tls::servers::Table,
    upstream::dial::Dial,
    worker::{Worker, admissions::SharedAdmission, inbound_pools::ApplicationPool},
};

/// The port of a service that a client has named in its handshake.
pub(super) struct CalledService {
    pub(super) service: ServiceName,
    pub(super) port: u16,
    /// At the cluster proxy, the endpoint without a sidecar that the gateway has picked.
    pub(super) pod: Option<EndpointId>,
    pub(super) dialled: Dialled,
}

/// The application, and how it is named in the access log and in metrics.
#[derive(Clone)]
pub(super) struct Application {
    /// The port of the workload that the client reaches, which policies name.
    pub(super) address: SocketAddr,
    pub(super) dial: Dial,
    pub(super) protocol: Protocol,
    /// True if it gets calls in gRPC-Web as gRPC.
    pub(super) translates_grpc_web: bool,
    pub(super) upstream: Arc<str>,
    pub(super) destination_service: Arc<DestinationService>,
    /// The labels under the other name of the service, with its scope.
    other_name: Option<(HostScope, Arc<DestinationService>)>,
    /// False if the client may call the service, but this workload is not among its endpoints.
    pub(super) is_endpoint: bool,
    /// `None`: the client has called an address and not a service, so it has no other endpoint to go to.
    pub(super) admission: Option<SharedAdmission>,
    /// The `connectionPool` for the connections to it, if there is one.
    pub(super) pool: Option<Arc<ApplicationPool>>,
}

impl Application {
    fn new(
        worker: &Worker,
        address: SocketAddr,
        client: IpAddr,
        destination_service: Arc<DestinationService>,
        service: Option<(&ServiceState, u16)>,
    ) -> Self {
        let table = worker.shared.servers.table.load();
        let mut to = table.inbound.get(&address.port()).map_or(address, |port| port.listener.application(address));
        // The loopback address in a Sidecar object is that of the application's network, and not that of the machine.
        if worker.shared.config.application_socket.is_some() {
            to.set_ip(worker.shared.config.application);
        }
        // Replies from a loopback address cannot be routed to the client's.
        let dial =
            Dial::application(to, worker.shared.application_source(), (!to.ip().is_loopback()).then_some(client));
        let config = &worker.shared.config;
        let dial = if config.call_from_pod_address { dial.without_loopback(config.application) } else { dial };
        let snapshot = worker.shared.snapshot.load();
        let protocol = declared_protocol(&snapshot, &table, address, to.port());
        let policy = service.map(|(state, port)| state.service.policy.for_port(port));
        let of_object = snapshot.inbound_pools.get(&snapshot.scope.origin);
        let pool = worker.shared.inbound_pools.of(of_object, address.port(), policy, to);
        let is_grpc_web_service = service.is_some_and(|(state, port)| state.service.translates_grpc_web(port));
        // A listener of the Sidecar object decides for its own port.
        let translates_grpc_web =
            table.inbound.get(&address.port()).map_or(is_grpc_web_service, |port| port.listener.grpc_web);
        let upstream = to.to_string().into();
        Self {
            address,
            dial,
            protocol,
            translates_grpc_web,
            upstream,
            destination_service,
            other_name: None,
            is_endpoint: true,
            admission: None,
            pool,
        }
    }

    /// Leads to where an exposed server is at present. `None`: its host name has no address yet.
    pub(super) fn at_server(mut self, worker: &Worker) -> Option<Self> {
        let shared = &worker.shared;
        let configured = self.dial.to;
        if shared.config.application_host.is_some() {
            self.dial.to.set_ip(*shared.application_address.load().as_deref()?);
        }
        if let Some(port) = shared.config.application_port
            && shared.config.readiness_port == Some(configured.port())
        {
            self.dial.to.set_port(port);
        }
        if self.dial.to != configured {
            self.upstream = self.dial.to.to_string().into();
        }
        Some(self)
    }

    /// Returns the host of the service in the cluster.
    pub(super) fn cluster_host(&self) -> &str {
        match &self.other_name {
            Some((HostScope::Cluster, service)) => &service.host,
            _ => &self.destination_service.host,
        }
    }

    /// Names the service in a record as its client has called it.
    pub(super) fn set_called_host(&self, record: &mut Record, host: &str) {
        if let Some((scope, service)) = &self.other_name
            && service.scope_of(host) == Some(*scope)
        {
            record.destination_service = Arc::clone(service);
        }
    }
}

/// Returns the application for a client that connected to an address of the workload.
pub(super) fn application_at(worker: &Worker, address: SocketAddr, client: IpAddr) -> Application {
    let found = worker.shared.snapshot.load().workload_by_address(address);
    let labels = match &found {
        Some((state, ..)) => Arc::clone(state.destination_service(HostScope::Cluster)),
        None => Arc::clone(&worker.shared.passthrough),
    };
    Application::new(worker, address, client, labels, found.as_ref().map(|(state, _, port)| (&**state, *port)))
}

/// Returns the application's port for a port of a service, if the client may call it. A client of another cluster may
/// if the service is exported to that: it learns nothing of other services.
pub(super) fn application_of_service(
    worker: &Worker,
    client: &Client,
    called: &CalledService,
    address: IpAddr,
) -> Option<Application> {
    let config = &worker.shared.config;
    let snapshot = worker.shared.snapshot.load();
    let port = called.port;
    let state = snapshot.service(&called.service).filter(|_| !client.lacks_export(&snapshot))?;
    if let Some(pod) = &called.pod {
        // Clients of this cluster reach the pod themselves, and must not pass its NetworkPolicies by way of the proxy.
        return client.import.as_ref().and_then(|_| application_of_pod(worker, &state, pod, port, address));
    }
    // The name by which a client usually calls a service: on hosts, and from other clusters, it is that of the ClusterSet.
    let is_clusterset = config.capture.is_none() || client.import.is_some();
    let (scope, other_scope) = if is_clusterset {
        (HostScope::ClusterSet, HostScope::Cluster)
    } else {
        (HostScope::Cluster, HostScope::ClusterSet)
    };
    let endpoint = state.endpoints.local.iter().find(|endpoint| config.is_this_workload(endpoint));
    let target = endpoint.and_then(|endpoint| endpoint.targets.get(&port).copied());
    let target = target.filter(|target| called.dialled.leads_to(*target));
    if target.is_none() && port_protocol(&state.service, port).is_none() {
        return None;
    }
    let (own, other) = called.dialled.addresses(worker);
    let to = SocketAddr::new(own, target.unwrap_or_default());
    let labels = |scope| Arc::clone(state.destination_service(scope));
    let application = Application::new(worker, to, address, labels(scope), Some((&state, port)));
    Some(Application {
        other_name: Some((other_scope, labels(other_scope))),
        is_endpoint: target.is_some(),
        admission: Some(worker.shared.admissions.of(SocketAddr::new(config.application, to.port()))),
        // Gateways, older proxies and pooled connections do not keep the family in which the client has called.
        dial: Dial { fallback: other.filter(|_| application.dial.to.ip() == own), ..application.dial },
        ..application
    })
}

/// Returns the application of a pod without a sidecar, which the cluster proxy reaches in plaintext.
fn application_of_pod(
    worker: &Worker,
    state: &ServiceState,
    pod: &EndpointId,
    port: u16,
    client: IpAddr,
) -> Option<Application> {
    let protocol = http_or_tcp(port_protocol(&state.service, port)?);
    let endpoints = &state.endpoints.local;
    let has_usable = endpoints.iter().any(|endpoint| endpoint.state.is_usable());
    // A sidecar closes its connections when its pod becomes unready. Here the next request is refused instead, so that the
    // client moves on, unless it has asked for unready endpoints because there are no others.
    let endpoint = endpoints.iter().find(|endpoint| endpoint.id == *pod && !endpoint.has_sidecar());
    let endpoint = endpoint.filter(|endpoint| endpoint.state.is_usable() || !has_usable);
    let target =
        endpoint.and_then(|endpoint| Some(SocketAddr::new(endpoint.address.ip(), *endpoint.targets.get(&port)?)));
    let to = target.unwrap_or(SocketAddr::new(worker.shared.config.application, 0));
    let labels = Arc::clone(state.destination_service(HostScope::ClusterSet));
    let application = Application::new(worker, to, client, labels, Some((state, port)));
    let admission = Some(worker.shared.admissions.of(to));
    Some(Application { protocol, is_endpoint: target.is_some(), admission, ..application })
}

/// Returns what is declared for the port `target` of the application, for a client that connected to `called`. A
/// listener of the Sidecar object decides for its own port. Where the ways to one port disagree, it counts as not declared:
/// who calls a TCP port must not reach an HTTP server unseen.
fn declared_protocol(snapshot: &Snapshot, table: &Table, called: SocketAddr, target: u16) -> Protocol {
    let own = table.inbound.get(&called.port()).map(|port| &port.listener);
    if own.is_some_and(|listener| http_or_tcp(listener.protocol) == Protocol::Http) {
        return Protocol::Http;
    }
    let listeners = table.inbound.values().map(|port| &port.listener);
    let of_listeners =
        listeners.filter(|it| it.endpoint.map_or(it.port, |to| to.port()) == target).map(|it| it.protocol);
    let of_services = snapshot.declared_ports.protocols(target).filter(|_| !table.inbound.contains_key(&target));
    let all = of_listeners.chain(of_services).map(http_or_tcp);
    all.reduce(|one, other| if one == other { one } else { Protocol::Detect }).unwrap_or_default()
}

fn http_or_tcp(protocol: Protocol) -> Protocol {
    match protocol {
        Protocol::Tcp | Protocol::Tls => Protocol::Tcp,
        Protocol::Http | Protocol::Http2 | Protocol::Grpc => Protocol::Http,
        Protocol::Detect => Protocol::Detect,
    }
}
