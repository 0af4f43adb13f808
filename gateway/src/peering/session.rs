//! Serves a tunnel from its hellos to its end, whichever side dialled it.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use super::control_stream::ControlStream;
use crate::{
    context::Context,
    inbound,
    snapshot::Snapshot,
    transport::connection::{CloseCode, Connection},
    tunnel::{Peer, Tunnel, TunnelInfo},
    udp_flow,
};

/// A connection on which the hellos have been exchanged.
pub struct Established {
    /// Its identity and direction. The id is still empty.
    pub info: TunnelInfo,
    /// The remote gateway.
    pub peer: Peer,
    /// The connection.
    pub connection: Connection,
    /// Its control stream.
    pub control: ControlStream,
    /// The time of the TLS handshake, which is one round trip.
    pub handshake_time: Duration,
}

/// A tunnel in use. Dropping it closes the tunnel and removes it from the paths.
pub struct Session {
    context: Context,
    tunnel: Arc<Tunnel>,
    control: ControlStream,
}

impl Session {
    /// Adds the tunnel to the paths, under the first of `ids` that is free.
    pub fn start(context: &Context, established: Established, ids: impl Iterator<Item = String>) -> Self {
        let Established { info, peer, connection, control, handshake_time } = established;
        let rtt = connection.rtt().unwrap_or(handshake_time);
        let alarm = Arc::clone(context.tunnels.alarm());
        let tunnel = Tunnel::new(info, peer, connection, Arc::clone(&context.budget), alarm, Instant::now());
        tunnel.set_rtt(rtt);
        let tunnel = context.tunnels.add(tunnel, ids);
        // The cluster may have left the mesh during the hellos.
        close_if_ejected(&tunnel, &context.snapshots.current());
        Self { context: context.clone(), tunnel, control }
    }

    /// Returns the tunnel.
    #[must_use]
    pub fn tunnel(&self) -> &Arc<Tunnel> {
        &self.tunnel
    }

    /// Serves the tunnel until it ends, and returns the reason.
    pub async fn run(mut self) -> String {
        // The task ends with the connection, which is closed when the session is dropped.
        tokio::spawn(udp_flow::dispatch::run(Arc::clone(&self.tunnel), self.context.metrics.udp.clone()));
        let reason = tokio::select! {
            reason = self.control.run(&self.context, &self.tunnel) => reason.to_string(),
            () = inbound::serve_all(&self.context, &self.tunnel) => "the connection was closed".into(),
        };
        // If the connection was closed, its reason is more precise.
        self.tunnel.connection.close_reason().unwrap_or(reason)
    }
}

/// Closes a tunnel whose cluster is not in the mesh.
pub(super) fn close_if_ejected(tunnel: &Tunnel, snapshot: &Snapshot) {
    let TunnelInfo { cluster, trust_domain, .. } = &tunnel.info;
    if snapshot.clusters.get(cluster).is_none_or(|known| known.trust_domain != *trust_domain) {
        tunnel.connection.close(CloseCode::UnknownCluster, "this cluster is not in the mesh any more");
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.tunnel.connection.close(CloseCode::Protocol, "the control stream ended");
        self.context.metrics.record_bytes(&self.tunnel);
        self.context.tunnels.remove(&self.tunnel);
    }
}
