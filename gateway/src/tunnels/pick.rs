//! Chooses the tunnel for a new stream.

use std::{sync::Arc, time::Instant};

use isthmus_mesh::name::ClusterName;

use super::{TransitRoute, Tunnels, transit};
use crate::{
    path::{State, TunnelHealth},
    transport::Transport,
    tunnel::{Peer, Tunnel},
    workers,
};

/// Routes in transit whose round trips differ by less than this share the streams.
const TRANSIT_RTT_STEP_US: u64 = 20_000;

/// A tunnel for a new stream.
#[derive(Debug)]
pub struct Pick {
    /// The tunnel.
    pub tunnel: Arc<Tunnel>,
    /// True if another tunnel could be tried afterwards.
    pub has_alternative: bool,
}

/// Orders tunnels by their streams. Those on another worker count twice, because a stream wakes a thread three times to
/// get there. An idle worker still gets the next stream, so a few heavy ones use all cores.
fn load(tunnel: &Tunnel) -> (usize, bool) {
    let is_elsewhere = !workers::is_current(&tunnel.worker);
    let weight = if is_elsewhere { 2 } else { 1 };
    (tunnel.streams() * weight, is_elsewhere)
}

impl Tunnels {
    /// Selects the tunnel for a new stream among those that `is_allowed` accepts and that are not in `tried`. Preferred
    /// are tunnels that answer and do not drain, and lead to a gateway that was not tried, then those with the least
    /// load; ties are broken at random. A suspect tunnel is selected only if
    /// `accepts_suspect` is true and the path is not lost.
    #[must_use]
    pub fn pick(
        &self,
        cluster: &ClusterName,
        tried: &[Arc<Tunnel>],
        is_allowed: impl Fn(&Tunnel) -> bool,
        accepts_suspect: bool,
    ) -> Option<Pick> {
        self.pick_in_zone(cluster, "", tried, is_allowed, accepts_suspect)
    }

    /// As [`Tunnels::pick`], but among equally fit tunnels it prefers those to a gateway in `zone` that has room.
    #[must_use]
    pub fn pick_in_zone(
        &self,
        cluster: &ClusterName,
        zone: &str,
        tried: &[Arc<Tunnel>],
        is_allowed: impl Fn(&Tunnel) -> bool,
        accepts_suspect: bool,
    ) -> Option<Pick> {
        let peers = self.0.clusters.lock();
        let peer = peers.get(cluster)?;
        let accepts_suspect = accepts_suspect && peer.state() != Some(State::Lost);
        let is_candidate = |tunnel: &Arc<Tunnel>, health: TunnelHealth| {
            let is_fit = health.is_usable() || (accepts_suspect && health == TunnelHealth::Suspect);
            is_fit && is_allowed(tunnel) && !tried.iter().any(|other| Arc::ptr_eq(other, tunnel))
        };
        let candidates = peer.carrier_health(Instant::now()).map(|(monitor, health)| (&monitor.tunnel, health));
        let candidates: Vec<_> = candidates.filter(|(tunnel, health)| is_candidate(tunnel, *health)).collect();
        let (best, _) = candidates.iter().min_by_key(|(tunnel, health)| {
            let was_tried = tried.iter().any(|other| other.peer.name == tunnel.peer.name);
            let detour = tunnel.info.via().map(|_| tunnel.rtt_us() / TRANSIT_RTT_STEP_US);
            let fitness = (tunnel.is_draining(), *health, tunnel.is_marked_suspect());
            (fitness, was_tried, detour, !tunnel.is_preferred_for(zone), load(tunnel), fastrand::u32(..))
        })?;
        Some(Pick { tunnel: Arc::clone(best), has_alternative: candidates.len() > 1 })
    }

    /// Returns true if the remote worker of a new QUIC tunnel has more than its share of this gateway's tunnels already.
    pub(crate) fn is_worker_crowded(&self, cluster: &ClusterName, new: &Peer) -> bool {
        let is_crowded = self.with(cluster, |peer| {
            let tunnels = peer.usable(Transport::Quic).map(|monitor| &monitor.tunnel);
            let same_process: Vec<_> =
                tunnels.filter(|tunnel| tunnel.info.dialled && tunnel.peer.process == new.process).collect();
            let same_worker = same_process.iter().filter(|tunnel| tunnel.peer.worker == new.worker).count();
            same_worker.saturating_mul(new.workers as usize) > same_process.len()
        });
        is_crowded.unwrap_or(false)
    }

    /// Returns a usable tunnel of a transport, or of the one in use.
    #[must_use]
    pub fn usable(&self, cluster: &ClusterName, transport: Option<Transport>) -> Option<Arc<Tunnel>> {
        self.with(cluster, |peer| {
            let usable = peer.usable(transport.unwrap_or(peer.selection.transport()));
            let best = usable.min_by_key(|monitor| (monitor.tunnel.peer.is_version_1(), monitor.health));
            best.map(|monitor| Arc::clone(&monitor.tunnel))
        })?
    }

    /// Returns a tunnel on which a stream in transit can be passed on to `cluster`.
    #[must_use]
    pub fn for_passing_on(&self, cluster: &ClusterName) -> Option<Arc<Tunnel>> {
        self.with(cluster, |peer| transit::direct_tunnels(peer).next().cloned())?
    }

    /// Returns the tunnel on which a route in transit begins.
    #[must_use]
    pub fn carrier(&self, route: &TransitRoute) -> Option<Arc<Tunnel>> {
        self.with(&route.via, |via| transit::carrier(via, &route.cluster).cloned())?
    }
}
