//! Packets that the kernel can take in one call: to one address, and all of one size, except that the last may be shorter.

use std::net::{IpAddr, SocketAddr};

use quinn::udp::{EcnCodepoint, Transmit};

/// The most packets that quinn hands over at once.
const QUINN_BATCH: usize = 10;
/// The most bytes of one call: those of the largest UDP datagram. Packets have 1,200 bytes or more, so they stay below the
/// kernel's limit of 64.
const MAX_BYTES: usize = 65_507;

/// Returns true if quinn has stopped at its limit, so that it probably has more to send.
pub(super) fn is_followed(transmit: &Transmit<'_>) -> bool {
    transmit.segment_size.is_some_and(|size| transmit.contents.len() == size * QUINN_BATCH)
}

/// What all packets of a batch have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Envelope {
    destination: SocketAddr,
    source: Option<IpAddr>,
    ecn: Option<EcnCodepoint>,
}

impl Envelope {
    fn of(transmit: &Transmit<'_>) -> Self {
        Self { destination: transmit.destination, source: transmit.src_ip, ecn: transmit.ecn }
    }
}

/// The packets that wait.
#[derive(Debug, Default)]
pub(super) struct Batch {
    /// `None`: it is empty.
    envelope: Option<Envelope>,
    packet_size: usize,
    contents: Vec<u8>,
    additions: u64,
}

impl Batch {
    pub(super) fn is_empty(&self) -> bool {
        self.envelope.is_none()
    }

    /// Returns a number that grows whenever packets are added.
    pub(super) fn additions(&self) -> u64 {
        self.additions
    }

    pub(super) fn has_room_for(&self, transmit: &Transmit<'_>) -> bool {
        let Some(envelope) = self.envelope else { return true };
        let has_same_size = match transmit.segment_size {
            Some(size) => size == self.packet_size,
            None => transmit.contents.len() <= self.packet_size,
        };
        let has_short_packet = !self.contents.len().is_multiple_of(self.packet_size);
        envelope == Envelope::of(transmit)
            && has_same_size
            && !has_short_packet
            && self.contents.len() + transmit.contents.len() <= MAX_BYTES
    }

    /// Adds packets for which it has room.
    pub(super) fn add(&mut self, transmit: &Transmit<'_>) {
        if self.envelope.replace(Envelope::of(transmit)).is_none() {
            self.packet_size = transmit.segment_size.unwrap_or(transmit.contents.len());
            self.contents.reserve_exact(MAX_BYTES);
        }
        self.contents.extend_from_slice(transmit.contents);
        self.additions += 1;
    }

    pub(super) fn as_transmit(&self) -> Option<Transmit<'_>> {
        let Envelope { destination, source, ecn } = self.envelope?;
        let segment_size = Some(self.packet_size);
        Some(Transmit { destination, ecn, contents: &self.contents, segment_size, src_ip: source })
    }

    pub(super) fn clear(&mut self) {
        self.envelope = None;
        self.contents.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: usize = 1452;

    fn packets(length: usize, segment_size: Option<usize>) -> Transmit<'static> {
        static ZEROS: [u8; QUINN_BATCH * SIZE] = [0; _];
        let destination = ([127, 0, 0, 1], 1).into();
        Transmit { destination, ecn: None, contents: &ZEROS[..length], segment_size, src_ip: None }
    }

    #[test]
    fn only_packets_that_the_kernel_would_split_in_the_same_way_are_joined() {
        let full = packets(QUINN_BATCH * SIZE, Some(SIZE));
        let mut batch = Batch::default();
        batch.add(&full);
        assert!(batch.has_room_for(&full) && batch.has_room_for(&packets(40, None)));
        assert!(!batch.has_room_for(&packets(SIZE + 1, None)), "a probe for a larger size");
        assert!(!batch.has_room_for(&packets(2400, Some(1200))));
        assert!(!batch.has_room_for(&Transmit { destination: ([127, 0, 0, 2], 1).into(), ..full.clone() }));
        batch.add(&packets(SIZE + 40, Some(SIZE)));
        assert!(!batch.has_room_for(&packets(40, None)), "only the last packet may be short");
        batch.clear();
        (0..4).for_each(|_| batch.add(&full));
        assert!(!batch.has_room_for(&full));
    }
}
