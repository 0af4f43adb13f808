//! Decides which transport carries the new streams to a cluster. Time is an argument.
//!
//! Streams leave a transport as soon as it is unusable and another one works. If that lasts, the transport has failed, and
//! streams return only after it has worked for a probation time. Each further failure doubles that time, so that a
//! flapping transport rarely moves streams.
//!
//! If all tunnels in use fall silent, the whole link may be down. So another tunnel takes over only if it has answered
//! a probe that was sent after the silence began.

use std::time::{Duration, Instant};

use crate::transport::Transport;

/// A silent transport has failed once another one has worked for this time. After an outage of the whole link, transports
/// come back within a probe of each other.
const SILENT_FOR: Duration = Duration::from_millis(400);
/// A transport without a tunnel has failed once another one has worked for this time, in which a dial is repeated.
const ABSENT_FOR: Duration = Duration::from_millis(3_500);
/// The probation time after the first failure, and the longest one.
const PROBATION: std::ops::RangeInclusive<Duration> = Duration::from_secs(5)..=Duration::from_secs(160);
/// A failure within this time after the last one counts as flapping.
const FLAP_WINDOW: Duration = Duration::from_secs(300);

/// What the tunnels of one transport offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Availability {
    /// There is no tunnel, or all of them drain.
    Absent,
    /// There are tunnels, and none answers.
    Silent,
    /// A tunnel takes new streams.
    Usable,
}

/// Why a transport is passed over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setback {
    /// It does not work, while a less preferred one does.
    Failed,
    /// It works again, and has to go on working for its probation time.
    Probation,
}

/// The transport to one cluster.
#[derive(Debug)]
pub struct Selection {
    transport: Transport,
    since: Instant,
    records: [Record; 3],
    /// True while measurements show that QUIC carries far less than TCP.
    pub is_quic_throttled: bool,
}

/// What is known of one transport.
#[derive(Debug, Default)]
struct Record {
    usable_since: Option<Instant>,
    /// Since when it is unusable while a less preferred transport works.
    bypassed_since: Option<Instant>,
    /// True if the present bypass has been counted as a failure.
    is_counted: bool,
    is_on_probation: bool,
    flaps: u32,
    failed_at: Option<Instant>,
}

impl Selection {
    /// Begins with QUIC.
    #[must_use]
    pub fn new(now: Instant) -> Self {
        Self { transport: Transport::Quic, since: now, records: Default::default(), is_quic_throttled: false }
    }

    /// Decides anew. If no transport is usable, the last one stays, because its tunnels may recover.
    pub fn update(&mut self, availability: impl Fn(Transport) -> Availability, now: Instant) {
        let availability = Transport::ALL.map(availability);
        for (index, (record, own)) in self.records.iter_mut().zip(availability).enumerate() {
            let has_fallback = availability.iter().skip(index + 1).any(|other| *other == Availability::Usable);
            record.update(own, has_fallback, now);
        }
        let usable = Transport::ALL.into_iter().zip(&self.records).filter(|(_, record)| record.usable_since.is_some());
        let best = usable.min_by_key(|(transport, record)| {
            let is_throttled = *transport == Transport::Quic && self.is_quic_throttled;
            // Of those on probation the one in use stays.
            let waits = record.is_on_probation && *transport != self.transport;
            // A throttled QUIC gives way to TCP, but not to transit, for which another cluster pays.
            (waits, *transport == Transport::Transit, is_throttled, *transport)
        });
        if let Some((transport, _)) = best.filter(|(transport, _)| *transport != self.transport) {
            self.transport = transport;
            self.since = now;
        }
    }

    /// Returns the transport for new streams.
    #[must_use]
    pub fn transport(&self) -> Transport {
        self.transport
    }

    /// Returns since when it is in use.
    #[must_use]
    pub fn since(&self) -> Instant {
        self.since
    }

    /// Returns why a transport is passed over, if it has failed.
    #[must_use]
    pub fn setback(&self, transport: Transport) -> Option<Setback> {
        let record = self.records.get(transport as usize).filter(|record| record.is_on_probation)?;
        Some(if record.usable_since.is_some() { Setback::Probation } else { Setback::Failed })
    }
}

impl Record {
    fn update(&mut self, availability: Availability, has_fallback: bool, now: Instant) {
        if availability == Availability::Usable {
            let since = *self.usable_since.get_or_insert(now);
            self.is_on_probation &= now.saturating_duration_since(since) < self.probation();
            self.bypassed_since = None;
            self.is_counted = false;
            return;
        }
        self.usable_since = None;
        self.bypassed_since = has_fallback.then(|| self.bypassed_since.unwrap_or(now));
        let limit = if availability == Availability::Silent { SILENT_FOR } else { ABSENT_FOR };
        let has_failed = self.bypassed_since.is_some_and(|since| now.saturating_duration_since(since) >= limit);
        if has_failed && !self.is_counted {
            let is_repeated = self.failed_at.is_some_and(|at| now.saturating_duration_since(at) < FLAP_WINDOW);
            self.flaps = if is_repeated { self.flaps.saturating_add(1) } else { 0 };
            self.failed_at = Some(now);
            self.is_counted = true;
            self.is_on_probation = true;
        }
    }

    fn probation(&self) -> Duration {
        PROBATION.start().saturating_mul(2u32.saturating_pow(self.flaps)).min(*PROBATION.end())
    }
}

#[cfg(test)]
mod tests {
    use Availability::{Absent, Silent, Usable};
    use Transport::{Quic, Tcp, Transit};

    use super::*;

    struct Link {
        selection: Selection,
        now: Instant,
    }

    impl Link {
        fn new() -> Self {
            let now = Instant::now();
            Self { selection: Selection::new(now), now }
        }

        /// Lets the transports be as given for some time, and returns the one in use afterwards.
        fn run(&mut self, availability: [Availability; 3], milliseconds: u64) -> Transport {
            for _ in 0..milliseconds / 100 {
                self.now += Duration::from_millis(100);
                self.selection.update(|transport| availability[transport as usize], self.now);
            }
            self.selection.transport()
        }
    }

    #[test]
    fn streams_leave_quic_at_once_and_return_later_after_each_failure() {
        let mut link = Link::new();
        for probation in [5_000, 10_000, 20_000] {
            assert_eq!(link.run([Silent, Usable, Absent], 100), Tcp);
            link.run([Silent, Usable, Absent], 1_000);
            assert_eq!(link.selection.setback(Quic), Some(Setback::Failed));
            assert_eq!(link.run([Usable, Usable, Absent], probation), Tcp);
            assert_eq!(link.run([Usable, Usable, Absent], 100), Quic);
        }
    }

    #[test]
    fn tcp_that_is_up_first_at_the_start_or_after_an_outage_costs_quic_no_probation() {
        let mut link = Link::new();
        assert_eq!(link.run([Absent, Usable, Absent], 2_000), Tcp);
        assert_eq!(link.run([Usable, Usable, Absent], 100), Quic);
        assert_eq!(link.run([Silent, Silent, Absent], 20_000), Quic);
        assert_eq!(link.run([Silent, Usable, Absent], 300), Tcp);
        assert_eq!(link.run([Usable, Usable, Absent], 100), Quic);
    }

    #[test]
    fn a_transport_that_is_on_probation_or_throttled_is_used_if_nothing_else_works() {
        let mut link = Link::new();
        assert_eq!(link.run([Silent, Silent, Usable], 1_000), Transit);
        assert_eq!(link.run([Usable, Usable, Usable], 1_000), Transit);
        assert_eq!(link.run([Usable, Usable, Absent], 100), Quic);
        link.selection.is_quic_throttled = true;
        assert_eq!(link.run([Usable, Usable, Absent], 5_000), Tcp);
        assert_eq!(link.run([Usable, Silent, Usable], 100), Quic);
    }
}
