//! Says what is wrong with the path to a cluster, in sentences for people. It influences no decision. Time is an argument.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use isthmus_mesh::name::ClusterName;
use isthmus_runtime::feed::PathFinding;

use crate::{selection::Setback, transport::Transport};

/// A path flaps if it was interrupted [`FLAPS`] times within this time.
const FLAP_WINDOW: Duration = Duration::from_secs(60);
const FLAPS: usize = 3;
/// A condition is reported once it has lasted for this time.
const PERSISTENT: Duration = Duration::from_secs(4);
/// How often a path is sampled while it stays up or down. Findings are reported no more often.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// The usual round trip is the smallest one of the current window of this length and the one before it.
const RTT_WINDOW: Duration = Duration::from_secs(300);
/// The round trip has risen if it exceeds twice the usual one by this much.
const RTT_MARGIN: Duration = Duration::from_millis(100);
/// A few clients that pause are normal.
const MANY_STALLED_STREAMS: usize = 8;
/// Congestion and loss look to QUIC like a smaller MTU, which it corrects after 10 s.
const MTU_DOUBT: Duration = Duration::from_secs(30);

/// The state of a path at one moment.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    /// True if the path carries new streams.
    pub is_up: bool,
    /// True if its tunnels have stopped answering.
    pub is_silent: bool,
    /// Its round trip.
    pub rtt: Duration,
    /// True if either side has more to send than the path carries.
    pub is_congested: bool,
    /// True if many packets are lost.
    pub is_lossy: bool,
    /// True if streams use the peer's tunnels, although the peer publishes an address for their transport.
    pub cannot_dial: bool,
    /// True if dialling fails for one of the cluster's gateways, although that gateway runs.
    pub cannot_dial_one: bool,
    /// True if QUIC works, and TCP to a published address does not.
    pub lacks_tcp: bool,
    /// True if TCP carries the streams, and the kernel has refused BBR for one of the tunnels.
    pub lacks_bbr: bool,
    /// The largest packet, if larger ones stopped arriving.
    pub reduced_mtu: Option<u16>,
    /// Streams whose local reader has stopped.
    pub stalled_streams: usize,
    /// Bits a second in the busier direction.
    pub bits_per_second: f64,
}

/// Why new streams do not use QUIC.
#[derive(Clone, Debug)]
pub enum Detour<'a> {
    /// TCP carries them, and the cluster publishes no UDP address.
    NoUdpAddress,
    /// TCP carries them. `None`: QUIC has only just stopped answering, or has not yet.
    Udp(Option<Setback>),
    /// TCP carries them, because a measurement gave these bits a second.
    Throttled {
        /// Over QUIC.
        quic: f64,
        /// Over TCP.
        tcp: f64,
    },
    /// A third cluster gives transit.
    Transit {
        /// That cluster.
        via: &'a ClusterName,
        /// True if the cluster publishes an address, so that a direct link is meant to exist.
        has_addresses: bool,
    },
}

impl Detour<'_> {
    /// Returns the reason as one word, for a metric and as the kind of a finding.
    #[must_use]
    pub fn cause(&self) -> &'static str {
        match self {
            Self::NoUdpAddress => "noUdpAddress",
            Self::Udp(None) => "udpSilent",
            Self::Udp(Some(_)) => "udpBlocked",
            Self::Throttled { .. } => "udpThrottled",
            Self::Transit { .. } => "transit",
        }
    }

    /// Returns true unless the detour is intended, or has only just begun.
    fn is_fault(&self) -> bool {
        !matches!(self, Self::NoUdpAddress | Self::Udp(None) | Self::Transit { has_addresses: false, .. })
    }

    /// Returns the reason as a sentence.
    #[must_use]
    pub fn describe(&self, cluster: &ClusterName) -> String {
        match self {
            Self::NoUdpAddress => format!("{cluster} publishes no UDP address, and has dialled no tunnel over UDP"),
            Self::Udp(None) => format!("UDP to {cluster} has not answered yet"),
            Self::Udp(Some(Setback::Failed)) => format!("UDP to {cluster} is blocked; TCP carries the link"),
            Self::Udp(Some(Setback::Probation)) => {
                format!("UDP to {cluster} was blocked; TCP carries the link until UDP has proved stable")
            }
            Self::Throttled { quic, tcp } => {
                let rates = format!("{} against {} over TCP", rate(*quic), rate(*tcp));
                format!("UDP to {cluster} is throttled ({rates}); TCP carries the link")
            }
            Self::Transit { via, has_addresses: true } => {
                format!("the direct link to {cluster} is down; {via} gives transit")
            }
            Self::Transit { via, has_addresses: false } => {
                format!("{cluster} publishes no address and has not dialled; {via} gives transit")
            }
        }
    }
}

/// What the findings of one path need to remember.
#[derive(Debug, Default)]
pub struct History {
    last: Sample,
    sampled_at: Option<Instant>,
    interruptions: VecDeque<Instant>,
    congested_since: Option<Instant>,
    cannot_dial_since: Option<Instant>,
    cannot_dial_one_since: Option<Instant>,
    lacks_tcp_since: Option<Instant>,
    slow_since: Option<Instant>,
    /// The last time at which packets were lost for another reason than their size.
    disturbed_at: Option<Instant>,
    rtt_window_start: Option<Instant>,
    least_rtt: [Option<Duration>; 2],
}

impl History {
    /// Returns true if a sample should be recorded. A path that goes up or down is sampled at once, so that the shortest
    /// interruption counts.
    pub(crate) fn is_sample_due(&self, is_up: bool, now: Instant) -> bool {
        is_up != self.last.is_up
            || self.sampled_at.is_none_or(|at| now.saturating_duration_since(at) >= SAMPLE_INTERVAL)
    }

    /// Records the state of the path at `now`.
    pub fn record(&mut self, sample: Sample, now: Instant) {
        if sample.is_silent && self.last.is_up {
            self.interruptions.push_back(now);
        }
        self.interruptions.retain(|at| now.saturating_duration_since(*at) < FLAP_WINDOW);
        if sample.is_congested || sample.is_lossy {
            self.disturbed_at = Some(now);
        }
        if sample.is_up {
            self.record_rtt(sample.rtt, now);
        }
        let is_slow = self.usual_rtt().is_some_and(|usual| sample.rtt > usual * 2 + RTT_MARGIN);
        let track = |since: &mut Option<Instant>, holds: bool| {
            *since = (holds && sample.is_up).then(|| since.unwrap_or(now));
        };
        track(&mut self.congested_since, sample.is_congested);
        track(&mut self.cannot_dial_since, sample.cannot_dial);
        track(&mut self.cannot_dial_one_since, sample.cannot_dial_one && !sample.cannot_dial);
        track(&mut self.lacks_tcp_since, sample.lacks_tcp);
        // The queue of a full link explains a longer round trip.
        track(&mut self.slow_since, is_slow && !sample.is_congested);
        self.last = sample;
        self.sampled_at = Some(now);
    }

    fn record_rtt(&mut self, rtt: Duration, now: Instant) {
        let [current, previous] = &mut self.least_rtt;
        if self.rtt_window_start.is_none_or(|start| now.saturating_duration_since(start) >= RTT_WINDOW) {
            self.rtt_window_start = Some(now);
            *previous = current.take();
        }
        *current = Some(current.map_or(rtt, |least| least.min(rtt)));
    }

    /// Returns the shortest round trip of the last minutes.
    pub(crate) fn usual_rtt(&self) -> Option<Duration> {
        self.least_rtt.into_iter().flatten().min()
    }

    /// Returns the findings, the most harmful first. `dial_failure` gives the reason for which a transport has no tunnel.
    pub fn findings(
        &self,
        cluster: &ClusterName,
        transport: Transport,
        detour: Option<&Detour<'_>>,
        dial_failure: impl Fn(Transport) -> Option<String>,
        now: Instant,
    ) -> Vec<PathFinding> {
        let persists = |since: Option<Instant>| since.is_some_and(|at| now.saturating_duration_since(at) >= PERSISTENT);
        let because = |transport| dial_failure(transport).map_or_else(String::new, |reason| format!(" ({reason})"));
        let mut findings = Vec::new();
        let mut add = |kind: &str, message: String| findings.push(PathFinding { kind: kind.to_owned(), message });
        if self.interruptions.len() >= FLAPS {
            let count = self.interruptions.len();
            add("flapping", format!("the link to {cluster} flaps: it was away {count} times in the last minute"));
        }
        if let Some(detour) = detour.filter(|detour| detour.is_fault()) {
            add(detour.cause(), detour.describe(cluster));
        }
        if persists(self.cannot_dial_since) {
            let protocol = transport.protocol();
            let cause = if self.last.lacks_tcp { "its address may have changed" } else { "the port is closed inwards" };
            let reason = because(transport);
            add(
                "cannotDial",
                format!("{cluster} cannot be dialled over {protocol}{reason}: {cause}; its own tunnels carry the link"),
            );
        } else if persists(self.cannot_dial_one_since) {
            let protocol = transport.protocol();
            let reason = because(transport);
            add(
                "cannotDial",
                format!("a gateway of {cluster} cannot be dialled over {protocol}{reason}; the others carry the link"),
            );
        } else if persists(self.lacks_tcp_since) {
            add(
                "tcpBlocked",
                format!("TCP to {cluster} is blocked{}; the link has no fallback", because(Transport::Tcp)),
            );
        }
        if persists(self.congested_since) {
            add("congested", format!("the link to {cluster} is full at {}", rate(self.last.bits_per_second)));
        }
        if let Some(usual) = self.usual_rtt().filter(|_| persists(self.slow_since)) {
            let change = format!("from {} to {} ms", usual.as_millis(), self.last.rtt.as_millis());
            add("roundTripRose", format!("the round trip to {cluster} rose {change}"));
        }
        let is_undisturbed = self.disturbed_at.is_none_or(|at| now.saturating_duration_since(at) >= MTU_DOUBT);
        if let Some(mtu) = self.last.reduced_mtu.filter(|_| is_undisturbed) {
            let message = format!(
                "the path to {cluster} drops large packets (its MTU has shrunk); tunnels send {mtu} bytes at most"
            );
            add("largePacketsLost", message);
        }
        if self.last.stalled_streams >= MANY_STALLED_STREAMS {
            let count = self.last.stalled_streams;
            add(
                "stalledStreams",
                format!("{count} connections with {cluster} are stalled: their receivers do not read"),
            );
        }
        if self.last.is_up && self.last.lacks_bbr {
            add(
                "noBbr",
                format!("TCP carries the link to {cluster} without BBR, so a little packet loss makes it slow"),
            );
        }
        findings
    }
}

fn rate(bits_per_second: f64) -> String {
    if bits_per_second < 2e6 {
        format!("{:.0} kbit/s", bits_per_second / 1e3)
    } else {
        format!("{:.0} Mbit/s", bits_per_second / 1e6)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn up() -> Sample {
        Sample { is_up: true, rtt: Duration::from_millis(30), ..Sample::default() }
    }

    /// Returns the messages after a healthy second and then one second of each sample.
    fn messages(samples: impl IntoIterator<Item = Sample>) -> Vec<String> {
        let mut now = Instant::now();
        let mut history = History::default();
        for sample in std::iter::once(up()).chain(samples) {
            now += SECOND;
            history.record(sample, now);
        }
        let findings = history.findings(&"west".parse().unwrap(), Transport::Quic, None, |_| None, now);
        findings.into_iter().map(|finding| finding.message).collect()
    }

    #[test]
    fn a_steady_path_is_sampled_at_intervals_and_an_interruption_at_once() {
        let start = Instant::now();
        let mut history = History::default();
        assert!(history.is_sample_due(false, start));
        history.record(up(), start);
        assert!(!history.is_sample_due(true, start + SAMPLE_INTERVAL / 2));
        assert!(history.is_sample_due(true, start + SAMPLE_INTERVAL));
        assert!(history.is_sample_due(false, start));
    }

    #[test]
    fn a_condition_is_named_only_once_it_persists() {
        let slow = Sample { rtt: Duration::from_millis(600), ..up() };
        assert_eq!(messages(vec![slow.clone(); 4]), [""; 0]);
        assert_eq!(messages(vec![slow.clone(); 5]), ["the round trip to west rose from 30 to 600 ms"]);
        let full = Sample { is_congested: true, bits_per_second: 95e6, reduced_mtu: Some(1200), ..slow };
        assert_eq!(messages(vec![full; 5]), ["the link to west is full at 95 Mbit/s"], "it explains the rest");
    }

    #[test]
    fn one_of_several_gateways_that_cannot_be_dialled_is_named() {
        let closed = Sample { cannot_dial_one: true, ..up() };
        let expected = "a gateway of west cannot be dialled over UDP; the others carry the link";
        assert_eq!(messages(vec![closed; 5]), [expected]);
    }

    #[test]
    fn a_link_without_bbr_is_named_while_it_is_up() {
        let cubic = Sample { lacks_bbr: true, ..up() };
        assert!(messages([cubic.clone()])[0].contains("to west without BBR"));
        assert_eq!(messages([Sample { is_up: false, ..cubic }]), [""; 0]);
    }

    #[test]
    fn three_interruptions_within_a_minute_are_flapping() {
        let away = Sample { is_silent: true, ..Sample::default() };
        let flaps = |count: usize| [away.clone(), away.clone(), up()].into_iter().cycle().take(3 * count);
        assert_eq!(messages(flaps(2)), [""; 0]);
        assert_eq!(messages(flaps(3)), ["the link to west flaps: it was away 3 times in the last minute"]);
        assert_eq!(messages(flaps(3).chain(vec![up(); 60])), [""; 0]);
    }
}
