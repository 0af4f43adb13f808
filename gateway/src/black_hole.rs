//! Detects a path that passes small UDP packets and drops even the smallest full ones of QUIC. Time is an argument.
//!
//! QUIC cannot go below 1,200 bytes. On such a path its probes are answered while no transfer ever advances, so the
//! tunnel would count as up for ever.

use std::time::{Duration, Instant};

/// A packet of this size or more is full.
pub const FULL_PACKET: u64 = 1_150;
/// Lost packets count as full if their mean size is at least this.
const MEAN_OF_FULL: u64 = 1_000;
/// So many losses in a row are no chance, even on a lossy link.
const MIN_LOSSES: u64 = 10;
/// Within this time QUIC finds a smaller size by itself, if there is one.
const MIN_DURATION: Duration = Duration::from_secs(2);

/// What happened to the packets of a tunnel since the last observation.
#[derive(Clone, Copy, Debug)]
pub struct Packets {
    /// Full packets that were acknowledged.
    pub full_delivered: u64,
    /// Packets that were lost.
    pub lost: u64,
    /// Their bytes.
    pub lost_bytes: u64,
}

/// The losses of full packets since one was last acknowledged.
#[derive(Debug, Default)]
pub struct Detector {
    losses: u64,
    first_loss_at: Option<Instant>,
    last_loss_at: Option<Instant>,
}

impl Detector {
    /// Returns true if full packets keep getting lost, and none arrives.
    pub fn observe(&mut self, packets: Packets, now: Instant) -> bool {
        // Losses that an outage left behind are found all at once, and do not go on.
        let has_paused = self.last_loss_at.is_some_and(|at| now.saturating_duration_since(at) >= MIN_DURATION);
        if packets.full_delivered > 0 || has_paused {
            *self = Self::default();
        }
        if packets.full_delivered > 0 || packets.lost == 0 || packets.lost_bytes / packets.lost < MEAN_OF_FULL {
            return false;
        }
        self.losses += packets.lost;
        self.last_loss_at = Some(now);
        let since = *self.first_loss_at.get_or_insert(now);
        self.losses >= MIN_LOSSES && now.saturating_duration_since(since) >= MIN_DURATION
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOST: Packets = Packets { full_delivered: 0, lost: 4, lost_bytes: 4_800 };
    const NOTHING: Packets = Packets { full_delivered: 0, lost: 0, lost_bytes: 0 };

    /// Observes ten times a second.
    fn is_detected(observations: impl Iterator<Item = Packets>) -> bool {
        let start = Instant::now();
        let mut detector = Detector::default();
        observations
            .zip(0..50)
            .any(|(packets, step)| detector.observe(packets, start + Duration::from_millis(100) * step))
    }

    #[test]
    fn only_lasting_losses_of_all_full_packets_are_a_black_hole() {
        assert!(is_detected(std::iter::repeat(LOST)));
        let lossy = [LOST, LOST, Packets { full_delivered: 1, ..LOST }];
        assert!(!is_detected(lossy.into_iter().cycle()));
        assert!(!is_detected(std::iter::repeat(Packets { lost_bytes: 400, ..LOST })), "small packets are lost");
        let outage = std::iter::once(Packets { lost: 500, lost_bytes: 600_000, ..LOST });
        assert!(!is_detected(outage.chain([NOTHING; 30]).chain([LOST])));
    }
}
