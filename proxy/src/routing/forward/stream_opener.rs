//! Opens inner connections through a local gateway, for the pool or for one stream.

use std::{collections::BTreeSet, io, net::SocketAddr, rc::Rc, sync::Arc, time::Duration};

use isthmus_http::{http1, http2};
use isthmus_mesh::{name::SpiffeId, request::priority::Priority};
use isthmus_runtime::tls;
use isthmus_wire::tunnel::{Accept, HashTable, Header};

use super::{
    RemoteHashing, Target,
    affinity::header_field,
    moves::{self, FirstLeg},
    order::last_resort_timeout,
};
use crate::{
    telemetry::metadata,
    upstream::{
        connect::{ConnectError, TunnelTarget, TunnelledStream},
        endpoint_stats::RemoteEndpoints,
        inner_protocol::InnerProtocol,
        lifetime,
        path::{CurrentPath, PathState},
        pool::{
            Peer,
            remote::{Carrier, Protocol, RemoteConnection, RemotePoolKey, TableOpening},
        },
    },
    worker::Worker,
};

/// Lower limit for the time in which the gateways must answer a new stream (docs/architecture/decisions.md, 26).
pub(crate) const MIN_ANSWER_TIMEOUT: Duration = Duration::from_millis(250);

/// An accepted inner connection, its peer, the gateways' answer, and its path.
pub(crate) type AcceptedStream = (TunnelledStream, Peer, Accept, CurrentPath);

/// Opens inner connections to a service in one remote cluster. It does not borrow from the request, so it can outlive
/// it.
pub(crate) struct StreamOpener {
    key: RemotePoolKey,
    header: Header,
    identities: BTreeSet<SpiffeId>,
    remote_endpoints: Arc<RemoteEndpoints>,
    hashing: Option<RemoteHashing>,
    /// Set if the pool wants the connection for its hash table.
    table_opening: Option<TableOpening>,
    accepts_ejected: bool,
    is_last_resort: bool,
    last_resort_timeout: Duration,
}

impl StreamOpener {
    /// The remote gateway picks an endpoint that is not in `avoid`, if there is one.
    pub(crate) fn new(target: &Target<'_>, priority: &Priority, key: &RemotePoolKey, avoid: Vec<String>) -> Self {
        let selector = priority.selector.as_deref().cloned().unwrap_or_default();
        let header = Header {
            namespace: key.service.namespace().to_owned(),
            service: key.service.name().to_owned(),
            port: u32::from(key.port),
            part: selector.part.map(|part| part.service.name().to_owned()).unwrap_or_default(),
            labels: selector.labels.into_iter().collect(),
            zone: selector.zone,
            endpoint_id: key.endpoint.as_ref().map(ToString::to_string).unwrap_or_default(),
            avoid,
            cluster: key.cluster.to_string(),
            include_unready: priority.include_unready,
            movable: true,
            ..Header::default()
        };
        let remote_endpoints = Arc::clone(&target.state.remote_endpoints);
        Self {
            key: key.clone(),
            header,
            identities: priority.identities.clone(),
            remote_endpoints,
            hashing: RemoteHashing::of(target, priority),
            table_opening: None,
            accepts_ejected: false,
            is_last_resort: false,
            last_resort_timeout: last_resort_timeout(target),
        }
    }

    /// Lets the stream use a silent path and wait long for its answer, if there is no other cluster to go to.
    pub(crate) fn with_last_resort(self, is_last_resort: bool) -> Self {
        Self { is_last_resort, ..self }
    }

    /// Lets the remote gateway pick an ejected endpoint. If it had to avoid all endpoints, it would pick any of them.
    pub(super) fn with_ejected(self, accepts_ejected: bool) -> Self {
        Self { accepts_ejected, ..self }
    }

    /// Lets the remote gateway pick the endpoint by a hash.
    pub(crate) fn with_affinity(mut self, hash: Option<u64>) -> Self {
        self.header.affinity = hash.unwrap_or_default();
        self
    }

    /// Asks the remote gateway for a member of the hash table, and for the list of all members.
    pub(super) fn for_table(self, opening: TableOpening) -> Self {
        Self { table_opening: Some(opening), ..self.with_affinity(Some(opening.hash)) }
    }

    fn hash_table(&self, worker: &Worker) -> Option<HashTable> {
        match self.table_opening {
            Some(TableOpening { kind, member, .. }) => {
                Some(HashTable { list_members: true, member: member.unwrap_or_default(), ..header_field(kind) })
            }
            None => self.hashing.filter(|_| self.header.affinity != 0)?.for_header(worker, &self.key.cluster),
        }
    }

    /// Opens a connection and puts it into the worker's pool.
    pub(super) async fn open_pooled(self, worker: &Rc<Worker>) -> Result<Rc<RemoteConnection>, ConnectError> {
        let key = self.key.clone();
        let table_opening = self.table_opening;
        let worker = Rc::clone(worker);
        // In its own task, because the pool must learn of the end also if the request is cancelled.
        let opening = isthmus_http::task::spawn(async move {
            let opened = self.connect(&worker).await;
            let result = opened.as_ref().map(Rc::clone).map_err(ToString::to_string);
            worker.remote_pool.finish_opening(&key, table_opening, result);
            opened
        });
        opening.await.unwrap_or_else(|_| Err(ConnectError::SharedAttempt("the connection attempt was aborted".into())))
    }

    /// Opens a connection for one request.
    pub(super) async fn open_once(self, worker: &Rc<Worker>) -> Result<Rc<RemoteConnection>, ConnectError> {
        self.connect(worker).await
    }

    async fn connect(self, worker: &Rc<Worker>) -> Result<Rc<RemoteConnection>, ConnectError> {
        let protocol = match self.key.protocol {
            Protocol::Http1 => InnerProtocol::Http1,
            Protocol::Http2 => InnerProtocol::Http2,
        };
        let (stream, peer, accept, path) = self.open(worker, protocol).await?;
        let carrier = match self.key.protocol {
            Protocol::Http1 => {
                let pool = http1::Pool::relayed();
                pool.add(Box::new(stream), ());
                Carrier::Http1(pool)
            }
            Protocol::Http2 => {
                let options = lifetime::http2_options(self.key.settings.as_deref());
                let opened =
                    http2::Connection::with_options(Box::new(stream), (), http2::Settings::Generous, options).await;
                let to = || self.key.cluster.to_string();
                Carrier::Http2(
                    opened.map_err(|error| ConnectError::Unreachable { to: to(), source: io::Error::other(error) })?,
                )
            }
        };
        let stats = self.remote_endpoints.stats_of(&self.key.cluster, &accept.endpoint_id);
        stats.set_zone(&accept.zone);
        Ok(RemoteConnection::new(carrier, accept, path, (peer, stats), self.key.settings))
    }

    /// Opens an inner connection. If the local gateway fails, a second one is tried.
    pub(crate) async fn open(
        &self,
        worker: &Rc<Worker>,
        protocol: InnerProtocol,
    ) -> Result<AcceptedStream, ConnectError> {
        let shared = &worker.shared;
        let worst = if self.is_last_resort { PathState::Suspect } else { PathState::Overdue };
        let gateway_to = |exclude| shared.gateway_to(&self.key.cluster, exclude, worst);
        let can_wait_at = |gateway| self.is_last_resort && shared.path_updates.outlives_outages(gateway);
        let first = gateway_to(None).ok_or(ConnectError::NoGateway)?;
        // A gateway may be frozen before its subscription shows it. So only the last usable one is waited for.
        let waits_at_second = can_wait_at(first) && self.is_up_besides(worker, first);
        match self.open_via(worker, first, protocol, can_wait_at(first) && !waits_at_second).await {
            Err(error) if error.is_gateway_failure() || waits_at_second && error.may_be_silence() => {
                match gateway_to(Some(first)) {
                    Some(second) => self.open_via(worker, second, protocol, can_wait_at(second)).await,
                    None => Err(error),
                }
            }
            opened => opened,
        }
    }

    /// Returns true if the path through another local gateway is up.
    fn is_up_besides(&self, worker: &Worker, gateway: SocketAddr) -> bool {
        worker.shared.best_path(&self.key.cluster, |other| other != gateway) == PathState::Up
    }

    /// Completes when the path through this gateway is silent or gone, while that through another one is up.
    async fn better_gateway_appears(&self, worker: &Worker, gateway: SocketAddr) {
        let is_silent = || worker.shared.best_path(&self.key.cluster, |own| own == gateway) >= PathState::Suspect;
        worker.shared.path_updates.wait_until(|| is_silent() && self.is_up_besides(worker, gateway)).await;
    }

    async fn open_via(
        &self,
        worker: &Rc<Worker>,
        gateway: SocketAddr,
        inner: InnerProtocol,
        is_last_resort: bool,
    ) -> Result<AcceptedStream, ConnectError> {
        let shared = &worker.shared;
        let rtt = shared.path_updates.rtt(gateway, &self.key.cluster);
        let min_timeout = if is_last_resort { self.last_resort_timeout } else { MIN_ANSWER_TIMEOUT };
        let answer_timeout = min_timeout.max(rtt * 3);
        let mut header = self.header.clone();
        if !self.accepts_ejected {
            header.avoid.extend(self.remote_endpoints.ejected_ids(&self.key.cluster));
        }
        header.deadline_ms = u32::try_from(answer_timeout.as_millis()).unwrap_or(u32::MAX);
        header.source_zone = shared.snapshot.load().zone().to_owned();
        header.last_resort = is_last_resort;
        header.opaque = inner == InnerProtocol::Tcp;
        header.hash_table = self.hash_table(worker);
        let target = TunnelTarget { gateway, header, identities: &self.identities, inner, answer_timeout, rtt };
        // The sidecar of a part's endpoint offers the part's own service, and not the one that the gateways are asked for.
        let part = self.key.selector.as_ref().and_then(|selector| selector.part.as_ref());
        let service = part.map_or(&self.key.service, |part| &part.service);
        let port = part.and_then(|part| part.port).unwrap_or(self.key.port);
        let mut connected = tokio::select! {
            biased;
            connected = shared.connector.connect_via_gateway(target, service, port) => connected,
            () = self.better_gateway_appears(worker, gateway), if is_last_resort => Err(ConnectError::SilentPath(gateway)),
        };
        // No answer passes a local gateway that is frozen, and its path updates tell whether it is.
        if let Err(ConnectError::Timeout { to, .. }) = &mut connected
            && !shared.path_updates.is_any_alive(|own| own == gateway)
        {
            *to = format!("the local gateway {gateway}");
        }
        if let Err(ConnectError::WrongIdentity { endpoint, reason }) = &connected {
            self.eject_wrong_identity(endpoint, reason);
        }
        let (mut stream, preface, accept) = connected?;
        lifetime::set_keepalive(&stream, self.key.settings.as_deref());
        let namespace = self.key.service.namespace();
        let cluster = self.key.cluster.to_string();
        let assumed = metadata::assumed(&accept.endpoint_id, namespace, cluster, accept.zone.clone());
        let identity = tls::peer_spiffe_id(stream.stream().get_ref().1.peer_certificates());
        let here = &shared.config.common.cluster;
        let there = &self.key.cluster;
        let gateway_path = format!("{here}/{},{there}/{}", accept.local_gateway, accept.gateway);
        let peer = Peer::new(Some(preface), identity, assumed)
            .with_session(stream.stream().get_ref().1)
            .reached_by(&stream, gateway_path);
        let is_opaque = inner == InnerProtocol::Tcp;
        let first = FirstLeg { key: &self.key, header: &self.header, accept: &accept, gateway, is_opaque };
        let path = moves::start(worker, &mut stream, &first);
        Ok((stream, peer, accept, path))
    }

    /// Ejects an endpoint that has no identity of the service. The remote gateway cannot see that, and would pick the
    /// endpoint every time, because it never has an open connection.
    fn eject_wrong_identity(&self, endpoint: &str, reason: &str) {
        let RemotePoolKey { service, cluster, .. } = &self.key;
        if self.remote_endpoints.stats_of(cluster, endpoint).reject() {
            tracing::warn!(%service, %cluster, endpoint, reason, "endpoint ejected: its identity is not one of the service");
        }
    }
}
