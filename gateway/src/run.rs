//! Runs a gateway: opens its sockets, starts its tasks, and ends them when it drains.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use axum::{Json, Router, routing::get};
use futures_util::future::BoxFuture;
use isthmus_core::ports;
use isthmus_runtime::{
    admin::Admin,
    drain::Drain,
    enrolment,
    feed::{self, Report},
    identity::Identity,
    listen, metrics,
    readiness::{Condition, Readiness},
};
use tokio::{net::TcpListener, sync::mpsc, task::JoinSet};

use crate::{
    config::Config,
    connection_counts::ConnectionCounts,
    context::{Context, Limits},
    edge, egress,
    error::Error,
    metrics::Metrics,
    peering::{accept, dial},
    reporting,
    snapshot::SnapshotStore,
    threads::Threads,
    tunnel::{close_code, quic::Transport},
    tunnels::Tunnels,
};

/// The most heartbeats that wait to be reported.
const HEARTBEAT_QUEUE: usize = 64;
/// How often a draining gateway checks for open streams.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The longest time that peers get to learn that this gateway closed its tunnels.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// The longest time until a new gateway reports itself ready without tunnels to all clusters. A failed dial is repeated
/// after a second at most.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The ports of a gateway; 0 for any free port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    /// Tunnels, UDP.
    pub tunnel: u16,
    /// Federation members of other clusters, TCP.
    pub edge: u16,
    /// Local sidecars, TCP.
    pub local: u16,
}

/// The well-known ports.
pub const PORTS: Ports = Ports { tunnel: ports::GATEWAY, edge: ports::GATEWAY, local: ports::GATEWAY_LOCAL };

/// A gateway whose sockets are open.
#[derive(Debug)]
pub struct Gateway {
    /// What its parts share.
    pub context: Context,
    /// The address for tunnels, UDP.
    pub tunnel: SocketAddr,
    /// The address for federation members of other clusters, TCP.
    pub edge: SocketAddr,
    /// The address for local sidecars, TCP.
    pub local: SocketAddr,
    listeners: (TcpListener, TcpListener),
    member: String,
    heartbeats: mpsc::Receiver<bytes::Bytes>,
    threads: Threads,
}

impl Gateway {
    /// Opens the sockets. `threads` carry the streams.
    ///
    /// # Errors
    /// [`Error`] if an address is in use or the state directory fails.
    pub fn bind(
        config: &Config,
        ports: Ports,
        identity: Identity,
        metrics: Metrics,
        drain: Drain,
        threads: Threads,
    ) -> Result<Self, Error> {
        let common = &config.common;
        let at = |port| SocketAddr::new(common.address, port);
        let transport = Transport::new(identity.clone(), config.segmentation_offload);
        // A socket belongs to the runtime in which it is opened.
        let (endpoint, edge_listener) = {
            let _inbound = threads.inbound.enter();
            (transport.endpoint(at(ports.tunnel), &common.state_dir)?, listen::tcp(at(ports.edge))?)
        };
        let local_listener = {
            let _outbound = threads.outbound.enter();
            listen::tcp(at(ports.local))?
        };
        let (heartbeat_sender, heartbeats) = mpsc::channel(HEARTBEAT_QUEUE);
        Ok(Self {
            tunnel: endpoint.local_addr()?,
            edge: edge_listener.local_addr()?,
            local: local_listener.local_addr()?,
            listeners: (edge_listener, local_listener),
            member: config.member.clone(),
            heartbeats,
            threads,
            context: Context {
                name: common.name.as_str().into(),
                cluster: common.cluster.clone(),
                zone: common.locality.zone.as_str().into(),
                identity,
                snapshots: SnapshotStore::default(),
                tunnels: Tunnels::default(),
                connection_counts: ConnectionCounts::default(),
                metrics,
                drain,
                drain_gate: Arc::default(),
                transport,
                endpoint,
                heartbeats: heartbeat_sender,
                refusals: feed::RefusalLog::default(),
                limits: Limits::default(),
            },
        })
    }

    /// Serves until the drain is over. `report` passes a report to control.
    pub async fn serve(self, report: impl Fn(Report)) {
        let Self { context, listeners: (edge_listener, local_listener), member, heartbeats, threads, .. } = self;
        let mut tasks = JoinSet::new();
        tasks.spawn_on(accept::accept_all(context.clone()), &threads.inbound);
        tasks.spawn_on(edge::accept_all(context.clone(), edge_listener, member), &threads.inbound);
        tasks.spawn_on(egress::accept_all(context.clone(), local_listener), &threads.outbound);
        tasks.spawn_on(reporting::update_paths(context.clone()), &threads.outbound);
        let dialling = dial::maintain_all(context.clone());
        tasks.spawn_on(
            async move {
                dialling.await;
                std::future::pending().await
            },
            &threads.outbound,
        );
        tokio::select! {
            _ = tasks.join_next() => {}
            () = reporting::report(context.clone(), heartbeats, report) => {}
            () = drained(&context) => {}
        }
        tasks.shutdown().await;
        count_open_streams(&context);
        close_tunnels(&context).await;
        drop(threads);
    }
}

/// Ends when the gateway has drained and no stream is open, or when everything must end. Sidecars and peers learn of
/// the drain at its start; the gateway refuses new streams only after that.
async fn drained(context: &Context) {
    context.drain.draining().await;
    let streams_closed = async {
        context.drain_gate.shut().await;
        while context.tunnels.all().iter().any(|tunnel| tunnel.streams() > 0) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        () = streams_closed => {}
        () = context.drain.closed() => {}
    }
}

/// Marks the gateway ready once it has tunnels to all clusters, or after [`CONNECT_TIMEOUT`]. A rolling upgrade must
/// not replace the next gateway before this one carries streams.
async fn wait_for_tunnels(tunnels: Tunnels, readiness: Condition) {
    let all_connected = async {
        // The snapshot comes into force a moment after the update arrives.
        tokio::time::sleep(POLL_INTERVAL).await;
        while !tunnels.are_complete() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    // A remote cluster that is down must not keep this gateway from becoming ready.
    let _ = tokio::time::timeout(CONNECT_TIMEOUT, all_connected).await;
    readiness.set_ready();
}

/// Counts and logs the streams that the end of the drain closes. A gateway cannot look inside them: a slow request, a
/// WebSocket and a TCP connection are one stream each.
fn count_open_streams(context: &Context) {
    let mut open_streams = BTreeMap::<(&str, String), usize>::new();
    for tunnel in context.tunnels.all() {
        for (direction, streams) in [("out", tunnel.opened()), ("in", tunnel.accepted_streams())] {
            *open_streams.entry((direction, tunnel.info.cluster.to_string())).or_default() += streams;
        }
    }
    open_streams.retain(|_, streams| *streams > 0);
    for ((direction, cluster), streams) in &open_streams {
        let closed = context.metrics.closed_at_drain.with_label_values(&[*direction, cluster.as_str()]);
        closed.inc_by(u64::try_from(*streams).unwrap_or(u64::MAX));
    }
    let total = |wanted: &str| {
        open_streams.iter().filter(|((direction, _), _)| *direction == wanted).map(|(_, count)| count).sum()
    };
    let (outbound, inbound): (usize, usize) = (total("out"), total("in"));
    if outbound + inbound > 0 {
        tracing::warn!(
            streams = outbound + inbound,
            out = outbound,
            r#in = inbound,
            "drain deadline reached; open streams are closed"
        );
    }
}

/// Closes all tunnels and waits until the peers had time to learn it.
async fn close_tunnels(context: &Context) {
    let tunnels = context.tunnels.all();
    tunnels.iter().for_each(|tunnel| tunnel.close(close_code::DRAINED, "the gateway stops"));
    context.endpoint.close(close_code::DRAINED, b"the gateway stops");
    let connections_closed = async {
        for tunnel in &tunnels {
            tunnel.endpoint.wait_idle().await;
        }
        context.endpoint.wait_idle().await;
    };
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, connections_closed).await;
}

/// Runs a gateway until it has drained.
///
/// # Errors
/// [`Error`] if another process holds its addresses, or if it gets no certificate.
pub fn run(config: Config, drain: Drain) -> BoxFuture<'static, Result<(), Error>> {
    // Behind a pointer, its code is compiled with this crate and not with the command line, which is optimised for size.
    Box::pin(run_until_drained(config, drain))
}

async fn run_until_drained(config: Config, drain: Drain) -> Result<(), Error> {
    let common = &config.common;
    let admin = Admin::bind(common, "gateway")?;
    let registry = metrics::registry("gateway")?;
    let (metrics, readiness) = (Metrics::new(&registry)?, Readiness::new());
    let (identity_ready, feed_ready) = (readiness.require("identity"), readiness.require("feed"));
    let tunnels_ready = readiness.require("tunnels");
    let tunnels = Arc::new(OnceLock::<Tunnels>::new());
    let tunnels_for_rows = tunnels.clone();
    let rows = get(move || {
        let rows = tunnels_for_rows.get().map(|tunnels| tunnels.rows(Instant::now())).unwrap_or_default();
        std::future::ready(Json(rows))
    });
    let admin = admin.router(Router::new().route("/tunnels", rows));
    let certificates = admin.certificates();
    let admin_task = tokio::spawn(admin.serve(registry, readiness, drain.clone()));

    let identity = enrolment::enrol(common, &drain).await?;
    certificates.add_leaf(&identity);
    identity_ready.set_ready();
    let threads = Threads::start().map_err(Error::Threads)?;
    let gateway = Gateway::bind(&config, PORTS, identity.clone(), metrics, drain.clone(), threads)?;
    let _ = tunnels.set(gateway.context.tunnels.clone());
    let hello = feed::Hello { role: feed::Role::Gateway, name: common.name.clone(), node: String::new() };
    let cache = common.state_dir.join("feed");
    let (mut updates, reporter) = feed::subscribe(&identity, &config.control, hello, cache, drain.clone());
    let (snapshots, tunnels) = (gateway.context.snapshots.clone(), gateway.context.tunnels.clone());
    let feed_task = tokio::spawn(async move {
        let mut tunnels_ready = Some(tunnels_ready);
        while let Some(update) = updates.next().await {
            let is_complete = update.complete;
            snapshots.apply_update(update);
            if is_complete {
                feed_ready.set_ready();
                if let Some(tunnels_ready) = tunnels_ready.take() {
                    tokio::spawn(wait_for_tunnels(tunnels.clone(), tunnels_ready));
                }
            }
        }
    });
    tracing::info!(tunnels = %gateway.tunnel, local = %gateway.local, "gateway up");
    gateway.serve(move |report| reporter.report(report)).await;
    feed_task.abort();
    admin_task.abort();
    Ok(())
}
