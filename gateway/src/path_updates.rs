//! Sends path updates to local sidecars: all of them on subscription, and then each change. The sidecar decides what to
//! do, because it knows which requests are safe.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::BytesMut;
use isthmus_mesh::name::ClusterName;
use isthmus_wire::{
    WIRE_VERSIONS,
    frame::{self, FrameError, Kind},
    tunnel::{Lanes, PathUpdate, path_update},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::MissedTickBehavior,
};

use crate::{
    context::Context,
    path::{State, TunnelHealth},
    tunnels::{Connectivity, ConnectivityMap, PathStatus},
};

/// The longest time between two messages. A sidecar that misses three assumes that the gateway is gone.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(250);

/// Sends updates until either side closes the connection. `version` is the highest protocol version of the sidecar.
pub async fn serve(context: &Context, mut tcp: TcpStream, version: u32) {
    context.metrics.subscribers.inc();
    if let Err(error) = send_updates(context, &mut tcp, version).await {
        tracing::debug!(%error, "subscription to path updates ended");
    }
    context.metrics.subscribers.dec();
}

async fn send_updates(context: &Context, tcp: &mut TcpStream, version: u32) -> std::io::Result<()> {
    let mut connectivity = context.tunnels.connectivity();
    let mut sent = ConnectivityMap::default();
    let mut sent_draining = None;
    let mut sink = [0; 64];
    let mut keepalive = tokio::time::interval(KEEPALIVE_INTERVAL);
    keepalive.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let now = connectivity.borrow_and_update().clone();
        let mut out = BytesMut::new();
        let draining = context.drain.is_draining();
        let local_draining = (sent_draining != Some(draining)).then_some(draining);
        let mut updates = changes(&sent, &now, local_draining);
        if version < 2 {
            updates.iter_mut().for_each(reduce_to_version_1);
        } else {
            updates.iter_mut().for_each(|update| add_zone(context, update));
        }
        updates.iter().try_for_each(|update| encode(update, &mut out)).map_err(std::io::Error::other)?;
        tcp.write_all(&out).await?;
        sent = now;
        sent_draining = Some(draining);
        tokio::select! {
            changed = connectivity.changed() => changed.map_err(std::io::Error::other)?,
            () = context.drain.draining(), if !draining => {}
            _ = keepalive.tick() => sent_draining = None,
            // Subscribers have nothing to send. Anything that they do send is ignored.
            read = tcp.read(&mut sink) => if read? == 0 { return Ok(()) },
        }
    }
}

/// Adds what a sidecar needs to keep its streams in their zones.
fn add_zone(context: &Context, update: &mut PathUpdate) {
    if update.cluster.is_empty() {
        update.zone = context.current_zone().to_string();
        update.set_headroom(context.headroom.get());
    } else if !update.tunnel.is_empty()
        && let Ok(cluster) = update.cluster.parse()
    {
        update.zone = context.tunnels.zone_of(&cluster, &update.tunnel).unwrap_or_default();
    }
}

fn reduce_to_version_1(update: &mut PathUpdate) {
    update.overdue = false;
    update.wire_max = 0;
    update.loss_free = false;
    update.hash_tables = false;
    update.set_lanes(Lanes::Closed);
}

fn encode(update: &PathUpdate, out: &mut BytesMut) -> Result<(), FrameError> {
    frame::encode_into(Kind::PathUpdate, update, out)
}

/// Returns the updates between two states, and the state of this gateway itself if `local_draining` is set.
fn changes(before: &ConnectivityMap, after: &ConnectivityMap, local_draining: Option<bool>) -> Vec<PathUpdate> {
    let mut updates = Vec::new();
    if let Some(draining) = local_draining {
        let state = if draining { path_update::State::Draining } else { path_update::State::Up };
        updates.push(PathUpdate { state: state.into(), wire_max: *WIRE_VERSIONS.end(), ..PathUpdate::default() });
    }
    // This runs four times a second for each sidecar, and mostly nothing has changed.
    if Arc::ptr_eq(before, after) {
        return updates;
    }
    for (name, after) in after.iter() {
        let before = before.get(name);
        if before.map(|before| before.path) != Some(after.path) {
            updates.push(path_update(name, after.path));
        }
        updates.extend(tunnel_updates(name, before, after));
    }
    let lost =
        PathStatus { state: State::Lost, rtt_us: 0, is_loss_free: false, has_hash_tables: true, lanes: Lanes::Closed };
    let gone = Connectivity { path: lost, tunnels: BTreeMap::new() };
    for (name, removed) in before.iter().filter(|(name, _)| !after.contains_key(*name)) {
        updates.push(path_update(name, gone.path));
        updates.extend(tunnel_updates(name, Some(removed), &gone));
    }
    updates
}

fn path_update(cluster: &ClusterName, status: PathStatus) -> PathUpdate {
    let state = match status.state {
        State::Up => path_update::State::Up,
        State::Draining => path_update::State::Draining,
        State::Suspect => path_update::State::Suspect,
        State::Lost => path_update::State::Lost,
    };
    PathUpdate {
        cluster: cluster.to_string(),
        state: state.into(),
        rtt_us: status.rtt_us,
        loss_free: status.is_loss_free,
        hash_tables: status.has_hash_tables,
        lanes: status.lanes.into(),
        ..PathUpdate::default()
    }
}

/// Returns an update for each tunnel that changed, appeared or disappeared.
fn tunnel_updates(cluster: &ClusterName, before: Option<&Connectivity>, after: &Connectivity) -> Vec<PathUpdate> {
    let tunnel_update = |tunnel: &String, state: path_update::State| PathUpdate {
        cluster: cluster.to_string(),
        state: state.into(),
        tunnel: tunnel.clone(),
        ..PathUpdate::default()
    };
    let before = before.map(|before| &before.tunnels);
    let previous_health = |tunnel: &String| before.and_then(|before| before.get(tunnel)).copied();
    let changed = after.tunnels.iter().filter(|(tunnel, health)| previous_health(tunnel) != Some(**health));
    let changed = changed.map(|(tunnel, health)| match health {
        TunnelHealth::Up => tunnel_update(tunnel, path_update::State::Up),
        TunnelHealth::Overdue => PathUpdate { overdue: true, ..tunnel_update(tunnel, path_update::State::Up) },
        TunnelHealth::Draining => tunnel_update(tunnel, path_update::State::Draining),
        TunnelHealth::Suspect => tunnel_update(tunnel, path_update::State::Suspect),
    });
    let removed = before.into_iter().flatten().filter(|(tunnel, _)| !after.tunnels.contains_key(*tunnel));
    changed.chain(removed.map(|(tunnel, _)| tunnel_update(tunnel, path_update::State::Lost))).collect()
}
