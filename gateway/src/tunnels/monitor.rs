//! Watches one tunnel: reads what its transport has counted, probes it, and closes it when it is of no use any more.

use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use crate::{
    black_hole,
    headroom::BUSY_FROM,
    path::TunnelHealth,
    probes::Pace,
    transport::{
        Transport,
        connection::{CloseCode, Stats},
    },
    tunnel::{StreamGuard, Tunnel, traffic::ByteCounts},
};

/// A tunnel that is suspect for this time is replaced. It is closed then, unless streams wait for it to recover.
const REPLACE_AFTER: Duration = Duration::from_secs(3);
/// Requests are taken to wait on a tunnel for this time after its last byte.
const EAGER_FOR: Duration = Duration::from_secs(1);
/// A tunnel is idle after this time without a byte.
const IDLE_AFTER: Duration = Duration::from_secs(30);
/// Added to the outage timeout, for the probe that finds the link working again and its answer.
const RECOVERY_MARGIN: Duration = Duration::from_secs(3);
/// The shortest time from the retirement of a tunnel to its end.
const MIN_RETIREMENT: Duration = Duration::from_millis(100);
/// The same in transit, where no other tunnel stands by until the replacement is up.
const MIN_RETIREMENT_IN_TRANSIT: Duration = Duration::from_secs(3);
/// A tunnel in transit follows a change of transport below it only at this age. The cluster in the middle chooses its
/// transport by itself, and may keep choosing the other one.
const MIN_AGE_TO_FOLLOW: Duration = Duration::from_secs(10);
/// Losses are detected up to this time after the outage that caused them.
const LOSS_DETECTION: Duration = Duration::from_secs(1);
/// Rates and losses are averaged over about this time.
const AVERAGING: Duration = Duration::from_secs(2);
/// A tunnel is congested if the network limits its sending for this part of the time.
const CONGESTED_SHARE: f64 = 0.6;

/// From this loss on, enough requests on a shared stream would wait for a packet of another to show in their p99.
const NOTICEABLE_LOSS: f64 = 0.0005;

/// Sums in which older parts count less and less.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Recent {
    pub(super) sent_packets: f64,
    pub(super) lost_packets: f64,
    bytes_delivered: f64,
    bytes_received: f64,
    /// The part of the time in which the network limited the sending.
    limited: f64,
    /// The part of the time in which the tunnel's worker has worked.
    busy: f64,
}

impl Recent {
    /// Returns the bits a second that the peer has acknowledged.
    pub(super) fn upload_rate(&self) -> f64 {
        self.bytes_delivered * 8.0 / AVERAGING.as_secs_f64()
    }

    /// Returns the bits a second that arrived.
    pub(super) fn download_rate(&self) -> f64 {
        self.bytes_received * 8.0 / AVERAGING.as_secs_f64()
    }
}

/// Returns the packet loss of some tunnels in parts per million.
pub(super) fn loss_ppm<'a>(tunnels: impl Iterator<Item = &'a Monitor> + Clone) -> u32 {
    /// One loss among very few packets is no high rate.
    const MIN_PACKETS: f64 = 20.0;
    let sent: f64 = tunnels.clone().map(|monitor| monitor.recent.sent_packets).sum();
    let lost: f64 = tunnels.map(|monitor| monitor.recent.lost_packets).sum();
    ((lost / sent.max(MIN_PACKETS)).min(1.0) * 1e6) as u32
}

/// Returns the time for which the worker of a tunnel has worked so far.
fn busy_time(tunnel: &Tunnel) -> Duration {
    tunnel.worker.metrics().worker_total_busy_duration(0)
}

/// A tunnel, and what was last observed of it.
#[derive(Debug)]
pub(super) struct Monitor {
    pub(super) tunnel: Arc<Tunnel>,
    pub(super) health: TunnelHealth,
    pub(super) stats: Stats,
    pub(super) recent: Recent,
    /// When the peer answered last.
    pub(super) answered_at: Instant,
    /// Since when an answer is due.
    pub(super) waiting_since: Option<Instant>,
    /// When there was a sign that the peer's process has ended.
    pub(super) hung_up_at: Option<Instant>,
    /// The largest packet that the tunnel has ever carried.
    pub(super) largest_mtu: u16,
    /// True if the path drops all full packets of the tunnel.
    pub(super) is_black_holed: bool,
    black_hole: black_hole::Detector,
    is_rtt_unsettled: bool,
    suspect_since: Option<Instant>,
    last_suspect_at: Option<Instant>,
    observed_at: Instant,
    busy_time: Duration,
    bytes: ByteCounts,
    active_at: Option<Instant>,
    created_at: Instant,
    _on_carrier: Option<StreamGuard>,
}

impl Monitor {
    pub(super) fn new(tunnel: Arc<Tunnel>, now: Instant) -> Self {
        Self {
            created_at: now,
            busy_time: busy_time(&tunnel),
            _on_carrier: tunnel.info.carrier.as_ref().map(Tunnel::count_carried),
            tunnel,
            health: TunnelHealth::Up,
            stats: Stats::default(),
            recent: Recent::default(),
            answered_at: now,
            waiting_since: None,
            hung_up_at: None,
            largest_mtu: 0,
            is_black_holed: false,
            black_hole: black_hole::Detector::default(),
            is_rtt_unsettled: false,
            suspect_since: None,
            last_suspect_at: None,
            observed_at: now,
            bytes: ByteCounts::default(),
            active_at: None,
        }
    }

    /// Reads the state of the tunnel as of `now`.
    pub(super) fn observe(&mut self, now: Instant) {
        let stats = self.tunnel.connection.stats();
        self.follow_carrier(now);
        self.observe_answers(&stats, now);
        self.observe_traffic(&stats, now);
        let packets = black_hole::Packets {
            full_delivered: stats.full_packets_delivered.saturating_sub(self.stats.full_packets_delivered),
            lost: stats.lost_packets.saturating_sub(self.stats.lost_packets),
            lost_bytes: stats.lost_bytes.saturating_sub(self.stats.lost_bytes),
        };
        self.is_black_holed = self.black_hole.observe(packets, now);
        self.largest_mtu = self.largest_mtu.max(stats.mtu);
        self.stats = stats;
        self.observed_at = now;
    }

    /// Returns true if the tunnel has carried bytes since it was observed, drains, or waits for an answer.
    pub(super) fn has_news(&self) -> bool {
        self.tunnel.traffic.total() != self.bytes
            || self.tunnel.is_draining()
            || self.tunnel.probes.lock().waiting_since().is_some()
    }

    /// Returns its streams that would gain from more tunnels of this gateway. The peer opens streams on a tunnel that
    /// this gateway has dialled only if it cannot dial any itself.
    pub(super) fn demand(&self) -> usize {
        if !self.tunnel.info.dialled {
            return self.tunnel.opened();
        }
        // A short stream may begin and end between two observations.
        self.tunnel.streams().max(usize::from(self.active_at == Some(self.observed_at)))
    }

    /// Retires a tunnel in transit if the tunnel below it gets no new streams any more.
    fn follow_carrier(&self, now: Instant) {
        let Some(carrier) = &self.tunnel.info.carrier else { return };
        let may_follow = now.saturating_duration_since(self.created_at) >= MIN_AGE_TO_FOLLOW;
        if carrier.is_draining() || (may_follow && carrier.is_superseded.load(Ordering::Relaxed)) {
            self.tunnel.retire(now);
        }
    }

    fn observe_answers(&mut self, stats: &Stats, now: Instant) {
        let rtt = self.tunnel.rtt();
        let mut probes = self.tunnel.probes.lock();
        probes.on_packet_stats(stats.ack_eliciting, stats.answers, now);
        self.answered_at = probes.last_received_at();
        self.waiting_since = probes.waiting_since();
        self.is_rtt_unsettled = probes.is_rtt_unsettled();
        self.health = if probes.is_suspect(now, rtt) {
            TunnelHealth::Suspect
        } else if self.tunnel.is_draining() {
            TunnelHealth::Draining
        } else if probes.is_overdue(self.observed_at, rtt) {
            // It was overdue at the last observation already, so this process had time to read a late answer.
            TunnelHealth::Overdue
        } else {
            TunnelHealth::Up
        };
        let is_suspect = self.health == TunnelHealth::Suspect;
        self.suspect_since = is_suspect.then(|| self.suspect_since.unwrap_or(now));
        self.last_suspect_at = is_suspect.then_some(now).or(self.last_suspect_at);
    }

    fn observe_traffic(&mut self, stats: &Stats, now: Instant) {
        let bytes = self.tunnel.traffic.total();
        if std::mem::replace(&mut self.bytes, bytes) != bytes {
            self.active_at = Some(now);
        }
        let kept = (-now.saturating_duration_since(self.observed_at).div_duration_f64(AVERAGING)).exp();
        let growth = |count: fn(&Stats) -> u64| count(stats).saturating_sub(count(&self.stats)) as f64;
        // What an outage swallows is not the loss of a working link.
        let follows_outage = self.last_suspect_at.is_some_and(|at| now.saturating_duration_since(at) < LOSS_DETECTION);
        let lost = if follows_outage { 0.0 } else { growth(|stats| stats.lost_packets) };
        let is_limited = stats.is_limited && self.health != TunnelHealth::Suspect && !self.tunnel.lacks_cpu();
        let busy_before = std::mem::replace(&mut self.busy_time, busy_time(&self.tunnel));
        let worked = self.busy_time.saturating_sub(busy_before).div_duration_f64(AVERAGING);
        self.recent = Recent {
            sent_packets: self.recent.sent_packets * kept + growth(|stats| stats.sent_packets),
            lost_packets: self.recent.lost_packets * kept + lost,
            bytes_delivered: self.recent.bytes_delivered * kept + growth(|stats| stats.bytes_delivered),
            bytes_received: self.recent.bytes_received * kept + growth(|stats| stats.bytes_received),
            limited: self.recent.limited * kept + if is_limited { 1.0 - kept } else { 0.0 },
            busy: (self.recent.busy * kept + worked).min(1.0),
        };
        self.tunnel.is_worker_busy.store(self.recent.busy > BUSY_FROM, Ordering::Relaxed);
        self.tunnel.is_congested.store(self.recent.limited > CONGESTED_SHARE, Ordering::Relaxed);
        if lost > 0.0 && self.recent.lost_packets >= self.recent.sent_packets * NOTICEABLE_LOSS {
            self.tunnel.on_loss(now);
        }
    }

    /// Returns how often this tunnel needs probes for the sake of its own streams.
    pub(super) fn own_pace(&self, now: Instant) -> Pace {
        let was_active = |within| self.active_at.is_some_and(|at| now.saturating_duration_since(at) < within);
        if was_active(EAGER_FOR) && self.tunnel.opened() > 0 {
            Pace::Eager
        } else if was_active(IDLE_AFTER) || self.tunnel.peer.is_version_1() || self.tunnel.retired_at().is_some() {
            Pace::Regular
        } else {
            Pace::Idle
        }
    }

    /// Returns how often the other tunnels to the cluster need probes, because they may share the trouble of this one or
    /// have to take its streams. The round trip of an unused cluster can wait for the probes of the next seconds.
    pub(super) fn alert_pace(&self, is_cluster_unused: bool) -> Pace {
        let needs_rtt = self.is_rtt_unsettled && !is_cluster_unused;
        if self.health == TunnelHealth::Overdue {
            Pace::Eager
        } else if self.health == TunnelHealth::Suspect || needs_rtt || self.hung_up_at.is_some() {
            Pace::Regular
        } else {
            Pace::Idle
        }
    }

    /// Sends a probe if one is due at this pace.
    pub(super) fn probe_if_due(&self, pace: Pace, now: Instant) {
        if self.tunnel.probes.lock().is_probe_due(pace, now) {
            self.probe(now);
        }
    }

    pub(super) fn probe(&self, now: Instant) {
        if self.health == TunnelHealth::Suspect {
            self.tunnel.connection.allow_probe();
        }
        let sequence = self.tunnel.probes.lock().next_probe(now);
        self.tunnel.outbox.send_probe(sequence);
    }

    /// Discounts the time from `from` to `now`, for which this process was stalled.
    pub(super) fn discount_stall(&mut self, from: Instant, now: Instant) {
        self.tunnel.probes.lock().discount_stall(from, now, self.tunnel.rtt());
        for since in [&mut self.suspect_since, &mut self.hung_up_at].into_iter().flatten() {
            *since += now.saturating_duration_since(from.max(*since));
        }
    }

    /// Asks for a replacement of a silent tunnel, and closes a tunnel that is of no use any more.
    pub(super) fn expire(&self, outage_timeout: Duration, now: Instant) {
        let age = |since: Option<Instant>| since.map_or(Duration::ZERO, |at| now.saturating_duration_since(at));
        let tunnel = &self.tunnel;
        let suspect_for = age(self.suspect_since);
        let is_given_up = suspect_for >= REPLACE_AFTER;
        // Nothing stands by for a tunnel in transit, although the tunnel below it may just have moved to TCP.
        let needs_replacement =
            is_given_up || (self.suspect_since.is_some() && tunnel.info.transport == Transport::Transit);
        tunnel.needs_replacement.send_if_modified(|needs| std::mem::replace(needs, needs_replacement) != *needs);
        // TCP doubles the time between retransmissions, so it may notice the end of an outage only after twice its length.
        let patience = if tunnel.info.transport == Transport::Tcp { outage_timeout * 2 } else { outage_timeout };
        let min_retirement = if tunnel.info.carrier.is_some() { MIN_RETIREMENT_IN_TRANSIT } else { MIN_RETIREMENT };
        // Streams that the peer opens before it learns of the retirement are counted within two round trips.
        let is_retired = age(tunnel.retired_at()) >= min_retirement.max(tunnel.rtt() * 2);
        let reason = if self.suspect_since.is_some() && age(self.hung_up_at) >= REPLACE_AFTER {
            "the remote gateway has ended".to_owned()
        } else if suspect_for >= patience + RECOVERY_MARGIN || (is_given_up && tunnel.streams() == 0) {
            format!("no answer for {} s", suspect_for.as_secs())
        } else if is_retired && tunnel.streams() == 0 {
            "it was replaced, or its address was removed".to_owned()
        } else {
            return;
        };
        tunnel.connection.close(CloseCode::Unused, &reason);
    }
}
