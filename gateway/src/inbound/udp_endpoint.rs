//! The endpoint of a UDP flow: selects it, exchanges payloads with it on a connected socket, and notices when it is gone.
//!
//! UDP has no handshake, so only ICMP tells that an endpoint does not listen. Until the endpoint replies, the first
//! payloads are therefore kept for a short time, and sent to another endpoint after such an error.

use std::{
    collections::BTreeSet,
    io::{self, Read},
    net::SocketAddr,
    time::Duration,
};

use bytes::Bytes;
use isthmus_mesh::{
    family,
    model::Endpoint,
    name::{EndpointId, ServiceName},
};
use isthmus_wire::tunnel::{Accept, Reason, Refuse};
use socket2::SockRef;
use tokio::{
    io::Interest,
    net::UdpSocket,
    sync::watch,
    time::{Instant, sleep_until},
};

use super::MAX_ENDPOINTS_TRIED;
use crate::{
    balance::{self, Requirements},
    connection_counts::Guard,
    context::Context,
    refusal::refuse,
    snapshot::UdpEndpoints,
    udp_flow::{End, LocalSide, buffer},
};

/// The time for which the first payloads are kept. After it, an endpoint that never replies has probably taken them, and
/// another endpoint would get duplicates.
const RETRY_PERIOD: Duration = Duration::from_secs(1);
/// Payloads after the first are kept up to this number and size. A resolver sends its queries for A and AAAA at once.
const MAX_KEPT_PAYLOADS: usize = 4;
const MAX_KEPT_SIZE: usize = 1_500;

/// The local side of a flow that a remote gateway has opened.
pub(super) struct UdpEndpoint {
    search: Search,
    connected: Connected,
    /// `None` once the flow stays with its endpoint.
    unanswered: Option<Unanswered>,
    changes: watch::Receiver<UdpEndpoints>,
}

/// The first payloads of a flow.
struct Unanswered {
    payloads: Vec<Bytes>,
    /// `None` while there is no payload.
    kept_until: Option<Instant>,
}

/// The search for an endpoint that listens.
struct Search {
    service: ServiceName,
    /// The UDP port of the service.
    port: u16,
    requirements: Requirements,
    tried: BTreeSet<EndpointId>,
}

/// An endpoint that was selected. It counts as load while this exists.
struct Selected {
    id: EndpointId,
    zone: String,
    address: SocketAddr,
    _load: Guard,
}

struct Connected {
    endpoint: Selected,
    socket: UdpSocket,
}

impl UdpEndpoint {
    /// Selects an endpoint and sends it the first payloads.
    pub(super) fn connect(
        context: &Context,
        service: ServiceName,
        requirements: Requirements,
        first: Vec<Bytes>,
    ) -> Result<Self, Refuse> {
        // The subscription comes first, so that no change after the selection is missed.
        let changes = context.snapshots.watch_udp_endpoints(&service);
        let port = requirements.port;
        // The ranking knows only the TCP ports of an endpoint.
        let requirements = Requirements { port: 0, ..requirements };
        let mut search = Search { service, port, requirements, tried: BTreeSet::new() };
        let connected = search.connect_next(context, &first)?;
        let kept_until = (!first.is_empty()).then(|| Instant::now() + RETRY_PERIOD);
        Ok(Self { search, connected, unanswered: Some(Unanswered { payloads: first, kept_until }), changes })
    }

    /// Returns the answer that accepts the flow.
    pub(super) fn answer(&self, context: &Context) -> Accept {
        let Selected { id, zone, .. } = &self.connected.endpoint;
        Accept {
            endpoint_id: id.to_string(),
            zone: zone.clone(),
            gateway: context.name.to_string(),
            ..Accept::default()
        }
    }

    /// Moves the flow to another endpoint, if it is young and has had no reply.
    fn on_unreachable(&mut self, context: &Context) -> Result<(), End> {
        let unanswered = self.unanswered.as_mut().ok_or(End::Unreachable)?;
        self.connected = self.search.connect_next(context, &unanswered.payloads).map_err(|_| End::Unreachable)?;
        unanswered.kept_until = Some(Instant::now() + RETRY_PERIOD);
        Ok(())
    }

    fn is_endpoint_usable(&self) -> bool {
        let endpoint = &self.connected.endpoint;
        let found = self.changes.borrow().find(&endpoint.id, self.search.port);
        found.is_some_and(|(address, state)| address == endpoint.address && self.search.requirements.allows(state))
    }
}

impl LocalSide for UdpEndpoint {
    const DIRECTION: &'static str = "in";

    async fn receive(&mut self, context: &Context) -> Result<Bytes, End> {
        loop {
            let kept_until = self.unanswered.as_ref().and_then(|unanswered| unanswered.kept_until);
            tokio::select! {
                biased;
                changed = self.changes.changed() => {
                    if changed.is_err() || !self.is_endpoint_usable() {
                        return Err(End::NoEndpoint);
                    }
                }
                received = self.connected.receive() => match received {
                    Ok(payload) => {
                        self.unanswered = None;
                        return Ok(payload);
                    }
                    Err(error) if is_unreachable(&error) => self.on_unreachable(context)?,
                    // Other errors of ICMP concern one earlier payload, such as one that was too large for a hop.
                    Err(_) => context.metrics.udp.count_dropped("send_failed"),
                },
                () = until(kept_until) => self.unanswered = None,
            }
        }
    }

    fn deliver(&mut self, context: &Context, payload: &[u8]) -> Result<(), End> {
        if let Some(unanswered) = &mut self.unanswered {
            unanswered.keep(payload);
        }
        self.connected.send(context, payload).or_else(|_| self.on_unreachable(context))
    }
}

impl Unanswered {
    fn keep(&mut self, payload: &[u8]) {
        self.kept_until.get_or_insert_with(|| Instant::now() + RETRY_PERIOD);
        if self.payloads.is_empty() || (self.payloads.len() < MAX_KEPT_PAYLOADS && payload.len() <= MAX_KEPT_SIZE) {
            self.payloads.push(Bytes::copy_from_slice(payload));
        }
    }
}

impl Search {
    /// Sends `payloads` to the best endpoint that was not tried yet and does not fail at once.
    fn connect_next(&mut self, context: &Context, payloads: &[Bytes]) -> Result<Connected, Refuse> {
        let mut reason = String::new();
        while self.tried.len() < MAX_ENDPOINTS_TRIED
            && let Some(endpoint) = self.select(context)
        {
            let id = endpoint.id.clone();
            let address = endpoint.address;
            self.tried.insert(id.clone());
            match Connected::open(context, endpoint, payloads) {
                Ok(connected) => return Ok(connected),
                Err(error) => reason = format!("; {id} at {address}: {error}"),
            }
        }
        let Self { service, port, tried, .. } = self;
        let cluster = &context.cluster;
        let detail =
            format!("no endpoint of {service} in {cluster} serves UDP port {port} ({} tried{reason})", tried.len());
        Err(refuse(Reason::NoEndpoint, &detail))
    }

    fn select(&self, context: &Context) -> Option<Selected> {
        let snapshot = context.snapshots.current();
        let targets = snapshot.udp_targets.get(&self.service)?;
        let is_candidate = |endpoint: &Endpoint| {
            !self.tried.contains(&endpoint.id) && targets.target(self.port, &endpoint.id).is_some()
        };
        let table = context.hash_tables.of(&self.service, snapshot.local_endpoints(&self.service), &self.requirements);
        let owner = table.and_then(|table| table.owner(is_candidate));
        let candidates = snapshot.local_endpoints(&self.service).filter(|endpoint| is_candidate(endpoint));
        let (endpoint, load) = context.flow_counts.choose(|count| {
            let ranked = || balance::rank(candidates, &self.requirements, count, || fastrand::u32(..));
            let best = owner.or_else(|| ranked().first().copied())?;
            Some((best.id.clone(), best))
        })?;
        let address = SocketAddr::new(endpoint.address.ip(), targets.target(self.port, &endpoint.id)?);
        Some(Selected { id: endpoint.id.clone(), zone: endpoint.locality.zone.clone(), address, _load: load })
    }
}

impl Connected {
    fn open(context: &Context, endpoint: Selected, payloads: &[Bytes]) -> io::Result<Self> {
        let socket = std::net::UdpSocket::bind((family::unspecified(endpoint.address.ip()), 0))?;
        socket.set_nonblocking(true)?;
        socket.connect(endpoint.address)?;
        let connected = Self { endpoint, socket: UdpSocket::from_std(socket)? };
        payloads.iter().try_for_each(|payload| connected.send(context, payload))?;
        // The error of an endpoint on this machine is here already. A refusal then lets the proxy try another cluster.
        connected.socket.take_error()?.filter(is_unreachable).map_or(Ok(connected), Err)
    }

    /// Sends a payload, or drops it. It fails only if the endpoint is unreachable.
    fn send(&self, context: &Context, payload: &[u8]) -> io::Result<()> {
        // tokio's `try_send` would refuse until its driver has seen that the new socket is writable.
        match SockRef::from(&self.socket).send(payload) {
            Ok(_) => {}
            Err(error) if is_unreachable(&error) => return Err(error),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => context.metrics.udp.count_dropped("socket_full"),
            Err(_) => context.metrics.udp.count_dropped("send_failed"),
        }
        Ok(())
    }

    async fn receive(&self) -> io::Result<Bytes> {
        // tokio's `recv` would need a buffer of 64 KiB for as long as the flow waits.
        let read = || buffer::read_with(|scratch| (&*SockRef::from(&self.socket)).read(scratch));
        self.socket.async_io(Interest::READABLE | Interest::ERROR, read).await
    }
}

fn is_unreachable(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionRefused, HostUnreachable, NetworkUnreachable};
    matches!(error.kind(), ConnectionRefused | HostUnreachable | NetworkUnreachable)
}

async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
