//! The tunnels of one remote cluster: which of them carry new streams, and the path that they form.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use bytes::Bytes;
use isthmus_mesh::statement::GatewayAddresses;

use super::monitor::Monitor;
use crate::{
    demand::{Demand, MAX_TUNNELS},
    dial_failure::DialFailures,
    findings::History,
    path::{Path, State, TunnelHealth},
    probes::Pace,
    selection::{Availability, Selection},
    throttling::Rates,
    transport::Transport,
    tunnel::Tunnel,
};

/// Transit is dialled after this time without a direct tunnel. It is then up before control moves the traffic away.
const TRANSIT_AFTER: Duration = Duration::from_millis(500);
/// Tunnels in transit are kept until a direct transport has been in use for this time.
const TRANSIT_KEPT_FOR: Duration = Duration::from_secs(10);
/// Answers that were on their way when a process ended are seen up to this time later.
const LAST_ANSWERS: Duration = Duration::from_millis(500);
/// How often an unused cluster is updated while nothing happens on its tunnels.
const QUIET_UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// An unused cluster gets every second heartbeat. Its member gets all of them, and it misses them only after 4 s.
const UNUSED_HEARTBEAT_GAP: Duration = Duration::from_millis(1_500);
/// When the unused clusters get a heartbeat and its probe, in turn. In one burst to a hundred clusters, each probe would wait
/// 10 ms for the others. That would pass for distance, and keep changing the order of failover.
const UNUSED_HEARTBEAT_DELAYS_MS: [u64; 4] = [0, 240, 490, 740];

#[derive(Debug)]
pub(super) struct ClusterTunnels {
    /// True if the snapshot contains the cluster.
    pub(super) configured: bool,
    /// The addresses that the cluster publishes.
    pub(super) addresses: GatewayAddresses,
    /// `None` until the cluster has addresses or a tunnel.
    pub(super) path: Option<Path>,
    /// Dialled ones come first.
    pub(super) tunnels: Vec<Monitor>,
    pub(super) selection: Selection,
    /// True if new streams use the tunnels that this gateway dialled, and false if they use those of the peer.
    pub(super) uses_dialled: bool,
    /// True while tunnels in transit should be dialled.
    pub(super) wants_transit: bool,
    /// The last time at which an answer arrived on a tunnel that carries streams.
    pub(super) answered_at: Option<Instant>,
    pub(super) failures: DialFailures,
    pub(super) history: History,
    /// The measurement that showed QUIC to be throttled.
    pub(super) throttled: Option<Rates>,
    /// The heartbeat of the local cluster, until a tunnel has taken it.
    heartbeat: Option<Bytes>,
    /// An unused cluster does not get it before this time.
    heartbeat_due_at: Instant,
    /// True if the mesh is so large that the cluster gets only the tunnels that its streams can use.
    pub(super) follows_demand: bool,
    /// The zones with endpoints to which a load balancer has not led by itself.
    pub(super) sought_zones: BTreeSet<String>,
    demand: Demand,
    heartbeat_sent_at: Option<Instant>,
    /// Until this time the cluster needs no update, unless something happens on its tunnels.
    quiet_until: Option<Instant>,
    no_direct_since: Option<Instant>,
}

impl ClusterTunnels {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            configured: false,
            addresses: GatewayAddresses::default(),
            path: None,
            tunnels: Vec::new(),
            selection: Selection::new(now),
            uses_dialled: true,
            wants_transit: false,
            answered_at: None,
            failures: DialFailures::default(),
            history: History::default(),
            throttled: None,
            heartbeat: None,
            heartbeat_due_at: now,
            follows_demand: false,
            sought_zones: BTreeSet::new(),
            demand: Demand::default(),
            heartbeat_sent_at: None,
            quiet_until: None,
            no_direct_since: None,
        }
    }

    pub(super) fn configure(&mut self, addresses: &GatewayAddresses, now: Instant) {
        self.configured = true;
        self.addresses.clone_from(addresses);
        if !addresses.is_empty() || !self.tunnels.is_empty() {
            self.path.get_or_insert_with(|| Path::new(now));
        }
    }

    /// Adds a tunnel under the first of `ids` that is free.
    pub(super) fn add(
        &mut self,
        mut tunnel: Tunnel,
        mut ids: impl Iterator<Item = String>,
        now: Instant,
    ) -> Arc<Tunnel> {
        if let Some(id) = ids.find(|id| self.tunnels.iter().all(|other| other.tunnel.info.id != *id)) {
            tunnel.info.id = id;
        }
        // A gateway that comes back under its name has restarted.
        let peer = &tunnel.peer;
        self.mark_hung_up(|other| other.peer.name == peer.name && other.peer.process != peer.process, now);
        let tunnel = Arc::new(tunnel);
        let position = self.tunnels.partition_point(|other| other.tunnel.info.dialled >= tunnel.info.dialled);
        self.tunnels.insert(position, Monitor::new(Arc::clone(&tunnel), now));
        if self.configured {
            self.path.get_or_insert_with(|| Path::new(now));
        }
        tunnel
    }

    pub(super) fn remove(&mut self, tunnel: &Arc<Tunnel>, now: Instant) {
        self.tunnels.retain(|other| !Arc::ptr_eq(&other.tunnel, tunnel));
        // The kernel closes the TCP connections of a process that ends, whereas its QUIC connections only fall silent, as
        // in an outage. Their streams should not wait for the outage timeout then.
        if tunnel.info.transport == Transport::Tcp && tunnel.connection.is_closed_by_peer() {
            self.mark_hung_up(|other| other.peer.process == tunnel.peer.process, now);
        }
    }

    fn mark_hung_up(&mut self, has_ended: impl Fn(&Tunnel) -> bool, now: Instant) {
        for monitor in self.tunnels.iter_mut().filter(|monitor| has_ended(&monitor.tunnel)) {
            monitor.hung_up_at.get_or_insert(now);
        }
    }

    /// Forgets the signs of an end for each process that has answered since.
    fn clear_hang_ups(&mut self) {
        for index in 0..self.tunnels.len() {
            let Some(monitor) = self.tunnels.get(index) else { break };
            let Some(hung_up_at) = monitor.hung_up_at else { continue };
            let mut same_process =
                self.tunnels.iter().filter(|other| other.tunnel.peer.process == monitor.tunnel.peer.process);
            let is_alive = same_process.any(|other| other.answered_at > hung_up_at + LAST_ANSWERS);
            if let Some(monitor) = self.tunnels.get_mut(index).filter(|_| is_alive) {
                monitor.hung_up_at = None;
            }
        }
    }

    /// Gives up all QUIC tunnels if the path drops the full packets of one. The idle ones would be the next to get stuck.
    /// A handshake of QUIC consists of full packets, so new tunnels come up only when the path has been repaired.
    fn retire_black_holed(&self, now: Instant) {
        // A tunnel that is retired already goes on losing packets, and says nothing about newer ones.
        if self.tunnels.iter().any(|monitor| monitor.is_black_holed && monitor.tunnel.retired_at().is_none()) {
            let over_quic = self.tunnels.iter().filter(|monitor| monitor.tunnel.info.transport == Transport::Quic);
            over_quic.for_each(|monitor| monitor.tunnel.retire(now));
        }
    }

    pub(super) fn carries_streams(&self, tunnel: &Tunnel) -> bool {
        let transport = tunnel.info.transport;
        // Each side dials transit through the clusters that it can, and a service may rule out some of them.
        transport == self.selection.transport()
            && (tunnel.info.dialled == self.uses_dialled || transport == Transport::Transit)
    }

    /// Returns the tunnels that carry new streams.
    pub(super) fn carriers(&self) -> impl Iterator<Item = &Monitor> + Clone {
        self.tunnels.iter().filter(|monitor| self.carries_streams(&monitor.tunnel))
    }

    /// Returns the same tunnels with their health. A draining tunnel counts as up until another one is up, so that
    /// connections do not leave it before they have somewhere to go.
    pub(super) fn carrier_health(&self, now: Instant) -> impl Iterator<Item = (&Monitor, TunnelHealth)> {
        let has_other = self.carriers().any(|monitor| monitor.health.is_usable());
        self.carriers().map(move |monitor| match monitor.health {
            TunnelHealth::Draining if !has_other && monitor.tunnel.accepts_handover(now) => (monitor, TunnelHealth::Up),
            health => (monitor, health),
        })
    }

    /// Returns the tunnels of a transport that take new streams, whether or not it is in use.
    pub(super) fn usable(&self, transport: Transport) -> impl Iterator<Item = &Monitor> {
        self.tunnels
            .iter()
            .filter(move |monitor| monitor.tunnel.info.transport == transport && monitor.health.is_usable())
    }

    /// Returns the tunnels that take new streams and lead to the cluster without transit.
    pub(super) fn usable_direct(&self) -> impl Iterator<Item = &Monitor> {
        self.usable(Transport::Quic).chain(self.usable(Transport::Tcp))
    }

    /// Returns the most tunnels to each address that are of use.
    pub(super) fn useful_tunnels(&self) -> usize {
        if self.follows_demand { self.demand.tunnels() } else { MAX_TUNNELS }
    }

    /// Returns true if the tunnels to the cluster only stand by.
    pub(super) fn is_unused(&self) -> bool {
        self.useful_tunnels() == 1
    }

    /// Returns false if an update would find nothing new. This costs far less than the update.
    pub(super) fn needs_update(&self, now: Instant) -> bool {
        self.due_heartbeat(now).is_some()
            || self.quiet_until.is_none_or(|until| now >= until)
            || self.tunnels.iter().any(Monitor::has_news)
    }

    /// Observes all tunnels and decides anew. Returns the fastest pace at which one is probed.
    pub(super) fn update(&mut self, outage_timeout: Duration, now: Instant) -> Pace {
        self.tunnels.iter_mut().for_each(|monitor| monitor.observe(now));
        self.demand.observe(self.tunnels.iter().map(Monitor::demand).sum(), now);
        self.clear_hang_ups();
        self.retire_black_holed(now);
        self.select(now);
        self.answered_at = self.carriers().map(|monitor| monitor.answered_at).chain(self.answered_at).max();
        let mut health: Vec<_> = self.carrier_health(now).map(|(_, health)| health).collect();
        if health.is_empty() && !self.tunnels.is_empty() {
            // The other tunnels are not usable, but may become so.
            health.push(TunnelHealth::Suspect);
        }
        if let Some(path) = &mut self.path {
            path.update(health, now);
        }
        self.decide_on_transit(now);
        self.tunnels.iter().for_each(|monitor| monitor.expire(outage_timeout, now));
        self.send_heartbeat(now);
        let pace = self.probe(now);
        let is_quiet = self.is_unused() && pace == Pace::Idle && self.state() == Some(State::Up);
        self.quiet_until = is_quiet.then(|| now + QUIET_UPDATE_INTERVAL);
        pace
    }

    fn select(&mut self, now: Instant) {
        // If the tunnels in use are silent, the whole link may be. Another tunnel takes over only if it has answered
        // something that was sent after the silence began.
        let is_silent = self.carriers().all(|monitor| monitor.health == TunnelHealth::Suspect);
        let silent_since = self.carriers().filter_map(|monitor| monitor.waiting_since).min().filter(|_| is_silent);
        let works = |monitor: &Monitor| {
            monitor.health.is_usable() && silent_since.is_none_or(|at| monitor.answered_at > at + monitor.tunnel.rtt())
        };
        let of = |transport| self.tunnels.iter().filter(move |monitor| monitor.tunnel.info.transport == transport);
        let availability = |transport| {
            if of(transport).any(works) {
                Availability::Usable
            } else if of(transport).any(|monitor| !monitor.tunnel.is_draining()) {
                Availability::Silent
            } else {
                Availability::Absent
            }
        };
        self.selection.is_quic_throttled = self.throttled.is_some();
        self.selection.update(availability, now);
        for tunnel in self.tunnels.iter().map(|monitor| &monitor.tunnel) {
            tunnel.is_superseded.store(tunnel.info.transport != self.selection.transport(), Ordering::Relaxed);
        }
        // The tunnels that this gateway dialled come first, because each of its workers has one.
        let working = of(self.selection.transport()).find(|monitor| works(monitor));
        // If all tunnels in use have closed, those of the other direction tell whether the peer drains or is silent.
        let remaining = of(self.selection.transport()).next().filter(|_| self.carriers().next().is_none());
        if let Some(first) = working.or(remaining) {
            self.uses_dialled = first.tunnel.info.dialled;
        }
    }

    fn decide_on_transit(&mut self, now: Instant) {
        let has_direct = self.usable_direct().next().is_some();
        self.no_direct_since = (!has_direct).then(|| self.no_direct_since.unwrap_or(now));
        if self.no_direct_since.is_some_and(|since| now.saturating_duration_since(since) >= TRANSIT_AFTER) {
            self.wants_transit = self.configured;
        } else if has_direct && self.selection.transport() != Transport::Transit {
            self.wants_transit &= now.saturating_duration_since(self.selection.since()) < TRANSIT_KEPT_FOR;
        }
    }

    /// Keeps a heartbeat for the next update. `position` is that of the cluster among all.
    pub(super) fn queue_heartbeat(&mut self, statement: &Bytes, position: usize, now: Instant) {
        // One that replaces a waiting heartbeat takes its turn, or a late update could put both off for ever.
        if self.heartbeat.replace(statement.clone()).is_none() {
            let delay_ms = UNUSED_HEARTBEAT_DELAYS_MS.get(position % UNUSED_HEARTBEAT_DELAYS_MS.len());
            self.heartbeat_due_at = now + Duration::from_millis(delay_ms.copied().unwrap_or_default());
        }
    }

    fn due_heartbeat(&self, now: Instant) -> Option<&Bytes> {
        self.heartbeat.as_ref().filter(|_| !self.is_unused() || now >= self.heartbeat_due_at)
    }

    /// Sends the heartbeat on one tunnel. With its probe it is what finds the failure of an idle link.
    fn send_heartbeat(&mut self, now: Instant) {
        let Some(heartbeat) = self.due_heartbeat(now) else { return };
        let answering = self.carriers().filter(|monitor| monitor.health != TunnelHealth::Suspect);
        let Some(monitor) = answering.min_by_key(|monitor| monitor.health) else { return };
        let is_early = self.heartbeat_sent_at.is_some_and(|at| now < at + UNUSED_HEARTBEAT_GAP);
        let is_left_out = is_early && self.is_unused();
        if !is_left_out {
            monitor.tunnel.outbox.send_heartbeat(heartbeat.clone());
        }
        monitor.probe(now);
        self.heartbeat = None;
        if !is_left_out {
            self.heartbeat_sent_at = Some(now);
        }
    }

    fn probe(&self, now: Instant) -> Pace {
        let alert = self.tunnels.iter().map(|monitor| monitor.alert_pace(self.is_unused())).max().unwrap_or(Pace::Idle);
        // The next stream may take any carrier, so all of them are watched while one is in use.
        let in_use =
            self.carriers().map(|monitor| monitor.own_pace(now).min(Pace::Regular)).max().unwrap_or(Pace::Idle);
        let mut fastest = Pace::Idle;
        for monitor in &self.tunnels {
            let shared = if self.carries_streams(&monitor.tunnel) { alert.max(in_use) } else { alert };
            let pace = monitor.own_pace(now).max(shared);
            if pace > Pace::Idle || !self.is_left_to_peer(&monitor.tunnel, now) {
                monitor.probe_if_due(pace, now);
            }
            fastest = fastest.max(pace);
        }
        fastest
    }

    /// Returns true if an idle tunnel needs no probes of this gateway. One end is enough for a tunnel that stands by for
    /// an unused cluster, and that is the end which has dialled it.
    fn is_left_to_peer(&self, tunnel: &Tunnel, now: Instant) -> bool {
        let stands_by = self.is_unused() && !self.carries_streams(tunnel);
        stands_by && !tunnel.info.dialled && tunnel.probes.lock().is_confirmed_by_peer(now)
    }

    /// Returns the state of the path, if it says something about the cluster.
    pub(super) fn state(&self) -> Option<State> {
        self.path.as_ref().filter(|path| path.is_determined()).map(Path::state)
    }
}

#[cfg(test)]
mod tests;
