//! Decides when a tunnel is probed, and detects from probes and acknowledgements that its peer stopped answering. Time
//! is an argument.
//!
//! An answer is overdue after 1.25 round trips and 75 ms. The tunnel is suspect after max(400 ms, 4 round trips).
//!
//! Over QUIC, only the acknowledgement of a new packet counts as an answer. If a firewall blocks one direction, the
//! peer's packets still arrive and repeat its earlier acknowledgements.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

/// The shortest time without an answer after which a tunnel is suspect.
const SUSPECT_AFTER: Duration = Duration::from_millis(400);
/// A tunnel is not suspect before this many round trips without an answer.
const SUSPECT_AFTER_RTTS: u32 = 4;
/// A peer may delay an acknowledgement by 25 ms, and both gateways have to be scheduled.
const OVERDUE_MARGIN: Duration = Duration::from_millis(75);
/// The time between two probes of a tunnel in use.
const REGULAR_INTERVAL: Duration = Duration::from_millis(250);
/// The time between two probes of an idle tunnel. A NAT forgets a UDP flow after 30 s or more.
pub const IDLE_INTERVAL: Duration = Duration::from_secs(10);
/// A tunnel that the peer probes at [`IDLE_INTERVAL`] is never silent for this time.
const MAX_IDLE_SILENCE: Duration = Duration::from_secs(13);
/// The silence after which a tunnel is probed at [`Pace::Eager`].
const EAGER_INTERVAL: Duration = Duration::from_millis(50);
/// A probe that takes longer has waited for the end of an outage, and says nothing about the round trip.
const MAX_RTT: Duration = Duration::from_secs(3);
/// A round trip that differs from the median by half of it and this much may be the new one.
const RTT_JUMP: Duration = Duration::from_millis(20);
/// The most unanswered probes that are remembered.
const MAX_OUTSTANDING: usize = 64;

/// The number of round trips whose median is used. One probe that is delayed, as by the handshake before it, changes
/// nothing.
const RTT_SAMPLES: usize = 5;

/// How often a tunnel is probed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pace {
    /// Rarely, because nothing depends on it.
    Idle,
    /// Four times a second.
    Regular,
    /// Also after each short silence, because requests wait on it, or may have to move to it.
    Eager,
}

/// The probes of one tunnel and their answers.
#[derive(Debug)]
pub struct ProbeTracker {
    last_received: Instant,
    outstanding: VecDeque<OutstandingProbe>,
    last_sequence: u64,
    last_probe: Option<Instant>,
    rtt_samples: VecDeque<Duration>,
    packets: PacketStats,
}

/// A probe without an answer.
#[derive(Clone, Copy, Debug)]
struct OutstandingProbe {
    sequence: u64,
    sent: Instant,
    waiting: Waiting,
}

/// The time for which something has been unanswered, without the time for which this process was stalled.
#[derive(Clone, Copy, Debug)]
struct Waiting {
    since: Instant,
    /// True once time was added to read answers that arrived during a stall.
    extended: bool,
}

impl Waiting {
    fn new(since: Instant) -> Self {
        Self { since, extended: false }
    }

    /// Discounts the time from `from` to `now`, for which this process was stalled.
    fn discount_stall(&mut self, from: Instant, now: Instant, limit: Duration) {
        self.since += now.saturating_duration_since(from.max(self.since));
        if !std::mem::replace(&mut self.extended, true) {
            self.since = self.since.max(now.checked_sub(limit / 2).unwrap_or(now));
        }
    }
}

/// Packets that the transport sent and received. The peer acknowledges them, so on a busy tunnel a missing answer shows
/// before the next probe does.
#[derive(Clone, Copy, Debug, Default)]
struct PacketStats {
    ack_eliciting: u64,
    received: u64,
    unanswered: Option<Waiting>,
}

impl ProbeTracker {
    /// Creates the tracker of a tunnel that came up at `now`.
    #[must_use]
    pub fn new(now: Instant) -> Self {
        Self {
            last_received: now,
            outstanding: VecDeque::new(),
            last_sequence: 0,
            last_probe: None,
            rtt_samples: VecDeque::with_capacity(RTT_SAMPLES),
            packets: PacketStats::default(),
        }
    }

    /// Returns true if a probe should be sent at `now`.
    #[must_use]
    pub fn is_probe_due(&self, pace: Pace, now: Instant) -> bool {
        let Some(last_probe) = self.last_probe else { return true };
        let interval = if pace == Pace::Idle { IDLE_INTERVAL } else { REGULAR_INTERVAL };
        let is_silent = now.saturating_duration_since(self.last_received) >= EAGER_INTERVAL;
        let is_wanted_early = pace == Pace::Eager && is_silent && self.waiting_since().is_none();
        is_wanted_early || now.saturating_duration_since(last_probe) >= interval
    }

    /// Returns true if the round trip is known, and the peer's own probes have shown lately that the tunnel works.
    pub(crate) fn is_confirmed_by_peer(&self, now: Instant) -> bool {
        let silence = now.saturating_duration_since(self.last_received);
        self.rtt_samples.len() == RTT_SAMPLES && silence < MAX_IDLE_SILENCE
    }

    /// Records that a probe is sent at `now`, and returns its sequence number.
    pub fn next_probe(&mut self, now: Instant) -> u64 {
        self.last_sequence += 1;
        self.last_probe = Some(now);
        if self.outstanding.len() < MAX_OUTSTANDING {
            self.outstanding.push_back(OutstandingProbe {
                sequence: self.last_sequence,
                sent: now,
                waiting: Waiting::new(now),
            });
        }
        self.last_sequence
    }

    /// Records the answer to a probe, which also answers all earlier ones. Returns the round trip if the probe is still
    /// remembered.
    pub fn on_answer(&mut self, sequence: u64, now: Instant) -> Option<Duration> {
        self.on_received(now);
        let sent = self.outstanding.iter().find(|due| due.sequence == sequence).map(|due| due.sent);
        while self.outstanding.front().is_some_and(|due| due.sequence <= sequence) {
            self.outstanding.pop_front();
        }
        let trip = sent.map(|sent| now.saturating_duration_since(sent)).filter(|trip| *trip <= MAX_RTT)?;
        if self.rtt_samples.len() == RTT_SAMPLES {
            self.rtt_samples.pop_front();
        }
        self.rtt_samples.push_back(trip);
        Some(trip)
    }

    /// Returns the median round trip of the last probes, or `None` before the first answer.
    #[must_use]
    pub fn median_rtt(&self) -> Option<Duration> {
        let mut trips: Vec<_> = self.rtt_samples.iter().copied().collect();
        trips.sort_unstable();
        trips.get(trips.len().saturating_sub(1) / 2).copied()
    }

    /// Returns true if the last round trip is far from the median, so that more probes should settle it.
    #[must_use]
    pub fn is_rtt_unsettled(&self) -> bool {
        let last_and_median = self.rtt_samples.back().zip(self.median_rtt());
        last_and_median.is_some_and(|(last, median)| last.abs_diff(median) > median / 2 + RTT_JUMP)
    }

    fn on_received(&mut self, now: Instant) {
        self.last_received = self.last_received.max(now);
    }

    /// Returns the time at which the peer answered last.
    #[must_use]
    pub fn last_received_at(&self) -> Instant {
        self.last_received
    }

    /// Records the frames that need an acknowledgement and the answers that arrived, both counted from the start, as of
    /// `now`.
    pub fn on_packet_stats(&mut self, ack_eliciting: u64, received: u64, now: Instant) {
        if received != self.packets.received {
            self.packets.unanswered = None;
            self.on_received(now);
        } else if ack_eliciting != self.packets.ack_eliciting {
            self.packets.unanswered.get_or_insert(Waiting::new(now));
        }
        self.packets.ack_eliciting = ack_eliciting;
        self.packets.received = received;
    }

    /// Discounts the time from `from` to `now`, for which this process was stalled, and once leaves half of the timeout
    /// to read answers that arrived meanwhile. An answer that was overdue before the stall stays overdue.
    pub fn discount_stall(&mut self, from: Instant, now: Instant, rtt: Duration) {
        if self.is_suspect(from, rtt) {
            return;
        }
        let limit = answer_timeout(rtt);
        for due in &mut self.outstanding {
            due.waiting.since = due.waiting.since.max(self.last_received);
            due.waiting.discount_stall(from, now, limit);
        }
        if let Some(open) = &mut self.packets.unanswered {
            open.discount_stall(from, now, limit);
        }
    }

    /// Returns since when an answer is due and none has arrived.
    #[must_use]
    pub fn waiting_since(&self) -> Option<Instant> {
        let for_probe = self.outstanding.front().map(|due| self.last_received.max(due.waiting.since));
        let for_acknowledgement = self.packets.unanswered.map(|waiting| waiting.since);
        for_probe.into_iter().chain(for_acknowledgement).min()
    }

    /// Returns true if an answer should have arrived by `now`.
    #[must_use]
    pub fn is_overdue(&self, now: Instant, rtt: Duration) -> bool {
        self.has_waited(rtt + rtt / 4 + OVERDUE_MARGIN, now)
    }

    /// Returns true if an answer is so late that the tunnel should get no new streams.
    #[must_use]
    pub fn is_suspect(&self, now: Instant, rtt: Duration) -> bool {
        self.has_waited(answer_timeout(rtt), now)
    }

    fn has_waited(&self, limit: Duration, now: Instant) -> bool {
        self.waiting_since().is_some_and(|since| now.saturating_duration_since(since) >= limit)
    }
}

/// Returns the time after which a missing answer makes a tunnel suspect.
fn answer_timeout(rtt: Duration) -> Duration {
    SUSPECT_AFTER.max(rtt * SUSPECT_AFTER_RTTS)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_tunnel_is_suspect_only_when_an_answer_is_due_and_overdue() {
        let start = Instant::now();
        let mut pulse = ProbeTracker::new(start);
        assert!(!pulse.is_suspect(start + 10_000 * MS, MS), "nothing is due");
        let probe = pulse.next_probe(start + 250 * MS);
        assert!(!pulse.is_suspect(start + 649 * MS, MS));
        assert!(pulse.is_suspect(start + 650 * MS, MS));
        assert!(!pulse.is_suspect(start + 650 * MS, 200 * MS), "four round trips are longer");
        assert_eq!(pulse.on_answer(probe, start + 800 * MS), Some(550 * MS));
        assert!(!pulse.is_suspect(start + 5_000 * MS, MS));
        let first = pulse.next_probe(start + 900 * MS);
        let second = pulse.next_probe(start + 901 * MS);
        pulse.on_answer(second, start + 902 * MS);
        assert_eq!(pulse.on_answer(first, start + 903 * MS), None, "a later answer settles the earlier probe");
    }

    #[test]
    fn a_tunnel_in_use_is_suspect_when_what_it_sends_is_not_acknowledged() {
        let start = Instant::now();
        let mut pulse = ProbeTracker::new(start);
        pulse.on_packet_stats(10, 10, start);
        pulse.on_packet_stats(12, 10, start + 50 * MS);
        pulse.on_packet_stats(20, 10, start + 400 * MS);
        assert!(!pulse.is_suspect(start + 449 * MS, MS));
        assert!(pulse.is_suspect(start + 450 * MS, MS), "since the first that nobody answered");
        pulse.on_packet_stats(20, 11, start + 560 * MS);
        assert!(!pulse.is_suspect(start + 5_000 * MS, MS), "anything that comes answers");
        pulse.on_packet_stats(20, 11, start + 9_000 * MS);
        assert!(!pulse.is_suspect(start + 9_999 * MS, MS), "nothing was sent, nothing is due");
    }

    #[test]
    fn a_local_stall_does_not_make_a_peer_suspect() {
        let start = Instant::now();
        let mut pulse = ProbeTracker::new(start);
        pulse.next_probe(start);
        pulse.on_packet_stats(1, 0, start);
        pulse.discount_stall(start + 100 * MS, start + 2_000 * MS, MS);
        assert!(!pulse.is_suspect(start + 2_299 * MS, MS), "100 of 400 ms were over before it");
        assert!(pulse.is_suspect(start + 2_300 * MS, MS), "but it has to answer then");
        let mut delayed = ProbeTracker::new(start);
        delayed.next_probe(start);
        delayed.discount_stall(start + 390 * MS, start + 2_000 * MS, MS);
        assert!(!delayed.is_suspect(start + 2_199 * MS, MS), "an answer that came meanwhile is to be read");
        assert!(delayed.is_suspect(start + 2_200 * MS, MS));
    }

    #[test]
    fn a_local_stall_does_not_clear_an_overdue_answer() {
        let start = Instant::now();
        let mut pulse = ProbeTracker::new(start);
        let probe = pulse.next_probe(start);
        pulse.discount_stall(start + 400 * MS, start + 700 * MS, MS);
        assert!(pulse.is_suspect(start + 700 * MS, MS), "overdue before the stall, overdue after it");
        pulse.on_answer(probe, start + 701 * MS);
        assert!(!pulse.is_suspect(start + 701 * MS, MS));
        // There is time to answer between the stalls.
        pulse.next_probe(start + 1_000 * MS);
        for stall in 0..4 {
            let from = start + (1_150 + stall * 450) * MS;
            pulse.discount_stall(from, from + 300 * MS, MS);
        }
        assert!(pulse.is_suspect(start + 2_800 * MS, MS), "though each of them was excused");
    }

    #[test]
    fn an_idle_tunnel_is_rarely_probed_and_one_with_waiting_requests_after_each_silence() {
        let start = Instant::now();
        let mut probes = ProbeTracker::new(start);
        let first = probes.next_probe(start);
        assert!(!probes.is_probe_due(Pace::Eager, start + 100 * MS), "an answer is awaited already");
        assert!(!probes.is_overdue(start + 124 * MS, 40 * MS) && probes.is_overdue(start + 125 * MS, 40 * MS));
        probes.on_answer(first, start + 130 * MS);
        let due =
            |at: u32| [Pace::Idle, Pace::Regular, Pace::Eager].map(|pace| probes.is_probe_due(pace, start + at * MS));
        assert_eq!([due(179), due(180)], [[false; 3], [false, false, true]]);
        assert_eq!([due(250), due(10_000)], [[false, true, true], [true; 3]]);
    }

    #[test]
    fn a_jump_of_the_round_trip_is_adopted_after_three_probes_and_an_outage_never() {
        let mut now = Instant::now();
        let mut probes = ProbeTracker::new(now);
        let mut measure = |trips: &[u32]| {
            for trip in trips {
                let probe = probes.next_probe(now);
                now += *trip * MS;
                probes.on_answer(probe, now);
            }
            (probes.median_rtt().unwrap().as_millis(), probes.is_rtt_unsettled())
        };
        assert_eq!(measure(&[30; 5]), (30, false));
        assert_eq!(measure(&[20_000; 5]), (30, false));
        assert_eq!(measure(&[600; 2]), (30, true));
        assert_eq!(measure(&[600]), (600, false));
    }

    #[test]
    fn the_round_trip_is_the_median_of_the_last_probes() {
        let start = Instant::now();
        let mut pulse = ProbeTracker::new(start);
        assert_eq!(pulse.median_rtt(), None);
        for (round, trip) in [900, 10, 12, 11, 800].into_iter().enumerate() {
            let at = start + Duration::from_secs(round as u64);
            let probe = pulse.next_probe(at);
            pulse.on_answer(probe, at + trip * MS);
        }
        assert_eq!(pulse.median_rtt(), Some(12 * MS));
    }

    #[test]
    fn the_peer_confirms_a_tunnel_with_a_known_round_trip_until_it_misses_a_probe() {
        let start = Instant::now();
        let mut probes = ProbeTracker::new(start);
        for _ in 0..RTT_SAMPLES {
            assert!(!probes.is_confirmed_by_peer(start), "the round trip is not known yet");
            let sequence = probes.next_probe(start);
            probes.on_answer(sequence, start + MS);
        }
        // The peer acknowledges the answer to its probe.
        let probed_at = start + IDLE_INTERVAL;
        probes.on_packet_stats(1, 1, probed_at);
        assert!(probes.is_confirmed_by_peer(probed_at + IDLE_INTERVAL + 1_000 * MS));
        assert!(!probes.is_confirmed_by_peer(probed_at + MAX_IDLE_SILENCE));
    }
}
