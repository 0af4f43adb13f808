//! Divides a large repair among a few peers, each of which delivers another origin.
//!
//! One thread verifies all pages. If every peer of a large mesh sent a page, the pages would wait in memory until their
//! claims had expired, and other peers would send the same pages again.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

/// The peers that deliver at once. At a round trip of 100 ms, their pages add up to 10 MB a second.
const MAX_PEERS: usize = 8;
/// A peer that has delivered nothing new for this long loses its origin and its place to other peers.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The origin that each peer is delivering, and the time of its last progress.
#[derive(Default)]
pub(crate) struct Claims(BTreeMap<String, (String, Instant)>);

impl Claims {
    /// Returns true if a further peer may deliver.
    pub(crate) fn has_room(&mut self, now: Instant) -> bool {
        self.0.retain(|_, (_, since)| now - *since < TIMEOUT);
        self.0.len() < MAX_PEERS
    }

    /// Gives an origin to a peer in place of its previous origin, or renews that claim. Returns false if the peer has to wait.
    pub(crate) fn claim(&mut self, origin: &str, peer: &str, now: Instant) -> bool {
        let has_place = self.has_room(now) || self.0.contains_key(peer);
        let is_granted = has_place && self.0.iter().all(|(holder, (held, _))| holder == peer || held != origin);
        if is_granted {
            self.0.insert(peer.to_owned(), (origin.to_owned(), now));
        }
        is_granted
    }

    pub(crate) fn release(&mut self, peer: &str) {
        self.0.remove(peer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_peers_deliver_different_origins_and_a_silent_peer_gives_way() {
        let mut claims = Claims::default();
        let now = Instant::now();
        for number in 0..MAX_PEERS {
            assert!(claims.claim(&format!("origin-{number}"), &format!("peer-{number}"), now));
        }
        assert!(!claims.claim("east", "late", now), "all places are taken");
        assert!(!claims.claim("origin-1", "peer-0", now));
        assert!(claims.claim("east", "peer-0", now + TIMEOUT / 2));
        claims.release("peer-2");
        assert!(claims.has_room(now + TIMEOUT / 2));
        assert!(claims.claim("origin-1", "late", now + TIMEOUT));
        assert!(!claims.claim("east", "late", now + TIMEOUT));
    }
}
