//! What the two gateways of a tunnel have told each other before one of them leaves ([`crate::handover`]).

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;

/// A new tunnel leads to a successor only after this time. By then its gateway has told if it leaves too, and the
/// sidecars of a new gateway, which try once a second, have connected to it.
const SETTLING_TIME: Duration = Duration::from_secs(2);

/// The queries for a successor on one tunnel, and their answers.
#[derive(Debug)]
pub(crate) struct Succession {
    opened_at: Instant,
    is_peer_leaving: watch::Sender<bool>,
    /// Whether the peer has a successor of this gateway. `None` until it answers.
    answer: Mutex<Option<bool>>,
}

impl Succession {
    pub(super) fn new(opened_at: Instant) -> Self {
        Self { opened_at, is_peer_leaving: watch::Sender::new(false), answer: Mutex::default() }
    }

    pub(crate) fn mark_peer_leaving(&self) {
        self.is_peer_leaving.send_replace(true);
    }

    /// Ends when the peer has said that it leaves.
    pub(crate) async fn peer_leaving(&self) {
        // The sender lives as long as `self`.
        let _ = self.is_peer_leaving.subscribe().wait_for(|is_leaving| *is_leaving).await;
    }

    /// Returns true if the peer can take the place of a gateway that leaves.
    pub(crate) fn is_peer_staying(&self, now: Instant) -> bool {
        !*self.is_peer_leaving.borrow() && now.saturating_duration_since(self.opened_at) >= SETTLING_TIME
    }

    pub(crate) fn record_answer(&self, has_successor: bool) {
        *self.answer.lock() = Some(has_successor);
    }

    /// Returns true if the peer depends on this gateway. `is_successor_assumed` stands in for a missing answer.
    pub(crate) fn is_peer_dependent(&self, is_successor_assumed: bool, now: Instant) -> bool {
        // The peer of a new tunnel has had no time to answer.
        let is_settled = now.saturating_duration_since(self.opened_at) >= SETTLING_TIME;
        !self.answer.lock().unwrap_or(is_successor_assumed && is_settled)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_a_successor_once_its_tunnel_has_settled_and_until_it_leaves() {
        let opened_at = Instant::now();
        let succession = Succession::new(opened_at);
        assert!(!succession.is_peer_staying(opened_at));
        assert!(succession.is_peer_staying(opened_at + SETTLING_TIME));
        succession.mark_peer_leaving();
        assert!(!succession.is_peer_staying(opened_at + SETTLING_TIME));
    }

    #[test]
    fn a_successor_is_assumed_only_for_a_peer_that_had_time_to_answer_and_did_not() {
        let opened_at = Instant::now();
        let later = opened_at + SETTLING_TIME;
        let succession = Succession::new(opened_at);
        assert!(succession.is_peer_dependent(true, opened_at));
        assert!(succession.is_peer_dependent(false, later));
        assert!(!succession.is_peer_dependent(true, later));
        succession.record_answer(true);
        assert!(!succession.is_peer_dependent(false, later));
        succession.record_answer(false);
        assert!(succession.is_peer_dependent(true, later));
    }
}
